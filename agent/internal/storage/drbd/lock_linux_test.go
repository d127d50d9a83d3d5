package drbd

import (
	"context"
	"errors"
	"path/filepath"
	"syscall"
	"testing"
)

func TestOnlyHeldLockMeansEarlierCommand(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	path := filepath.Join(t.TempDir(), "lock")
	held, err := acquire(ctx, path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := acquire(ctx, path); !errors.Is(err, context.Canceled) {
		t.Errorf("with the lock held: %v, want it to wait", err)
	}
	held.Close()
	if err := awaitLock(ctx, held); !errors.Is(err, syscall.EBADF) {
		t.Errorf("with a file that cannot be locked: %v, want the system's error", err)
	}
}

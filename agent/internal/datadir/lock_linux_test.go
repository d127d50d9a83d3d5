package datadir

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestOnlyHeldLockMeansRunningAgent(t *testing.T) {
	dir := Dir(t.TempDir())
	if err := os.WriteFile(dir.NodeIDFile(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	held, err := dir.LockOutAgent()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dir.LockOutAgent(); err == nil || !strings.Contains(err.Error(), "its agent is running") {
		t.Errorf("with the lock held: %v, want a running agent", err)
	}
	held.Close()
	if err := lockAgentFile(held); !errors.Is(err, syscall.EBADF) {
		t.Errorf("with a file that cannot be locked: %v, want the system's error", err)
	}
}

func TestUnusedOrNewerDirectoryIsNotRepaired(t *testing.T) {
	unused, newer := Dir(t.TempDir()), Dir(t.TempDir())
	if err := os.WriteFile(newer.Format(), []byte("999\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, dir := range map[string]Dir{"unused": unused, "newer": newer} {
		if lock, err := dir.LockOutAgent(); err == nil {
			lock.Close()
			t.Errorf("the %s directory was accepted", name)
		}
	}
}

package interrupt

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestInterruptedInputDoesNotEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for after, want := range map[time.Duration]error{0: context.DeadlineExceeded, signalDelay / 2: context.DeadlineExceeded, time.Hour: nil} {
			ctx, cancel := context.WithTimeout(t.Context(), after)
			if got, err := io.ReadAll(Reader(ctx, strings.NewReader("data"))); string(got) != "data" || !errors.Is(err, want) {
				t.Errorf("interrupt after %v: got %q, %v; want %v", after, got, err, want)
			}
			cancel()
		}
	})
}

func TestInterruptEndsOnlyBlockedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		unread, blocked := io.Pipe()
		defer unread.Close()
		if _, err := io.WriteString(Writer(ctx, blocked), "data"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("blocked write: got %v, want context.DeadlineExceeded", err)
		}
		var got strings.Builder
		if n, err := io.WriteString(Writer(ctx, &got), "bye"); n != 3 || err != nil || got.String() != "bye" {
			t.Errorf("write after the interrupt: got %q, %d, %v; want \"bye\", 3, nil", &got, n, err)
		}
	})
}

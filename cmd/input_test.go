package cmd

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

// A command that is blocked on standard input exits when it is interrupted.
func TestStdinReadIsInterruptible(t *testing.T) {
	for _, args := range [][]string{{"job", "run", "-"}, {"fmt", "-"}, {"var", "put", "x", "k=@-"}} {
		s := newSession(t)
		silent, writer := io.Pipe()
		ctx, stop := context.WithCancel(t.Context())
		p := s.App(io.Discard, io.Discard)
		p.Stdin = &clitest.NotifyingReader{Reader: silent, OnRead: stop}
		ended := make(chan int, 1)
		go func() { ended <- p.Run(ctx, args) }()
		select {
		case status := <-ended:
			if status != exitcode.Interrupted {
				t.Errorf("%v: status %d, want %d", args, status, exitcode.Interrupted)
			}
		case <-time.After(time.Minute):
			t.Errorf("%v: still running after the interrupt", args)
		}
		writer.Close()
		stop()
	}
}

package work

import (
	"context"
	"io"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/attach"
	"github.com/cluster/cluster/internal/execstream"
)

// bufferedTask has output left when it is killed. As in Docker Engine, its exit is reported only
// once that output is read.
type bufferedTask struct {
	driver.Driver
	attach.Streams
	killed, drained chan struct{}
	exitSeen        bool
}

func (b *bufferedTask) Close() error { return nil }

func (b *bufferedTask) CopyOutput(stdout, _ io.Writer) error {
	if _, err := io.WriteString(stdout, "output"); err != nil {
		return err
	}
	<-b.killed
	close(b.drained)
	return nil
}

func (b *bufferedTask) Signal(context.Context, string, string) error {
	close(b.killed)
	return nil
}

func (b *bufferedTask) Wait(ctx context.Context, _ string) (driver.Exit, error) {
	select {
	case <-b.drained:
		b.exitSeen = true
	case <-ctx.Done():
	}
	return driver.Exit{}, ctx.Err()
}

func TestAttachDrainsOutputOfLostClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		task := &bufferedTask{killed: make(chan struct{}), drained: make(chan struct{})}
		stdin, stdout := io.Pipe()
		stdin.Close()
		err := attachment{"id", task}.relay(t.Context(), task, execstream.Streams{Stdin: stdin, Stdout: stdout})
		if err == nil || !task.exitSeen {
			t.Errorf("got error %v and exit %v, want both", err, task.exitSeen)
		}
	})
}

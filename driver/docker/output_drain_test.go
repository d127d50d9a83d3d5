package docker

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOutputSurvivesAnExitWhileItsReaderIsStalled(t *testing.T) {
	for name, c := range map[string]struct {
		afterExit func(context.Context) // how the engine responds
		want      error
	}{
		"at once":     {func(context.Context) {}, nil},
		"not in time": {func(ctx context.Context) { <-ctx.Done() }, nil},
		"node frozen": {func(context.Context) { <-time.After(2 * engineOutputGrace) }, errOutputDropped},
	} {
		synctest.Test(t, func(t *testing.T) {
			const size = 2 << 20
			agent, engine := net.Pipe()
			var exited atomic.Bool
			output := newOutputDrain(agent, func(ctx context.Context) bool {
				if exited.Load() {
					c.afterExit(ctx)
				}
				return !exited.Load()
			}, nil)
			defer output.stop(agent)
			go engine.Write(make([]byte, size))
			<-time.After(time.Minute + time.Millisecond)
			if output.size() > 2*minDrainBuffer {
				t.Errorf("%s: %d bytes of a running process are buffered, want at most %d", name, output.size(), 2*minDrainBuffer)
			}
			exited.Store(true)
			<-time.After(engineOutputGrace)
			engine.Close()
			<-time.After(time.Minute)
			if n, err := io.Copy(io.Discard, output); !errors.Is(err, c.want) || err == nil && n != size {
				t.Errorf("%s: %d of %d bytes, %v; want the error %v", name, n, size, err, c.want)
			}
		})
	}
}

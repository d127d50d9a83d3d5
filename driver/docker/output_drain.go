// This file keeps Docker Engine from discarding the end of a process's output if its reader is slow.

package docker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	// engineOutputGrace is how long after an exit the engine keeps copying a process's output. It
	// then drops what is left in its pipes, and ends the stream as if it were complete.
	engineOutputGrace = 2 * time.Second
	// drainProbeInterval is the time between checks for an exit, and drainProbeTimeout limits one.
	// The engine may not respond during engineOutputGrace.
	drainProbeInterval, drainProbeTimeout = 200 * time.Millisecond, 500 * time.Millisecond
	// The bytes to buffer: while the process runs; in addition after each check that suggests an
	// exit, which is more than the engine holds; and at most.
	minDrainBuffer, drainStep, maxDrainBuffer = 256 << 10, 8 << 20, 64 << 20
)

var errOutputDropped = errors.New("the output may be incomplete, because the node was too slow to read it from Docker Engine: run the command again")

// outputDrain reads ahead in an attached stream. A slow reader slows a running process down, but
// once that has exited, the rest of its output is read into memory.
type outputDrain struct {
	running            func(context.Context) bool // false if unknown
	cancel             context.CancelFunc
	filling            sync.WaitGroup
	readable, writable chan struct{}

	mu     sync.Mutex
	buffer bytes.Buffer
	err    error // follows the buffer
}

// newOutputDrain starts reading. atEnd, if not nil, is called as soon as the stream ends, and can
// turn that into an error. The caller must call stop.
func newOutputDrain(from io.Reader, running func(context.Context) bool, atEnd func(context.Context) error) *outputDrain {
	ctx, cancel := context.WithCancel(context.Background())
	o := &outputDrain{running: running, cancel: cancel, readable: make(chan struct{}, 1), writable: make(chan struct{}, 1)}
	o.filling.Go(func() {
		err := o.fill(ctx, from)
		if err == nil && atEnd != nil {
			err = atEnd(ctx)
		}
		o.add(nil, cmp.Or(err, io.EOF))
	})
	return o
}

// stop ends the reading from conn. It does not close conn, which would end the process's input.
func (o *outputDrain) stop(conn net.Conn) {
	o.cancel()
	conn.SetReadDeadline(time.Now())
	o.filling.Wait()
}

// fill reads the stream to its end.
func (o *outputDrain) fill(ctx context.Context, from io.Reader) error {
	var allowance int        // bytes to read regardless of minDrainBuffer
	var paused time.Duration // spent not reading since the process was last known to run
	chunk, probe := make([]byte, 32<<10), time.Tick(drainProbeInterval)
	for {
		if size := o.size(); size < minDrainBuffer || allowance > 0 && size < maxDrainBuffer {
			n, err := from.Read(chunk)
			o.add(chunk[:n], nil)
			allowance -= n
			switch {
			case err == nil:
				continue
			case err != io.EOF && !isUnreadInput(err):
				return err
			case paused >= engineOutputGrace:
				return errOutputDropped
			}
			return nil
		}
		since := time.Now()
		select {
		case <-o.writable:
		case <-probe:
			limited, cancel := context.WithTimeout(ctx, drainProbeTimeout)
			if asked := time.Now(); o.running(limited) {
				paused, since = 0, asked
			} else {
				allowance = drainStep
			}
			cancel()
		case <-ctx.Done():
			return ctx.Err()
		}
		paused += time.Since(since)
	}
}

// isUnreadInput reports whether err only means that the engine closed the stream without reading
// all input. Unlike TCP, a Unix socket delivers all output before that error.
func isUnreadInput(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Net == "unix" && errors.Is(err, syscall.ECONNRESET)
}

func (o *outputDrain) size() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buffer.Len()
}

func (o *outputDrain) add(data []byte, err error) {
	defer wakeup.Send(o.readable)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.buffer.Write(data)
	o.err = err
}

// Read implements io.Reader.
func (o *outputDrain) Read(p []byte) (int, error) {
	for {
		o.mu.Lock()
		n, _ := o.buffer.Read(p)
		err := o.err
		o.mu.Unlock()
		if n > 0 || len(p) == 0 {
			wakeup.Send(o.writable)
			return n, nil
		}
		if err != nil {
			return 0, err
		}
		<-o.readable
	}
}

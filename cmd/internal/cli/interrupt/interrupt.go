// Package interrupt makes the CLI's standard streams safe to interrupt with Ctrl-C.
package interrupt

import (
	"bytes"
	"context"
	"io"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// signalDelay is how long a signal to the whole pipeline may take to cancel the context.
	signalDelay = 100 * time.Millisecond
	// writeGrace is how long a write may block after an interrupt.
	writeGrace = time.Second
)

// Reader returns a reader that fails instead of ending if ctx is done. Ctrl-C also stops the
// process that writes to a pipe, so the end of the pipe is then not the end of the data.
func Reader(ctx context.Context, from io.Reader) io.Reader { return reader{ctx, from} }

type reader struct {
	ctx  context.Context
	from io.Reader
}

func (r reader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if err != io.EOF {
		return n, err
	}
	if !timeutil.Sleep(r.ctx, signalDelay) {
		return n, context.Cause(r.ctx)
	}
	return n, io.EOF
}

// Writer returns a writer that gives up a blocked write once ctx is done. That write continues in
// the background, so the caller must stop writing at the first error.
func Writer(ctx context.Context, to io.Writer) io.Writer { return writer{ctx, to} }

type writer struct {
	ctx context.Context
	to  io.Writer
}

func (w writer) Write(p []byte) (int, error) {
	var n int
	data, written := bytes.Clone(p), make(chan error, 1)
	go func() {
		var err error
		n, err = w.to.Write(data)
		written <- err
	}()
	select {
	case err := <-written:
		return n, err
	case <-w.ctx.Done():
	}
	select {
	case err := <-written:
		return n, err
	case <-time.After(writeGrace):
		return 0, context.Cause(w.ctx)
	}
}

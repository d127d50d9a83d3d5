// This file sends layers to other nodes, with a concurrency limit and keepalives.

package image

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/klauspost/compress/zstd"
)

// layerServer sends layers to peers. It limits concurrency, because each transfer uses a core and
// some memory.
type layerServer struct {
	slots             chan struct{}
	keepaliveInterval time.Duration
	queueTimeout      time.Duration // how long to wait for a slot
}

const (
	// maxConcurrentSends is how many layers a node sends at a time.
	maxConcurrentSends = 8
	// defaultKeepaliveInterval is how often a waiting peer gets a keepalive. Peers give up after 20
	// s of silence.
	defaultKeepaliveInterval = 5 * time.Second
	// defaultQueueTimeout is how long a peer waits for a slot, which slow readers may occupy. It
	// should then try another source.
	defaultQueueTimeout = time.Minute
)

func newLayerServer() *layerServer {
	return &layerServer{slots: make(chan struct{}, maxConcurrentSends), keepaliveInterval: defaultKeepaliveInterval, queueTimeout: defaultQueueTimeout}
}

// emptyFrame is an empty zstd frame, used as a keepalive. Any number of them can precede the data.
var emptyFrame = []byte{0x28, 0xb5, 0x2f, 0xfd, 0x20, 0, 1, 0, 0}

// send calls prepare, waits for a slot, and then compresses the output of write to to. Until then
// it sends keepalives, and flushes them if to has a Flush method.
func (s *layerServer) send(ctx context.Context, to io.Writer, prepare func() error, write func(io.Writer) error) error {
	stopKeepalive := s.startKeepalive(to)
	err, acquired := prepare(), false
	if err == nil {
		select {
		case s.slots <- struct{}{}:
			acquired = true
		case <-ctx.Done():
			err = context.Cause(ctx)
		case <-time.After(s.queueTimeout):
			err = errors.New("the node is busy sending layers to other nodes")
		}
	}
	err = errors.Join(stopKeepalive(), err)
	if acquired {
		defer func() { <-s.slots }()
	}
	if err != nil {
		return err
	}
	encoder, err := zstd.NewWriter(to, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	if err != nil {
		return err
	}
	return errors.Join(write(encoder), encoder.Close())
}

// startKeepalive sends keepalives until stop is called.
func (s *layerServer) startKeepalive(to io.Writer) (stop func() error) {
	done, result := make(chan struct{}), make(chan error, 1)
	go func() {
		tick := time.NewTicker(s.keepaliveInterval)
		defer tick.Stop()
		for {
			_, err := to.Write(emptyFrame)
			if flusher, ok := to.(interface{ Flush() }); ok {
				flusher.Flush()
			}
			if err != nil {
				result <- err
				return
			}
			select {
			case <-tick.C:
			case <-done:
				result <- nil
				return
			}
		}
	}()
	return func() error {
		close(done)
		return <-result
	}
}

package image

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/klauspost/compress/zstd"
)

// layerServer sends layers to other nodes, a few at a time: each takes a core and some memory.
type layerServer struct {
	slots             chan struct{}
	keepaliveInterval time.Duration
	queueTimeout      time.Duration // with those whose turn it is
}

const (
	// maxConcurrentSends is how many layers a node sends at a time.
	maxConcurrentSends = 8
	// defaultKeepaliveInterval is how often a node that waits for a layer hears that it comes: it gives up on who is silent for 20 s.
	defaultKeepaliveInterval = 5 * time.Second
	// defaultQueueTimeout is how long a node waits for its turn, which others may hold who read slowly. Then it should ask elsewhere.
	defaultQueueTimeout = time.Minute
)

func newLayerServer() *layerServer {
	return &layerServer{slots: make(chan struct{}, maxConcurrentSends), keepaliveInterval: defaultKeepaliveInterval, queueTimeout: defaultQueueTimeout}
}

// emptyFrame is nothing, packed by zstd. As many as one likes may stand before what is packed.
var emptyFrame = []byte{0x28, 0xb5, 0x2f, 0xfd, 0x20, 0, 1, 0, 0}

// send packs what write writes, once prepare has returned and it is its turn. Until then the other node hears that it comes; to may have a method Flush for that.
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

// startKeepalive says that something comes, until the function that it returns is called.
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

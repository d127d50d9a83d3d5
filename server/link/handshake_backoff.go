// This file keeps nodes from overloading a server with TLS handshakes. Each request that times out is followed by
// a new connection, whose handshake costs the server far more than the request would have.

package link

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// The longest pause grows by backoffPerNode for each node beyond backoffFreeNodes, up to maxHandshakeBackoff.
	backoffFreeNodes    = 10
	backoffPerNode      = 50 * time.Millisecond
	maxHandshakeBackoff = 8 * time.Second
	backoffDoublings    = 3 // from the first pause to the longest
)

var errOverloaded = errors.New("it accepted a connection just now but did not complete the TLS handshake, so it may be overloaded")

// failureProbe is the context key of a dial that must be neither held back nor extended, because it
// decides whether a node is down.
type failureProbe struct{}

// handshakeBackoff holds back dials to nodes that accept connections but do not serve them. The zero value holds
// back none. It is safe for concurrent use.
type handshakeBackoff struct {
	mu    sync.Mutex
	nodes map[cluster.ID]backoffState
}

type backoffState struct {
	failures int
	until    time.Time
}

// handshakePause returns the longest pause after that many consecutive failures, in a cluster of the size.
func handshakePause(failures, size int) time.Duration {
	longest := min(time.Duration(max(size-backoffFreeNodes, 0))*backoffPerNode, maxHandshakeBackoff)
	return longest >> max(backoffDoublings+1-failures, 0)
}

// isOverloadError reports whether a handshake timed out or was turned away. An invalid certificate is neither.
func isOverloadError(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

func (b *handshakeBackoff) holds(id cluster.ID, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return now.Before(b.nodes[id].until)
}

// record takes the result of a handshake. Concurrent handshakes that fail count as one.
func (b *handshakeBackoff) record(id cluster.ID, err error, size int, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch state := b.nodes[id]; {
	case err == nil:
		delete(b.nodes, id)
	case isOverloadError(err) && !now.Before(state.until):
		if b.nodes == nil {
			b.nodes = map[cluster.ID]backoffState{}
		}
		pause := handshakePause(state.failures+1, size)
		b.nodes[id] = backoffState{state.failures + 1, now.Add(pause - rand.N(pause/2+1))}
	}
}

// withLaterDeadline returns a context that ends that much later than the deadline of ctx, or when ctx is canceled.
func withLaterDeadline(ctx context.Context, later time.Duration) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok || later == 0 {
		return context.WithCancel(ctx)
	}
	extended, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(later))
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			cancel()
		}
	})
	return extended, func() { stop(); cancel() }
}

// This file forwards HTTP requests between nodes.

package peers

import (
	"context"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// LossGracePeriod is how long a node may be dead in gossip before a request to it is aborted. A busy node
// misses probes for a second or two, and a backup or an exec session cannot be repeated.
const LossGracePeriod = 5 * time.Second

// Forward proxies a request to another node. It gives up when gossip has reported the node lost for the
// grace period, because the connection to a hung agent stays open.
func (d *Directory) Forward(dialer *link.Dialer, id cluster.ID, grace time.Duration, w http.ResponseWriter, request *http.Request) error {
	ctx, cancel := context.WithCancel(request.Context())
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		d.awaitLoss(ctx, id, grace)
		cancel()
	}()
	defer func() {
		cancel()
		<-watched
	}()
	err := dialer.Forward(id, w, request.WithContext(ctx))
	if err != nil && ctx.Err() != nil && request.Context().Err() == nil {
		return cluster.Errorf(cluster.CodeUnavailable, "node %s was lost during the request", id)
	}
	return err
}

// awaitLoss returns when a node that gossip reported alive has not been so for the grace period, or when
// ctx is done.
func (d *Directory) awaitLoss(ctx context.Context, id cluster.ID, grace time.Duration) {
	var lost <-chan time.Time
	for seen := false; ; {
		changed := d.Changed()
		if d.isAlive(id) {
			seen, lost = true, nil
		} else if seen && lost == nil {
			lost = time.After(grace)
		}
		select {
		case <-changed:
		case <-lost:
			return
		case <-ctx.Done():
			return
		}
	}
}

// Caller returns the node ID and role in the client certificate of a request on the RPC port, or
// zero values if there is none.
func Caller(request *http.Request) (cluster.ID, pki.Role) {
	if request.TLS == nil || len(request.TLS.PeerCertificates) == 0 {
		return cluster.ID{}, ""
	}
	id, role, _ := pki.Identity(request.TLS.PeerCertificates[0])
	return id, role
}

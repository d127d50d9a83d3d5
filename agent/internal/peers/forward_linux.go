// This file forwards HTTP requests between nodes.

package peers

import (
	"context"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// Forward proxies a request to another node. It gives up when gossip reports the node lost, because
// the kernel takes about 10 s to drop an idle connection.
func (d *Directory) Forward(dialer *link.Dialer, id cluster.ID, w http.ResponseWriter, request *http.Request) error {
	ctx, cancel := context.WithCancel(request.Context())
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		d.awaitLoss(ctx, id)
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

// Caller returns the node ID and role in the client certificate of a request on the RPC port, or
// zero values if there is none.
func Caller(request *http.Request) (cluster.ID, pki.Role) {
	if request.TLS == nil || len(request.TLS.PeerCertificates) == 0 {
		return cluster.ID{}, ""
	}
	id, role, _ := pki.Identity(request.TLS.PeerCertificates[0])
	return id, role
}

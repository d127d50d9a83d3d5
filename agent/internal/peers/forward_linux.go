package peers

import (
	"context"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// carry has another node answer. It waits no longer when gossip says that the node is gone: the kernel would take some
// 10 s to give up a connection without traffic.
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
	err := dialer.Carry(id, w, request.WithContext(ctx))
	if err != nil && ctx.Err() != nil && request.Context().Err() == nil {
		return cluster.Errorf(cluster.CodeUnavailable, "node %s was lost during the request", id)
	}
	return err
}

// Caller is the node whose certificate a request on port 4647 came with; zero if there is none.
func Caller(request *http.Request) (cluster.ID, pki.Role) {
	if request.TLS == nil || len(request.TLS.PeerCertificates) == 0 {
		return cluster.ID{}, ""
	}
	id, role, _ := pki.Identity(request.TLS.PeerCertificates[0])
	return id, role
}

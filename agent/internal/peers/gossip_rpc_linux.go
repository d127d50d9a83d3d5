// This file verifies gossip signatures and transfers large gossip data over RPC.

package peers

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"

	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// GossipPath is the route on the RPC port for gossip data that does not fit into packets.
const GossipPath = "/v1/internal/gossip"

// Verify checks a node's signature on gossip data, and records whether the node is a server. Only
// servers are trusted about epochs and down nodes.
func (d *Directory) Verify(identity *link.Identity, node cluster.ID, certificate, digest, signature []byte) error {
	if err := identity.Verify(node, certificate, digest, signature); err != nil {
		return err
	}
	if leaf, err := x509.ParseCertificate(certificate); err == nil {
		_, role, _ := pki.Identity(leaf)
		d.SetServer(node, role == pki.RoleServer)
	}
	return nil
}

// FetchGossip requests gossip data from another node over the RPC port.
func FetchGossip(ctx context.Context, transport http.RoundTripper, from cluster.ID, request []byte) ([]byte, error) {
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, link.URL(from)+GossipPath, bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	resp, err := transport.RoundTrip(post)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, gossip.MaxAnswer+1))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("node %s returned %s", from, resp.Status)
	}
	return text, err
}

// GossipHandler serves [GossipPath].
func GossipHandler(g *gossip.Gossip) http.HandlerFunc {
	return func(w http.ResponseWriter, request *http.Request) {
		text, err := io.ReadAll(io.LimitReader(request.Body, gossip.MaxRequest+1))
		if err == nil {
			text, err = g.HandleFetch(text)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		w.Write(text)
	}
}

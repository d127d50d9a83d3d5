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

// GossipPath is where a node is asked for what does not fit into packets.
const GossipPath = "/v1/internal/gossip"

// verify judges what is signed by a node, and takes note of whether that is a server: a client's word about epochs and about
// who is down counts for nothing.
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

// fetch asks another node for what gossip could not carry.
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

// serveGossip answers fetch.
func GossipHandler(g *gossip.Gossip) http.HandlerFunc {
	return func(w http.ResponseWriter, request *http.Request) {
		text, err := io.ReadAll(io.LimitReader(request.Body, gossip.MaxRequest+1))
		if err == nil {
			text, err = g.Answer(text)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		w.Write(text)
	}
}

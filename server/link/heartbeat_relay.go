// This file implements the protocol that relays heartbeats from a follower to the leader.

package link

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// relayPath is the path at which the leader receives relayed heartbeats.
const relayPath = "/v1/internal/beats"

const (
	// MaxRelayBatch is the maximum number of heartbeats in one relay request.
	MaxRelayBatch = 8192
	// maxConcurrentRenewals limits the leases that the leader renews at once. Renewals for down
	// nodes write to the log.
	maxConcurrentRenewals = 64
	// relayRenewTimeout is how long the response to a batch waits for a single renewal. It is
	// shorter than the caller's timeout.
	relayRenewTimeout = 400 * time.Millisecond
)

// RelayHeartbeats relays the heartbeats of at most [MaxRelayBatch] nodes to the leader. It returns
// the leader's reply for each node, in order, or the zero value if the lease was not renewed. Each
// node costs 16 bytes in the request and one in the response.
func (d *Dialer) RelayHeartbeats(ctx context.Context, leader cluster.ID, nodes []cluster.ID) ([]HeartbeatReply, error) {
	body := make([]byte, 0, len(nodes)*len(cluster.ID{}))
	for _, id := range nodes {
		body = append(body, id[:]...)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, URL(leader)+relayPath, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("relay heartbeats to server %s: %w", leader, err)
	}
	response, err := d.http.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("relay heartbeats to server %s: %w", leader, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("relay heartbeats to server %s: it returned %s", leader, response.Status)
	}
	text, err := io.ReadAll(io.LimitReader(response.Body, MaxRelayBatch))
	if err == nil && len(text) != len(nodes) {
		err = fmt.Errorf("%d results for %d nodes", len(text), len(nodes))
	}
	if err != nil {
		return nil, fmt.Errorf("relay heartbeats to server %s: %w", leader, err)
	}
	replies := make([]HeartbeatReply, len(nodes))
	for i, b := range text {
		replies[i] = decodeHeartbeatReply(b)
	}
	return replies, nil
}

// RelayHandler returns the handler for [Dialer.RelayHeartbeats]. It calls renew concurrently for
// each node. If renew fails or its context expires, that lease is not renewed, so one slow node
// does not delay the others. The handler must be served only to cluster members. It accepts only
// servers, which vouch for the nodes that they have heard from.
func RelayHandler(renew func(context.Context, cluster.ID) (HeartbeatReply, error)) (path string, handler http.Handler) {
	return relayPath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !FromServer(r) {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		nodes, err := readRelayedNodes(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), relayRenewTimeout)
		defer cancel()
		replies := make([]byte, len(nodes))
		group := new(errgroup.Group)
		group.SetLimit(maxConcurrentRenewals)
		for i, id := range nodes {
			group.Go(func() error {
				if reply, err := renew(ctx, id); err == nil {
					replies[i] = reply.encode()
				}
				return nil
			})
		}
		group.Wait()
		w.Write(replies)
	})
}

// FromServer reports whether a request on port 4647 was made with a server certificate.
func FromServer(r *http.Request) bool {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return false
	}
	_, role, ok := pki.Identity(r.TLS.PeerCertificates[0])
	return ok && role == pki.RoleServer
}

func readRelayedNodes(r *http.Request) ([]cluster.ID, error) {
	const size = len(cluster.ID{})
	text, err := io.ReadAll(io.LimitReader(r.Body, MaxRelayBatch*int64(size)+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read heartbeats: %w", err)
	case r.Method != http.MethodPut || len(text)%size != 0 || len(text) > MaxRelayBatch*size:
		return nil, errors.New("read heartbeats: expected PUT with a list of node IDs")
	}
	nodes := make([]cluster.ID, len(text)/size)
	for i := range nodes {
		nodes[i] = cluster.ID(text[i*size:])
	}
	return nodes, nil
}

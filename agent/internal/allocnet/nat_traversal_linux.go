// This file discovers the tunnel's public endpoint for NAT traversal.

package allocnet

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// endpointPath is the route at which a node asks another for the source address of its tunnel
// packets.
const endpointPath = "/v1/internal/tunnel"

// endpointInterval is the time between such queries.
const endpointInterval = 30 * time.Second

// endpointBackoff is the delay after a failed query.
var endpointBackoff = timeutil.Backoff{Min: time.Second, Max: endpointInterval}

// RegisterPeer adds the route at which other nodes query their public endpoint. t is nil on a node
// without a tunnel.
func RegisterPeer(mux *http.ServeMux, t *tunnel.Tunnel) {
	mux.HandleFunc(endpointPath, func(w http.ResponseWriter, r *http.Request) { serveEndpoint(w, r, t) })
}

// serveEndpoint returns the address from which the caller's tunnel packets arrive.
func serveEndpoint(w http.ResponseWriter, request *http.Request, t *tunnel.Tunnel) {
	id, _ := peers.Caller(request)
	var state tunnel.State
	var err error
	if t != nil {
		state, err = t.State()
	}
	i := slices.IndexFunc(state.Peers, func(p tunnel.Peer) bool { return p.Node == id && p.Alive(time.Now()) })
	if err != nil || i < 0 {
		w.WriteHeader(http.StatusNotFound) // no recent packets
		return
	}
	json.NewEncoder(w).Encode(state.Peers[i].Endpoint) // fails only if the caller has disconnected
}

// discoverEndpoint learns and publishes the tunnel's public endpoint while this node is behind NAT,
// until ctx is done.
func (o *Overlay) discoverEndpoint(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	delay := endpointBackoff.Min
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		timer.Reset(endpointInterval)
		if !o.cfg.PublicAddr().IsValid() || o.tunnel.Record() == nil {
			timer.Reset(overlayPollInterval)
			continue
		}
		var others []cluster.ID
		for _, m := range o.networks.directory.Members() {
			if m.Node != o.networks.self && m.State == cluster.MemberAlive && m.Tunnel != nil && !m.Behind.IsValid() {
				others = append(others, m.Node)
			}
		}
		if len(others) == 0 {
			timer.Reset(overlayPollInterval)
			continue
		}
		var at netip.AddrPort
		timeoutCtx, cancel := context.WithTimeout(ctx, overlayPollInterval)
		err := o.cfg.Dialer.GetJSON(timeoutCtx, others[rand.N(len(others))], endpointPath, &at)
		cancel()
		if err != nil || !at.IsValid() {
			timer.Reset(delay/2 + rand.N(delay))
			delay = endpointBackoff.Next(delay)
			continue
		}
		delay = endpointBackoff.Min
		o.tunnel.SetObservedAddr(at)
	}
}

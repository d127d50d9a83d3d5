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
)

// seenPath is where a node asks another where that sees the packets of its tunnel come from.
const seenPath = "/v1/internal/tunnel"

const (
	// seenInterval is between two such questions. While nobody has seen any, the first comes again after seenSoon, and each later one after twice as long.
	seenInterval = 30 * time.Second
	seenSoon     = time.Second
)

// RegisterPeer adds the route at which other nodes query their public endpoint. t is nil on a node
// without a tunnel.
func RegisterPeer(mux *http.ServeMux, t *tunnel.Tunnel) {
	mux.HandleFunc(seenPath, func(w http.ResponseWriter, r *http.Request) { serveSeen(w, r, t) })
}

// serveSeen answers another node of which address its tunnel's packets come.
func serveSeen(w http.ResponseWriter, request *http.Request, t *tunnel.Tunnel) {
	id, _ := peers.Caller(request)
	var state tunnel.State
	var err error
	if t != nil {
		state, err = t.State()
	}
	i := slices.IndexFunc(state.Peers, func(p tunnel.Peer) bool { return p.Node == id && p.Alive(time.Now()) })
	if err != nil || i < 0 {
		w.WriteHeader(http.StatusNotFound) // nothing has come
		return
	}
	json.NewEncoder(w).Encode(state.Peers[i].Endpoint) // the caller has gone if this fails
}

// followSeen has a node to which nobody connects ask others where they see its tunnel, and tell all, until ctx ends.
func (o *Overlay) followSeen(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	pause := seenSoon
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		timer.Reset(seenInterval)
		if !o.cfg.PublicAddr().IsValid() || o.tunnel.Record() == nil {
			timer.Reset(usedInterval)
			continue
		}
		var others []cluster.ID
		for _, m := range o.networks.directory.Members() {
			if m.Node != o.networks.self && m.State == cluster.MemberAlive && m.Tunnel != nil && !m.Behind.IsValid() {
				others = append(others, m.Node)
			}
		}
		if len(others) == 0 {
			timer.Reset(usedInterval)
			continue
		}
		var at netip.AddrPort
		limited, cancel := context.WithTimeout(ctx, usedInterval)
		err := o.cfg.Dialer.Ask(limited, others[rand.N(len(others))], seenPath, &at)
		cancel()
		if err != nil || !at.IsValid() {
			timer.Reset(pause/2 + rand.N(pause))
			pause = min(2*pause, seenInterval)
			continue
		}
		pause = seenSoon
		o.tunnel.Seen(at)
	}
}

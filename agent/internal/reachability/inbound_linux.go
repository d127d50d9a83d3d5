// This file checks whether a firewall blocks inbound connections.

package reachability

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	// checkInterval is the time between checks of gossip traffic. Other nodes are asked to connect
	// back on one of every checksPerProbe checks, and on each check after a miss.
	checkInterval  = 5 * time.Second
	checksPerProbe = 6
	// maxProbers is the number of nodes that are asked once a single one has failed. After maxMisses
	// consecutive rounds in which none connects, the node counts as unreachable.
	maxProbers = 3
	maxMisses  = 2
)

// inboundState is what a node knows about its own reachability.
type inboundState struct {
	misses             int
	unreached, unheard bool
}

// update applies the result of one check: how many nodes answered the probe request, how many could
// connect, and whether gossip packets are being dropped.
func (s inboundState) update(answered, reached int, unheard bool) inboundState {
	switch {
	case reached > 0:
		s.misses, s.unreached = 0, false
	case answered > 0:
		s.misses++
		s.unreached = s.misses >= maxMisses
	}
	s.unheard = unheard
	return s
}

// WatchInbound checks whether other nodes can reach this one at its advertised address, until ctx
// is done. Problems are logged and published in the gossip record, so that every node's status
// shows them.
func (m *Monitor) WatchInbound(ctx context.Context) error {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	var state inboundState
	for turn := 0; ; turn++ {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
		if m.cfg.Gossip.Overloaded() {
			continue
		}
		answered, reached := 0, 0
		if turn%checksPerProbe == 0 || state.misses > 0 {
			answered, reached = probeRound(ctx, m.requestProbes)
		}
		next := state.update(answered, reached, m.cfg.Gossip.UDPBlocked())
		if ctx.Err() != nil {
			return nil
		}
		if next.unreached != state.unreached || next.unheard != state.unheard {
			m.publish(state, next)
		}
		state = next
	}
}

// publish logs a change of reachability and has the gossip record republished.
func (m *Monitor) publish(before, current inboundState) {
	m.inbound.Store(&current)
	record := m.cfg.Record()
	previous := record
	previous.Unreached, previous.Unheard = before.unreached, before.unheard
	at := m.cfg.Gossip.Address().String()
	old, lines := nodeWarnings(previous, at), nodeWarnings(record, at)
	for _, text := range lines {
		if !slices.Contains(old, text) {
			m.cfg.Logger.Warn(text)
		}
	}
	if len(lines) == 0 {
		m.cfg.Logger.Info("this node is reachable again")
	}
	wakeup.Send(m.cfg.Changed)
}

// probeRound requests a probe from one node, and from several only if that fails, because each probe
// can cost TLS handshakes.
func probeRound(ctx context.Context, request func(ctx context.Context, n int) (answered, reached int)) (answered, reached int) {
	if answered, reached = request(ctx, 1); reached > 0 {
		return answered, reached
	}
	return request(ctx, maxProbers)
}

// requestProbes asks up to n random nodes to connect to this one. It returns how many answered and how many
// succeeded.
func (m *Monitor) requestProbes(ctx context.Context, n int) (answered, reached int) {
	var others []cluster.ID
	for _, peer := range m.cfg.Directory.Members() {
		if peer.Node != m.cfg.Self && peer.State == cluster.MemberAlive && !peer.Restarting {
			others = append(others, peer.Node)
		}
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	var wg sync.WaitGroup
	var mu sync.Mutex // guards the results
	for _, via := range others[:min(len(others), n)] {
		wg.Go(func() {
			ok, err := m.cfg.Dialer.ProbeVia(ctx, via, m.cfg.Self)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				answered++
			}
			if ok {
				reached++
			}
		})
	}
	wg.Wait()
	return answered, reached
}

package reachability

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// checkInterval is between two looks at whether others hear this node, and checksPerProbe is how many of them pass between two
	// questions to others whether they reach it, as long as they do.
	checkInterval  = 5 * time.Second
	checksPerProbe = 6
	// maxProbers is how many others are asked at a time, and maxMisses how often in a row none may reach it.
	maxProbers = 3
	maxMisses  = 2
)

// inboundState is what a node knows of whether others reach it.
type inboundState struct {
	misses             int
	unreached, unheard bool
}

// update takes in what came of one look: how many others answered the question whether they reach this node, how many do, and
// whether packets pass.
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

// WatchInbound finds out whether others reach this node where it tells them to, and says so when they do not: in the log, and in its
// record, from which any node's status has it.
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
		answered, reached := 0, 0
		if turn%checksPerProbe == 0 || state.misses > 0 {
			answered, reached = m.requestProbes(ctx)
		}
		next := state.update(answered, reached, m.cfg.Gossip.Unheard())
		if ctx.Err() != nil {
			return nil
		}
		if next.unreached != state.unreached || next.unheard != state.unheard {
			m.publish(state, next)
		}
		state = next
	}
}

// publish writes into the log what changed, and has the others told.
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
	select {
	case m.cfg.Changed <- struct{}{}:
	default:
	}
}

// requestProbes asks some others whether they reach this node: how many answered, and how many do.
func (m *Monitor) requestProbes(ctx context.Context) (answered, reached int) {
	var others []cluster.ID
	for _, peer := range m.cfg.Directory.Members() {
		if peer.Node != m.cfg.Self && peer.State == cluster.MemberAlive && !peer.Restarting {
			others = append(others, peer.Node)
		}
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	var wg sync.WaitGroup
	var mu sync.Mutex // guards the results
	for _, via := range others[:min(len(others), maxProbers)] {
		wg.Go(func() {
			ok, err := m.cfg.Dialer.Reaches(ctx, via, m.cfg.Self)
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

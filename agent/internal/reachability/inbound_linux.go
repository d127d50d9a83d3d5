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
	// reachPause is between two looks at whether others hear this node, and reachTurns is how many of them pass between two
	// questions to others whether they reach it, as long as they do.
	reachPause = 5 * time.Second
	reachTurns = 6
	// reachAsked is how many others are asked at a time, and reachMisses how often in a row none may reach it.
	reachAsked  = 3
	reachMisses = 2
)

// reachability is what a node knows of whether others reach it.
type reachability struct {
	misses             int
	unreached, unheard bool
}

// hear takes in what came of one look: how many others answered the question whether they reach this node, how many do, and
// whether packets pass.
func (r reachability) hear(answered, reached int, unheard bool) reachability {
	switch {
	case reached > 0:
		r.misses, r.unreached = 0, false
	case answered > 0:
		r.misses++
		r.unreached = r.misses >= reachMisses
	}
	r.unheard = unheard
	return r
}

// WatchInbound finds out whether others reach this node where it tells them to, and says so when they do not: in the log, and in its
// record, from which any node's status has it.
func (m *Monitor) WatchInbound(ctx context.Context) error {
	tick := time.NewTicker(reachPause)
	defer tick.Stop()
	var now reachability
	for turn := 0; ; turn++ {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		answered, reached := 0, 0
		if turn%reachTurns == 0 || now.misses > 0 {
			answered, reached = m.askReached(ctx)
		}
		next := now.hear(answered, reached, m.cfg.Gossip.Unheard())
		if ctx.Err() != nil {
			return nil
		}
		if next.unreached != now.unreached || next.unheard != now.unheard {
			m.tellReach(now, next)
		}
		now = next
	}
}

// tellReach writes into the log what changed, and has the others told.
func (m *Monitor) tellReach(before, now reachability) {
	m.reachable.Store(&now)
	about := m.cfg.Record()
	told := about
	told.Unreached, told.Unheard = before.unreached, before.unheard
	at := m.cfg.Gossip.Address().String()
	old, lines := hindrances(told, at), hindrances(about, at)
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

// askReached asks some others whether they reach this node: how many answered, and how many do.
func (m *Monitor) askReached(ctx context.Context) (answered, reached int) {
	var others []cluster.ID
	for _, peer := range m.cfg.Directory.Members() {
		if peer.Node != m.cfg.Self && peer.State == cluster.MemberAlive && !peer.Restarting {
			others = append(others, peer.Node)
		}
	}
	rand.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	var asking sync.WaitGroup
	var mu sync.Mutex // guards the results
	for _, via := range others[:min(len(others), reachAsked)] {
		asking.Go(func() {
			does, err := m.cfg.Dialer.Reaches(ctx, via, m.cfg.Self)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				answered++
			}
			if does {
				reached++
			}
		})
	}
	asking.Wait()
	return answered, reached
}

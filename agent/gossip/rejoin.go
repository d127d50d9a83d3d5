// This file rejoins missing members, which heals network partitions.

package gossip

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	rejoinInterval = 10 * time.Second
	rejoinBatch    = 4  // addresses tried concurrently per round
	rejoinNodes    = 10 // average number of nodes that try per round; in larger clusters, nodes skip rounds
	maxPeers       = 64
)

// rejoinLoop tries to reach missing members until ctx is done. An isolated node retries faster at
// first.
func (g *Gossip) rejoinLoop(ctx context.Context) {
	backoff := timeutil.Backoff{Min: time.Second, Max: rejoinInterval}
	pause := backoff.Min
	for ctx.Err() == nil {
		alone := g.isAlone()
		if others := float64(g.alive.Load()); alone || rand.Float64()*others < rejoinNodes {
			g.joinAll(ctx, g.rejoinCandidates(time.Now()))
		}
		wait := rejoinInterval
		if alone && g.isAlone() {
			wait, pause = pause, backoff.Next(pause)
		} else {
			pause = backoff.Min
		}
		timeutil.Sleep(ctx, wait/2+rand.N(wait)) // jitter keeps nodes from retrying in lockstep
	}
}

// rejoinCandidates returns a batch of addresses of nodes that are not alive locally, least recently
// tried first.
func (g *Gossip) rejoinCandidates(now time.Time) []netip.AddrPort {
	var peers []string
	if g.config.Peers != nil {
		peers = g.config.Peers()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	candidates := map[netip.AddrPort]bool{}
	for id, at := range g.savedAddrs {
		if e, known := g.members[id]; !known || e.state == cluster.MemberDead && !e.address().IsValid() { // unknown, or known only through other nodes
			candidates[at] = true
		}
	}
	for _, text := range peers[:min(len(peers), maxPeers)] {
		// Host names would make memberlist query DNS, which can block for a long time.
		if at, err := netip.ParseAddrPort(text); err == nil && at.Addr().Zone() == "" && at.Port() != 0 {
			candidates[netip.AddrPortFrom(at.Addr().Unmap(), at.Port())] = true
		}
	}
	for _, e := range g.members {
		if e.state == cluster.MemberDead && e.address().IsValid() {
			candidates[e.address()] = true
		}
	}
	for _, e := range g.members {
		if e.state != cluster.MemberDead {
			for _, p := range e.addrs {
				delete(candidates, p.at) // alive, or left permanently
			}
		}
	}
	delete(candidates, g.addr)
	all := make([]netip.AddrPort, 0, len(candidates))
	for at := range candidates { // in random order
		all = append(all, at)
	}
	slices.SortStableFunc(all, func(a, b netip.AddrPort) int { return g.lastJoinAttempt[a].Compare(g.lastJoinAttempt[b]) })
	all = all[:min(len(all), rejoinBatch)]
	for at := range g.lastJoinAttempt {
		if !candidates[at] {
			delete(g.lastJoinAttempt, at)
			delete(g.joinErrors, at)
		}
	}
	for _, at := range all {
		g.lastJoinAttempt[at] = now
	}
	return all
}

// joinAll joins the addresses concurrently. An unresponsive one takes memberlist's full timeout.
func (g *Gossip) joinAll(ctx context.Context, addresses []netip.AddrPort) {
	var group errgroup.Group
	for _, at := range addresses {
		group.Go(func() error {
			ml, err := g.memberlist()
			if err == nil {
				_, err = ml.Join([]string{"missing/" + at.String()})
			}
			if inner := errors.Unwrap(err); inner != nil {
				err = inner // the only error in memberlist's list
			}
			if err != nil && ctx.Err() == nil {
				g.logJoinFailure(at, err)
			}
			return nil
		})
	}
	group.Wait()
}

// logJoinFailure logs the first failure for an address, and again when the error changes.
func (g *Gossip) logJoinFailure(at netip.AddrPort, err error) {
	text := err.Error()
	g.mu.Lock()
	g.stats.Unjoined++
	old := g.joinErrors[at]
	g.joinErrors[at] = text
	g.mu.Unlock()
	if old != text {
		g.log.Info("cannot reach a missing member; retrying indefinitely", "peer", at, "err", err)
	}
}

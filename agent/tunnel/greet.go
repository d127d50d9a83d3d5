package tunnel

import (
	"cmp"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// greeting is how long a new peer has at least to answer before it is greeted anew, greetings times.
	greeting  = 700 * time.Millisecond
	greetings = 3

	// keyLife is how long WireGuard uses the keys that two have agreed on, at the most.
	keyLife = 180 * time.Second
)

// greeter knows whom a device is to forget, and greet as a stranger.
type greeter map[cluster.TunnelKey]acquaintance

// acquaintance is how far it has come with one peer.
type acquaintance struct {
	greeted int       // anew, while it was not heard of
	heard   time.Time // as the device says it, by the clock of the wall
	since   time.Time // when it first said so, by the clock that nobody sets
}

// again are the changes that have the device begin anew with peers.
//
// With those that it has not heard of yet: WireGuard itself waits for five seconds, and the first word is often said before the other end knows this node, or
// while that says its own.
//
// And with those that speak in the gossip, but have agreed on no keys for as long as keys live: WireGuard ignores a greeting that is dated before the last one,
// so a node whose clock was set back would be ignored until it has caught up.
func (g greeter) again(have device, peers []peer, life time.Duration, now time.Time) (all []peerChange) {
	wanted := make(map[cluster.TunnelKey]bool, len(peers))
	for _, p := range peers {
		known, there := have.peers[p.key]
		a := g[p.key]
		if !a.heard.Equal(known.heard) {
			a = acquaintance{heard: known.heard, since: now}
		}
		unheard := there && a.heard.IsZero() && a.greeted < greetings && p.endpoint.IsValid()
		if unheard || !a.heard.IsZero() && p.alive && now.Sub(a.since) >= life {
			a.greeted++
			all = append(all, peerChange{key: p.key, remove: true}, peerChange{key: p.key, endpoint: cmp.Or(p.endpoint, known.endpoint), allowed: p.allowed, keepalive: p.keepalive})
		}
		g[p.key], wanted[p.key] = a, true
	}
	for key := range g {
		if !wanted[key] {
			delete(g, key)
		}
	}
	return all
}

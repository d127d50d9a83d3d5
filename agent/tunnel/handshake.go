package tunnel

import (
	"cmp"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// handshakeRetryDelay is how long a new peer has at least to answer before it is greeted anew, greetings times.
	handshakeRetryDelay = 700 * time.Millisecond
	maxHandshakeResets  = 3

	// sessionLifetime is how long WireGuard uses the keys that two have agreed on, at the most.
	sessionLifetime = 180 * time.Second
)

// handshakeWatchdog knows whom a device is to forget, and greet as a stranger.
type handshakeWatchdog map[cluster.TunnelKey]handshakeState

// handshakeState is how far it has come with one peer.
type handshakeState struct {
	resets        int       // anew, while it was not heard of
	lastHandshake time.Time // as the device says it, by the clock of the wall
	observedAt    time.Time // when it first said so, by the clock that nobody sets
}

// resets are the changes that have the device begin anew with peers.
//
// With those that it has not heard of yet: WireGuard itself waits for five seconds, and the first word is often said before the other end knows this node, or
// while that says its own.
//
// And with those that speak in the gossip, but have agreed on no keys for as long as keys live: WireGuard ignores a greeting that is dated before the last one,
// so a node whose clock was set back would be ignored until it has caught up.
func (w handshakeWatchdog) resets(have deviceState, peers []peer, lifetime time.Duration, now time.Time) (all []peerChange) {
	wanted := make(map[cluster.TunnelKey]bool, len(peers))
	for _, p := range peers {
		status, exists := have.peers[p.key]
		a := w[p.key]
		if !a.lastHandshake.Equal(status.lastHandshake) {
			a = handshakeState{lastHandshake: status.lastHandshake, observedAt: now}
		}
		noHandshake := exists && a.lastHandshake.IsZero() && a.resets < maxHandshakeResets && p.endpoint.IsValid()
		if noHandshake || !a.lastHandshake.IsZero() && p.alive && now.Sub(a.observedAt) >= lifetime {
			a.resets++
			all = append(all, peerChange{key: p.key, remove: true}, peerChange{key: p.key, endpoint: cmp.Or(p.endpoint, status.endpoint), allowed: p.allowed, keepalive: p.keepalive})
		}
		w[p.key], wanted[p.key] = a, true
	}
	for key := range w {
		if !wanted[key] {
			delete(w, key)
		}
	}
	return all
}

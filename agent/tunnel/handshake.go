// This file decides when to force a new WireGuard handshake with a peer.

package tunnel

import (
	"cmp"
	"maps"
	"time"

	"github.com/cluster/cluster/cluster"
)

const (
	// handshakeRetryDelay is the minimum time that a new peer has to respond before its handshake
	// is reset, at most maxHandshakeResets times.
	handshakeRetryDelay = 700 * time.Millisecond
	maxHandshakeResets  = 3

	// sessionLifetime is the maximum lifetime of WireGuard session keys.
	sessionLifetime = 180 * time.Second
)

// handshakeWatchdog tracks which peers must be removed and added again to force a new handshake.
type handshakeWatchdog map[cluster.TunnelKey]handshakeState

// handshakeState is the handshake progress of one peer.
type handshakeState struct {
	resets        int       // while there was no handshake
	lastHandshake time.Time // wall clock, as reported by the device
	observedAt    time.Time // monotonic time at which lastHandshake was first seen
}

// resets returns the changes that force a new handshake with two kinds of peers.
//
// The first have not completed a handshake yet. WireGuard itself retries only after five seconds,
// and the first initiation often arrives before the other end knows this node, or collides with its
// own.
//
// The second are alive in gossip but have had no handshake for a session lifetime. WireGuard
// ignores an initiation with an older timestamp than the last, so a node whose clock was set back
// would be ignored until it caught up.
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
	maps.DeleteFunc(w, func(key cluster.TunnelKey, _ handshakeState) bool { return !wanted[key] })
	return all
}

package web

import (
	"net/netip"
	"sync"
	"time"
)

const (
	// A host may ask hostBurst times at once, then hostRate times a second; all together totalBurst and totalRate. Many nodes
	// may stand behind one address.
	hostBurst, hostRate   = 32, 4
	totalBurst, totalRate = 128, 32
	// After so many wrong tokens in a row a host waits, each time twice as long.
	maxFreeFailures = 3
	minBackoff      = 250 * time.Millisecond
	maxBackoff      = 5 * time.Second
	maxHosts        = 4096 // that are remembered
)

// joinLimiter limits how often strangers may ask. A token's secret cannot be guessed; what is kept short is the work of a flood.
type joinLimiter struct {
	mu    sync.Mutex // guards what follows
	hosts map[netip.Addr]*hostState
	total tokenBucket
}

// hostState is one host.
type hostState struct {
	tokenBucket
	failures     int
	blockedUntil time.Time // it must wait until then
}

// tokenBucket holds the requests that are still free; it fills with time.
type tokenBucket struct {
	tokens  float64
	updated time.Time
}

// take uses one up, or says how long until there is one.
func (b *tokenBucket) take(now time.Time, burst, rate float64) time.Duration {
	if b.updated.IsZero() {
		b.tokens, b.updated = burst, now
	}
	if passed := now.Sub(b.updated); passed > 0 {
		b.tokens, b.updated = min(burst, b.tokens+passed.Seconds()*rate), now
	}
	if b.tokens < 1 {
		return time.Duration((1 - b.tokens) / rate * float64(time.Second))
	}
	b.tokens--
	return 0
}

// reserve reports how long the host must wait; 0: it may go on.
func (l *joinLimiter) reserve(host netip.Addr, now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.hostLocked(host, now)
	if wait := v.blockedUntil.Sub(now); wait > 0 {
		return wait
	}
	if wait := v.take(now, hostBurst, hostRate); wait > 0 {
		return wait
	}
	return l.total.take(now, totalBurst, totalRate)
}

// hostLocked is the host's. When there are too many, those go that would be as if new.
func (l *joinLimiter) hostLocked(host netip.Addr, now time.Time) *hostState {
	if l.hosts == nil {
		l.hosts = map[netip.Addr]*hostState{}
	}
	v := l.hosts[host]
	if v == nil {
		if len(l.hosts) >= maxHosts {
			for other, v := range l.hosts {
				if now.Sub(v.updated) > hostBurst/hostRate*time.Second {
					delete(l.hosts, other)
				}
			}
		}
		if len(l.hosts) >= maxHosts {
			clear(l.hosts) // the total still holds
		}
		v = &hostState{}
		l.hosts[host] = v
	}
	return v
}

// recordFailure notes a wrong token of the host.
func (l *joinLimiter) recordFailure(host netip.Addr, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.hostLocked(host, now)
	v.failures++
	if over := v.failures - maxFreeFailures; over > 0 {
		v.blockedUntil = now.Add(min(minBackoff<<min(over-1, 10), maxBackoff))
	}
}

// recordSuccess forgets the host's wrong tokens.
func (l *joinLimiter) recordSuccess(host netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if v := l.hosts[host]; v != nil {
		v.failures, v.blockedUntil = 0, time.Time{}
	}
}

// hostKey is one host: of IPv6 it is the network, which is what one host has.
func hostKey(address netip.Addr) netip.Addr {
	address = address.Unmap().WithZone("")
	if prefix, err := address.Prefix(64); address.Is6() && err == nil {
		return prefix.Addr()
	}
	return address
}

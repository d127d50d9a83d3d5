// Package ratelimit limits the rate of join requests and webhooks per host, and of the log lines
// that remote peers can cause.
package ratelimit

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// Each host may send hostBurst requests at once and hostRate per second after that; totalBurst
	// and totalRate limit all hosts together. Many nodes may share one address behind NAT.
	hostBurst, hostRate   = 32, 4
	totalBurst, totalRate = 128, 32
	// After maxFreeFailures invalid tokens in a row, a host backs off exponentially.
	maxFreeFailures = 3
	maxHosts        = 4096 // hosts tracked at once
)

// blockBackoff is how long a host is blocked after each excess failure.
var blockBackoff = timeutil.Backoff{Min: 250 * time.Millisecond, Max: 5 * time.Second}

// HostLimiter limits the request rate of unauthenticated peers. Token secrets cannot be guessed;
// the limit bounds the work that a flood causes. The zero value is ready for concurrent use.
type HostLimiter struct {
	mu    sync.Mutex // guards what follows
	hosts map[netip.Addr]*hostState
	total tokenBucket
}

// hostState is the rate limit state of one host.
type hostState struct {
	tokenBucket
	failures     int
	blockedUntil time.Time
}

type tokenBucket struct {
	tokens  float64
	updated time.Time
}

// take removes a token and returns 0, or returns how long until a token is available.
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

// Reserve counts a request and returns 0, or returns how long the host must wait.
func (l *HostLimiter) Reserve(host netip.Addr, now time.Time) time.Duration {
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

// hostLocked returns the host's state. If there are too many hosts, it evicts those whose buckets
// are full again.
func (l *HostLimiter) hostLocked(host netip.Addr, now time.Time) *hostState {
	if l.hosts == nil {
		l.hosts = map[netip.Addr]*hostState{}
	}
	v := l.hosts[host]
	if v == nil {
		if len(l.hosts) >= maxHosts {
			maps.DeleteFunc(l.hosts, func(_ netip.Addr, v *hostState) bool {
				return now.Sub(v.updated) > hostBurst/hostRate*time.Second
			})
		}
		if len(l.hosts) >= maxHosts {
			clear(l.hosts) // the total limit still applies
		}
		v = &hostState{}
		l.hosts[host] = v
	}
	return v
}

// RecordFailure records an invalid token from the host.
func (l *HostLimiter) RecordFailure(host netip.Addr, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.hostLocked(host, now)
	v.failures++
	if over := v.failures - maxFreeFailures; over > 0 {
		v.blockedUntil = now.Add(blockBackoff.Delay(over))
	}
}

// RecordSuccess resets the host's failures. The request no longer counts toward the total rate, so
// that many hosts with a valid token can join at once.
func (l *HostLimiter) RecordSuccess(host netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total.tokens = min(totalBurst, l.total.tokens+1)
	if v := l.hosts[host]; v != nil {
		v.failures, v.blockedUntil = 0, time.Time{}
	}
}

// Refund undoes Reserve for a request that has proved to be authentic.
func (l *HostLimiter) Refund(host netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total.tokens = min(totalBurst, l.total.tokens+1)
	if v := l.hosts[host]; v != nil {
		v.tokens = min(hostBurst, v.tokens+1)
	}
}

// HostKey returns the address that identifies a host: for IPv6 its /64, which one host usually
// owns.
func HostKey(address netip.Addr) netip.Addr {
	address = address.Unmap().WithZone("")
	if prefix, err := address.Prefix(64); address.Is6() && err == nil {
		return prefix.Addr()
	}
	return address
}

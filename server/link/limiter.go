// This file limits concurrent connections, per host and in total.

package link

import (
	"net"
	"net/netip"
	"sync"
)

// ConnLimiter limits concurrent connections or requests, per host and in total, so that a host that
// holds many blocks only itself. It is safe for concurrent use.
type ConnLimiter struct {
	maxTotal, maxPerHost int

	mu    sync.Mutex // guards the fields below
	hosts map[netip.Addr]int
	total int
}

// NewConnLimiter returns a limiter with the given limits.
func NewConnLimiter(maxTotal, maxPerHost int) *ConnLimiter {
	return &ConnLimiter{maxTotal: maxTotal, maxPerHost: maxPerHost, hosts: map[netip.Addr]int{}}
}

// Enter takes a slot for the host and reports whether one was available. If so, the caller must
// call Leave.
func (c *ConnLimiter) Enter(host netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.total >= c.maxTotal || c.hosts[host] >= c.maxPerHost {
		return false
	}
	c.total++
	c.hosts[host]++
	return true
}

// Leave releases one of the host's slots.
func (c *ConnLimiter) Leave(host netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total--
	if c.hosts[host]--; c.hosts[host] == 0 {
		delete(c.hosts, host)
	}
}

// HostOf returns the host of a remote address, or the zero Addr if it has no IP address. For IPv6
// it returns the /64 network, because one host typically has all of it.
func HostOf(address net.Addr) netip.Addr {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	host := tcp.AddrPort().Addr().Unmap()
	if prefix, err := host.WithZone("").Prefix(64); host.Is6() && err == nil {
		return prefix.Addr()
	}
	return host
}

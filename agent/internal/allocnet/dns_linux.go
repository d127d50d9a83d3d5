// This file runs the DNS server that allocations query at their gateway.

package allocnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/network"
)

var (
	// GatewayDNS is the address of the DNS server for allocations in bridge mode.
	GatewayDNS = netip.AddrPortFrom(netip.MustParseAddr(network.Gateway), 53).String()
	// RedirectedDNS is where that server listens if the kernel can redirect its queries.
	RedirectedDNS = netip.AddrPortFrom(netip.MustParseAddr(network.Gateway), network.RedirectedDNSPort).String()
)

// dnsDrainTime is how long the sockets that an older agent had on port 53 stay open. It covers the
// queries that have waited in them, including forwarded ones.
const dnsDrainTime = 5 * time.Second

// OpenDNS creates the DNS server for allocations. It starts to listen once the first network, and
// with it the gateway address, exists. take provides existing sockets for an address.
// consul is nil if Consul's names are forwarded.
func (m *Manager) OpenDNS(take func(address string) (net.Listener, []net.PacketConn), consul dns.NamespaceFunc) (err error) {
	m.dnsServer, err = dns.Open(dns.Config{Node: m.self, Catalog: m.catalog.Load, Consul: consul, Upstreams: m.upstreams, Near: m.mayRecurse, Aliases: m.aliasResolver,
		Left: take, Listens: m.dnsSockets.Sync})
	if err != nil {
		return err
	}
	m.dnsSockets.Add(m.dnsServer)
	if len(*m.addresses.Load()) == 0 {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dnsListening = m.listenDNSLocked() == nil // Join will log an error
	m.dnsDraining = m.dnsListening && m.dnsSockets.Inherited(GatewayDNS) && m.dnsServer.Listen(GatewayDNS) == nil
	return nil
}

// runDNS serves queries until ctx is done.
func (m *Manager) runDNS(ctx context.Context) error {
	select { // earlier queries wait in the socket
	case <-m.servicesReady:
	case <-ctx.Done():
	}
	if m.dnsDraining {
		defer time.AfterFunc(dnsDrainTime, func() { m.dnsServer.StopListening(GatewayDNS) }).Stop()
	}
	if err := m.dnsServer.Run(ctx); err != nil {
		return fmt.Errorf("run allocation DNS: %w", err)
	}
	return nil
}

// FailedLookups counts the DNS queries of allocations that have failed. It is 0 if m is nil.
func (m *Manager) FailedLookups() uint64 {
	if m == nil || m.dnsServer == nil {
		return 0
	}
	return m.dnsServer.Counters().Failed
}

func (m *Manager) listenDNS() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dnsListening || m.dnsServer == nil {
		return
	}
	if err := m.listenDNSLocked(); err != nil {
		m.log.Warn("allocations in bridge mode cannot resolve cluster DNS names", "err", err)
		return
	}
	m.dnsListening = true
}

// listenDNSLocked binds port 53 only if queries cannot be redirected, because that keeps other
// programs from listening on port 53 of all addresses.
func (m *Manager) listenDNSLocked() error {
	err := m.dnsServer.Listen(RedirectedDNS)
	if err == nil {
		if err = m.RedirectDNS(); err == nil {
			return nil
		}
		m.dnsServer.StopListening(RedirectedDNS)
	}
	m.log.Debug("cannot redirect the DNS queries of allocations; listening on port 53", "err", err)
	return m.dnsServer.Listen(GatewayDNS)
}

// Resolvers returns the DNS servers for allocations in bridge mode: the gateway or, if the agent
// does not listen there, the host's resolvers.
func (m *Manager) Resolvers() (all []netip.Addr) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dnsListening {
		return []netip.Addr{netip.MustParseAddr(network.Gateway)}
	}
	for _, text := range m.upstreams() {
		if at, err := netip.ParseAddrPort(text); err == nil && at.Port() == 53 && !at.Addr().IsLoopback() {
			all = append(all, at.Addr())
		}
	}
	return all
}

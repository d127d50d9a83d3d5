// This file lets operators list the servers and tell a node their new addresses.

package peers

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

const (
	defaultRPCPort    = "4647"
	defaultGossipPort = 4648
)

// ServerList implements web.ServerList.
type ServerList struct {
	Directory *Directory
	Dialer    *link.Dialer
}

// Addresses returns the RPC addresses of the known servers, sorted.
func (l ServerList) Addresses() (all []string) {
	for _, id := range l.Directory.Servers() {
		if address, ok := l.Directory.Address(id); ok {
			all = append(all, address)
		}
	}
	slices.Sort(all)
	return all
}

// Add verifies that a server of this cluster listens at the RPC address, and makes gossip try its
// host until that server is alive. Gossip then provides the addresses of all nodes.
func (l ServerList) Add(ctx context.Context, address string) error {
	if _, _, err := net.SplitHostPort(address); err != nil {
		address = net.JoinHostPort(strings.Trim(address, "[]"), defaultRPCPort)
	}
	conn, err := l.Dialer.DialAddress(ctx, address, link.ProtocolHTTP1)
	if err != nil {
		return fmt.Errorf("connect to %.100q: %w", address, err)
	}
	defer conn.Close()
	id, role := conn.Peer()
	if role != pki.RoleServer {
		return fmt.Errorf("connect to %.100q: that node is not a server", address)
	}
	remote, err := netip.ParseAddrPort(conn.RemoteAddr().String())
	if err != nil {
		return fmt.Errorf("connect to %.100q: %w", address, err)
	}
	port := uint16(defaultGossipPort)
	if known, err := netip.ParseAddrPort(l.Directory.GossipAddress(id)); err == nil {
		port = known.Port()
	}
	l.Directory.mu.Lock()
	defer l.Directory.mu.Unlock()
	l.Directory.gossipHints[id] = netip.AddrPortFrom(remote.Addr(), port).String()
	return nil
}

// pendingHints returns the gossip addresses from [ServerList.Add], and drops those of servers that
// are alive.
func (d *Directory) pendingHints() (all []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, address := range d.gossipHints {
		if d.isAlive(id) {
			delete(d.gossipHints, id)
			continue
		}
		all = append(all, address)
	}
	return all
}

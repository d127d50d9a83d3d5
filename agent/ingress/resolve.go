// This file resolves host names in middlewares through the cluster's DNS server.

package ingress

import (
	"context"
	"net"
	"net/netip"
)

// resolveAndDial connects to a user-configured address. It tries the cluster's DNS server first,
// because no other server knows service names.
func (p *process) resolveAndDial(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	server := p.dnsServer.Load()
	if _, literal := netip.ParseAddr(host); literal == nil || server == nil || *server == "" {
		return tcpDialer.DialContext(ctx, network, address)
	}
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return tcpDialer.DialContext(ctx, network, *server)
	}}
	found, err := resolver.LookupHost(ctx, host)
	if err != nil { // the agent, which runs the DNS server, may be down
		return tcpDialer.DialContext(ctx, network, address)
	}
	for _, a := range found {
		var c net.Conn
		if c, err = tcpDialer.DialContext(ctx, network, net.JoinHostPort(a, port)); err == nil {
			return c, nil
		}
	}
	return nil, err
}

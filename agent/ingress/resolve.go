package ingress

import (
	"context"
	"net"
	"net/netip"
)

// resolveAndDial connects to an address that a person has written. Names of the cluster are known to its own name server alone.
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
	if err != nil { // its agent may be away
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

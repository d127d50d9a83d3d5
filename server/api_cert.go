// This file issues the TLS certificates with which agents serve the HTTPS API.

package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// IssueAPICert creates a key and a certificate for this server's HTTPS API; see
// pki.Authority.NewAPICert.
func (s *Server) IssueAPICert(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error) {
	return s.ca.issueAPICert(names, addresses, now)
}

// issueAPICert implements [Server.IssueAPICert].
func (ca *caManager) issueAPICert(names []string, addresses []net.IP, now time.Time) (*tls.Certificate, error) {
	authority, err := ca.keys.open()
	if err != nil {
		return nil, err
	}
	return authority.NewAPICert(names, addresses, now)
}

// SiteFor issues a certificate for the HTTPS API of a client node. The node cannot choose the
// names: they are localhost and the host at which the leader currently reaches that node. The owner
// of a node therefore cannot impersonate a server or another node to users who trust the CA. It
// must be called on the leader.
func (s *Server) SiteFor(ctx context.Context, node cluster.ID, key []byte) (*api.SelfSiteResponse, error) {
	return s.ca.issueNodeAPICert(ctx, node, key)
}

// issueNodeAPICert implements [Server.SiteFor].
func (ca *caManager) issueNodeAPICert(ctx context.Context, node cluster.ID, key []byte) (*api.SelfSiteResponse, error) {
	if _, err := ca.lookupMember(node); err != nil {
		return nil, err
	}
	public, err := pki.ParsePublic(key)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "%w", err)
	}
	host, err := ca.verifiedHost(ctx, node)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeOf(err), "issue API certificate for node %s: %w", node, err)
	}
	authority, err := ca.openForIssuing()
	if err != nil {
		return nil, err
	}
	names, addresses := []string{"localhost"}, []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}
	if ip := net.ParseIP(host); ip != nil {
		addresses = append(addresses, ip)
	} else {
		names = append(names, host)
	}
	certificate, err := authority.IssueAPICert(public, names, addresses, ca.clock.Now())
	if err != nil {
		return nil, err
	}
	return &api.SelfSiteResponse{Certificate: certificate}, nil
}

// verifiedHost returns the host at which the node responds. It fails if a server also uses that
// host.
func (ca *caManager) verifiedHost(ctx context.Context, node cluster.ID) (string, error) {
	address := ca.nodes.addressOf(node)
	conn, err := ca.nodes.dialer.DialAddress(ctx, address, link.ProtocolHTTP1)
	if err != nil {
		return "", cluster.Errorf(cluster.CodeUnavailable, "the leader cannot reach it at %q: %w", address, err)
	}
	conn.Close()
	host := hostOf(address)
	if peer, _ := conn.Peer(); peer != node || host == pki.ServerName {
		return "", cluster.Errorf(cluster.CodeRejected, "a different node responds at %s", address)
	}
	if host == "127.0.0.1" || host == "::1" { // loopback is local to every host
		return host, nil
	}
	for id, m := range ca.nodes.membersByID() {
		if id != node && m.Server && (hostOf(m.RPC) == host || hostOf(m.HTTP) == host) {
			return "", cluster.Errorf(cluster.CodeRejected, "server %s also uses address %s", m.Name, host)
		}
	}
	return host, nil
}

// hostOf returns the host of host:port in canonical form.
func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().WithZone("").String()
	}
	return strings.ToLower(strings.TrimRight(host, "."))
}

// This file sets X-Forwarded-For and related headers, and determines the client's IP address behind
// trusted proxies.

package ingress

import (
	"cmp"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// Headers that identify the client to the backend. Incoming values are kept only if the peer is a
// trusted proxy.
const (
	forwardedFor    = "X-Forwarded-For"
	forwardedHost   = "X-Forwarded-Host"
	forwardedProto  = "X-Forwarded-Proto"
	forwardedPort   = "X-Forwarded-Port"
	forwardedServer = "X-Forwarded-Server"
	forwardedPrefix = "X-Forwarded-Prefix"
	realIP          = "X-Real-Ip"
)

var forwardingHeaders = []string{forwardedFor, forwardedHost, forwardedProto, forwardedPort, forwardedServer, forwardedPrefix, realIP, "X-Forwarded", "Forwarded",
	"X-Forwarded-Uri", "X-Forwarded-Method", "X-Forwarded-Tls-Client-Cert", "X-Forwarded-Tls-Client-Cert-Info"}

var localHostname = func() []string {
	name, _ := os.Hostname()
	return []string{name}
}()

var schemes = map[bool][]string{false: {"http"}, true: {"https"}}

// containsAddr reports whether any of the prefixes contains a.
func containsAddr(all []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(all, func(p netip.Prefix) bool { return p.Contains(a) })
}

// setForwardedHeaders sets the forwarding headers on r and returns the client's address.
func setForwardedHeaders(r *http.Request, c *clientConn, t *routingTable) netip.Addr {
	h := r.Header
	trusted := containsAddr(t.trustedProxies, c.peer.Addr())
	if !trusted {
		for _, name := range forwardingHeaders {
			delete(h, name)
		}
	}
	client := c.peer.Addr()
	before := h[forwardedFor]
	if len(before) > 0 {
		before = []string{strings.Join(before, ", ")}
		client = lastUntrustedAddr(before[0], client, t.trustedProxies)
		h[forwardedFor] = []string{before[0] + ", " + c.peerIP}
	} else {
		h[forwardedFor] = c.peerHeader
	}
	set := func(name string, value func() []string) {
		if len(h[name]) == 0 {
			h[name] = value()
		}
	}
	set(forwardedHost, func() []string { return []string{r.Host} })
	set(forwardedProto, func() []string { return schemes[c.listener.TLS] })
	set(forwardedPort, func() []string { return requestedPort(r, c) })
	set(forwardedServer, func() []string { return localHostname })
	set(realIP, func() []string {
		if client == c.peer.Addr() {
			return c.peerHeader
		}
		return []string{client.String()}
	})
	return client
}

// lastUntrustedAddr returns the rightmost address of an X-Forwarded-For list that is not a trusted
// proxy; the client can forge everything left of it. If that entry is not an address, the client is
// unknown and the result is 0.0.0.0, so that the client never passes as the proxy.
func lastUntrustedAddr(list string, last netip.Addr, proxies []netip.Prefix) netip.Addr {
	for list != "" && containsAddr(proxies, last) {
		i := strings.LastIndexByte(list, ',')
		if entry := strings.TrimSpace(list[i+1:]); entry != "" {
			last = cmp.Or(forwardedAddr(entry), netip.IPv4Unspecified())
		}
		list = list[:max(i, 0)]
	}
	return last
}

// forwardedAddr parses an X-Forwarded-For entry: an IP address, optionally in brackets and with a
// port. It returns the zero Addr for anything else.
func forwardedAddr(entry string) netip.Addr {
	entry = strings.Trim(entry, " \t\"")
	if withPort, err := netip.ParseAddrPort(entry); err == nil {
		return withPort.Addr().Unmap().WithZone("")
	}
	if len(entry) > 2 && entry[0] == '[' && entry[len(entry)-1] == ']' {
		entry = entry[1 : len(entry)-1]
	}
	addr, _ := netip.ParseAddr(entry)
	return addr.Unmap().WithZone("")
}

// clientScheme returns the scheme that the client used according to X-Forwarded-Proto. In a list,
// the first entry is the client's.
func clientScheme(r *http.Request) string {
	first, _, _ := strings.Cut(r.Header.Get(forwardedProto), ",")
	return httpScheme(first)
}

// httpScheme returns the scheme in lower case, with ws and wss as http and https.
func httpScheme(text string) string {
	switch scheme := strings.ToLower(strings.TrimSpace(text)); scheme {
	case "ws":
		return "http"
	case "wss":
		return "https"
	default:
		return scheme
	}
}

// requestedPort returns the port that the client requested, as a header value.
func requestedPort(r *http.Request, c *clientConn) []string {
	if _, port, err := net.SplitHostPort(r.Host); err == nil && port != "" {
		return []string{port}
	}
	return defaultPorts[clientScheme(r) == "https"]
}

var defaultPorts = map[bool][]string{false: {"80"}, true: {"443"}}

// copyForwardedHeaders restores the headers from setForwardedHeaders that httputil.ReverseProxy
// removes.
func copyForwardedHeaders(r *httputil.ProxyRequest) {
	for _, name := range [...]string{forwardedFor, forwardedHost, forwardedProto, "Forwarded"} {
		if v := r.In.Header[name]; v != nil {
			r.Out.Header[name] = v
		}
	}
}

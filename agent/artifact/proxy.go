// This file sends downloads through an HTTP proxy without bypassing the address filter.
//
// A proxy that is given a host name resolves it itself, possibly to a blocked address. By default
// the node therefore resolves and checks the name, and asks the proxy for a tunnel to that address.
// Only Config.ProxyResolvesNames leaves names to the proxy.

package artifact

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"golang.org/x/net/http/httpproxy"

	"github.com/cluster/cluster/internal/text/lazy"
)

// resolveNamesHint is the remedy if only the proxy can resolve names, or if it accepts only names.
const resolveNamesHint = "to give the proxy host names instead of IP addresses, set client.artifact.proxy_resolves_names on the node"

// proxyError is a complete message about a proxy.
type proxyError struct{ error }

// ProxyFunc returns a function for Config.Proxy. Its arguments have the meaning of the environment
// variables HTTP_PROXY, HTTPS_PROXY and NO_PROXY. A request that needs an invalid proxy fails.
func ProxyFunc(httpProxy, httpsProxy, noProxy string) func(*url.URL) (*url.URL, error) {
	needsProxy := (&httpproxy.Config{HTTPProxy: "proxy", HTTPSProxy: "proxy", NoProxy: noProxy}).ProxyFunc() // it would ignore invalid URLs
	return func(u *url.URL) (*url.URL, error) {
		text := map[string]string{"http": httpProxy, "https": httpsProxy}[u.Scheme]
		if needed, err := needsProxy(u); needed == nil || text == "" {
			return nil, err
		}
		if !strings.Contains(text, "://") {
			text = "http://" + text
		}
		proxy, err := url.Parse(text)
		if err != nil || proxy.Hostname() == "" || proxy.Scheme != "http" && proxy.Scheme != "https" { // the text may have a password
			return nil, fmt.Errorf("the node's %s_PROXY is not an HTTP proxy: expected a URL such as http://proxy.example:3128", strings.ToUpper(u.Scheme))
		}
		return proxy, nil
	}
}

// proxyRouter is the transport of one artifact. It chooses the route of each request, including
// redirects.
type proxyRouter struct {
	fetcher *Fetcher
	direct  *http.Transport // checks each address as it connects
	forward *http.Transport // passes plain HTTP requests to the proxy
	tunnel  *http.Transport // connects through the proxy with CONNECT
}

// proxyKey is the context key of the proxy's URL, for the dialer of proxyRouter.tunnel.
type proxyKey struct{}

func (f *Fetcher) newProxyRouter(s source) *proxyRouter {
	direct := &http.Transport{
		DialContext:        f.dialer().DialContext,
		DisableCompression: true, // checksums apply to the file as stored on the server
		TLSClientConfig:    &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: s.insecure},
	}
	if s.project != nil {
		direct.TLSClientConfig.RootCAs = s.project.rootCAs
	}
	tunnel := direct.Clone()
	tunnel.DialContext = f.dialTunnel
	forward := &http.Transport{DisableCompression: true, Proxy: func(r *http.Request) (*url.URL, error) { return r.Context().Value(proxyKey{}).(*url.URL), nil }}
	return &proxyRouter{fetcher: f, direct: direct, forward: forward, tunnel: tunnel}
}

// CloseIdleConnections is called by http.Client.
func (p *proxyRouter) CloseIdleConnections() {
	for _, transport := range []*http.Transport{p.direct, p.forward, p.tunnel} {
		transport.CloseIdleConnections()
	}
}

// RoundTrip implements http.RoundTripper.
func (p *proxyRouter) RoundTrip(r *http.Request) (*http.Response, error) {
	config := p.fetcher.config
	proxy, err := config.Proxy(r.URL)
	if err != nil {
		return nil, proxyError{err}
	}
	if proxy == nil {
		return p.direct.RoundTrip(r)
	}
	r = r.WithContext(context.WithValue(r.Context(), proxyKey{}, proxy))
	_, notAddress := netip.ParseAddr(r.URL.Hostname())
	customHost := r.Host != "" && r.Host != r.URL.Host // the proxy would take it for the destination
	if r.URL.Scheme != "http" || customHost || notAddress != nil && !config.ProxyResolvesNames {
		return p.tunnel.RoundTrip(r)
	}
	if _, err := p.fetcher.proxyTargets(r.Context(), hostPort(r.URL)); err != nil {
		return nil, err
	}
	resp, err := p.forward.RoundTrip(r)
	if err != nil {
		return nil, proxyError{fmt.Errorf("request through proxy %s: %w", proxy.Host, err)}
	}
	if resp.StatusCode == http.StatusProxyAuthRequired {
		resp.Body.Close()
		return nil, proxyRefusal(proxy, r.URL.Host, resp, "")
	}
	return resp, nil
}

// proxyTargets checks a destination, given as host:port, and returns the destinations that the
// proxy may be asked for, in order of preference.
func (f *Fetcher) proxyTargets(ctx context.Context, destination string) (targets []string, err error) {
	host, port, err := net.SplitHostPort(destination)
	if err != nil {
		return nil, err
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{destination}, f.checkAddress(destination)
	}
	if isAddressAlias(host) {
		return nil, blockedError{errors.New("it is a name for a loopback address, or an IP address in an unusual notation")}
	}
	addresses, err := f.lookupHost(ctx, host)
	if err != nil && !f.config.ProxyResolvesNames {
		return nil, proxyError{fmt.Errorf("this node cannot resolve %s, so it cannot check its address: check the URL; %s", host, resolveNamesHint)}
	}
	for _, a := range addresses {
		target := net.JoinHostPort(a.Unmap().String(), port)
		if err := f.checkAddress(target); err != nil {
			return nil, err
		}
		targets = append(targets, target)
	}
	if f.config.ProxyResolvesNames {
		return []string{destination}, nil
	}
	return targets, nil
}

// numericLabel matches the end of an IPv4 address in any notation, such as 0x7f.1.
var numericLabel = lazy.Regexp(`(^|\.)([0-9]+|0x[0-9a-f]*)$`)

// isAddressAlias reports whether a proxy would turn the host name into an address without DNS.
func isAddressAlias(host string) bool {
	host = strings.TrimRight(strings.ToLower(host), ".")
	return strings.HasSuffix("."+host, ".localhost") || numericLabel().MatchString(host)
}

// dialTunnel connects to a destination through the proxy in ctx.
func (f *Fetcher) dialTunnel(ctx context.Context, _, destination string) (conn net.Conn, err error) {
	ctx, cancel := context.WithTimeout(ctx, f.config.Stall) // a dial can outlive its request
	defer cancel()
	targets, err := f.proxyTargets(ctx, destination)
	if err != nil {
		return nil, err
	}
	err = fmt.Errorf("%s has no address", destination)
	for _, target := range targets {
		hint := ""
		if target != destination {
			hint = "; " + resolveNamesHint
		}
		if conn, err = connectThrough(ctx, ctx.Value(proxyKey{}).(*url.URL), target, hint); err == nil {
			break
		}
	}
	return conn, err
}

// connectThrough opens a tunnel. hint is added to the error if the proxy refuses.
func connectThrough(ctx context.Context, proxy *url.URL, target, hint string) (net.Conn, error) {
	dial := new(net.Dialer).DialContext // unfiltered: the operator chose the proxy
	if proxy.Scheme == "https" {
		dial = new(tls.Dialer).DialContext
	}
	conn, err := dial(ctx, "tcp", hostPort(proxy))
	if err != nil {
		return nil, proxyError{fmt.Errorf("connect to proxy %s: %w", proxy.Host, err)}
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: target}, Host: target, Header: http.Header{"User-Agent": {"cluster"}}}
	if user := proxy.User; user != nil {
		password, _ := user.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	var resp *http.Response
	if err = request.Write(conn); err == nil {
		resp, err = http.ReadResponse(bufio.NewReader(conn), request) // nothing follows it: in HTTP and TLS the client sends first
	}
	if err != nil {
		err = proxyError{fmt.Errorf("request through proxy %s: %w", proxy.Host, err)}
	} else if resp.StatusCode/100 != 2 {
		err = proxyRefusal(proxy, target, resp, hint)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func proxyRefusal(proxy *url.URL, target string, resp *http.Response, hint string) error {
	if resp.StatusCode == http.StatusProxyAuthRequired {
		hint = ": put a valid user and password into the proxy's URL on the node"
	}
	return proxyError{fmt.Errorf("proxy %s refused to connect to %s (%.100s)%s", proxy.Host, target, resp.Status, hint)}
}

// This file sends HTTP requests to a registry or mirror, over TLS unless it is insecure.

package image

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// registryTimeout is how long a registry may send nothing before the request is retried.
const registryTimeout = 20 * time.Second

// endpoint is a repository at a registry or mirror. It is safe for concurrent use.
type endpoint struct {
	registries Registries
	host       string       // as in image names
	plainHTTP  bool         // a mirror whose address starts with http://
	upstream   string       // the registry that a mirror serves; "" for the registry itself
	apiPath    string       // usually "/v2"
	repository string       // "" for a login
	auth       *Credentials // nil for anonymous access
	push       bool         // the endpoint is used for pushing

	hasClientCert atomic.Bool // a connection was set up with a client certificate

	connectMu sync.Mutex
	scheme    string // "" until connect succeeds

	mu             sync.Mutex
	address        netip.Addr                 // the registry's IP address; invalid behind a proxy
	transports     map[string]*http.Transport // by host; redirects lead to other hosts
	authorizations map[string]string          // Authorization headers by host
}

func (e *endpoint) isMirror() bool { return e.upstream != "" }

// dockerHubHost serves Docker Hub's API, and is in Docker's allow list for firewalls. TLS settings
// for dockerHubAlias apply to it too.
const dockerHubHost, dockerHubAlias = "registry-1.docker.io", "index.docker.io"

// apiHost returns the host that serves the API, which for Docker Hub differs from its name.
func (e *endpoint) apiHost() string {
	if e.host == "docker.io" {
		return dockerHubHost
	}
	return e.host
}

// isRegistry reports whether a URL is at the endpoint's host and port.
func (e *endpoint) isRegistry(u *url.URL) bool {
	return hostPort(u) == hostPort(&url.URL{Scheme: u.Scheme, Host: e.apiHost()})
}

// isSameHost reports whether a URL is at the endpoint's host, on any port.
func (e *endpoint) isSameHost(u *url.URL) bool {
	return strings.EqualFold(u.Hostname(), (&url.URL{Host: e.apiHost()}).Hostname())
}

// isInsecure reports whether a URL may use plain HTTP or an unverified certificate. The permission
// of a registry extends to the other ports of its host, such as its token server or object store.
func (e *endpoint) isInsecure(u *url.URL) bool {
	return e.registries.isInsecure(u.Host) || e.registries.isInsecure(hostPort(u)) ||
		u.Host == dockerHubHost && e.registries.isInsecure(dockerHubAlias) ||
		e.isSameHost(u) && (e.registries.isInsecure(e.host) || e.plainHTTP && u.Scheme == "http")
}

// connect finds out which scheme and authentication the endpoint uses, unless that is known.
func (e *endpoint) connect(ctx context.Context) error {
	e.connectMu.Lock()
	defer e.connectMu.Unlock()
	if e.scheme != "" {
		return nil
	}
	scheme, resp, err := e.detectScheme(ctx)
	if err != nil {
		return err
	}
	defer discardBody(resp)
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusUnauthorized {
		return newStatusError(resp)
	}
	c, _ := pickChallenge(resp)
	if c.scheme == "" || !e.isRegistry(resp.Request.URL) {
		c = challenge{scheme: "basic"} // a registry can ask for credentials only for some repositories
	}
	if err := e.authorize(ctx, &url.URL{Scheme: scheme, Host: e.apiHost()}, c); err != nil {
		return err
	}
	e.scheme = scheme
	return nil
}

// detectScheme pings the endpoint over HTTPS, and if that fails and it is insecure, over plain HTTP.
func (e *endpoint) detectScheme(ctx context.Context) (scheme string, _ *http.Response, _ error) {
	if e.plainHTTP {
		resp, err := e.ping(ctx, "http")
		return "http", resp, err
	}
	resp, httpsErr := e.ping(ctx, "https")
	_, notTLS := errors.AsType[tls.RecordHeaderError](httpsErr)
	notTLS = notTLS || errors.Is(httpsErr, http.ErrSchemeMismatch)
	if httpsErr == nil || !notTLS && !e.registries.isInsecure(e.host) {
		return "https", resp, httpsErr
	}
	resp, err := e.ping(ctx, "http")
	switch {
	case notTLS:
	case err != nil:
		return "", nil, httpsErr
	case resp.StatusCode == http.StatusBadRequest: // how TLS servers respond to plain HTTP
		resp.Body.Close()
		return "", nil, httpsErr
	}
	return "http", resp, err
}

// ping requests the root of the API without credentials, and records the registry's IP address.
func (e *endpoint) ping(ctx context.Context, scheme string) (*http.Response, error) {
	u := &url.URL{Scheme: scheme, Host: e.apiHost(), Path: e.apiPath + "/"}
	var first sync.Once // later connections follow redirects
	if !usesProxy(u) {
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
			first.Do(func() {
				remote, _ := netip.ParseAddrPort(info.Conn.RemoteAddr().String())
				e.mu.Lock()
				defer e.mu.Unlock()
				e.address = remote.Addr().Unmap()
			})
		}})
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	return doRequest(roundTripFunc(e.send), req)
}

func usesProxy(u *url.URL) bool {
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: u})
	return proxy != nil
}

// request requests a path in the repository, which can have a query. The endpoint must be connected. An
// error response is returned as a *statusError.
func (e *endpoint) request(ctx context.Context, method, part string, header http.Header) (*http.Response, error) {
	part, query, _ := strings.Cut(part, "?")
	u := url.URL{Scheme: e.scheme, Host: e.apiHost(), Path: e.apiPath + "/" + e.repository + "/" + part, RawQuery: query}
	if e.isMirror() { // tells a mirror of several registries which one is meant
		values := u.Query()
		values.Set("ns", e.upstream)
		u.RawQuery = values.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), nil)
	if err != nil {
		return nil, err
	}
	for name, values := range header {
		if len(values) > 0 {
			req.Header.Set(name, strings.Join(values, ","))
		}
	}
	resp, err := doRequest(roundTripFunc(e.sendAuthorized), req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusPartialContent {
		defer resp.Body.Close()
		return nil, newStatusError(resp)
	}
	return resp, nil
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// doRequest sends a request and follows redirects. Errors omit the URL's query, which can hold a
// signature.
func doRequest(transport http.RoundTripper, req *http.Request) (*http.Response, error) {
	req.Header.Set("User-Agent", "cluster")
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		failed.URL, _, _ = strings.Cut(failed.URL, "?")
	}
	return resp, err
}

// sendAuthorized sends a request with the authorization for its host. After a challenge, it
// authenticates and sends the request again: tokens expire, and a redirect can lead to another
// registry.
func (e *endpoint) sendAuthorized(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	if e.scheme == "https" && e.isRegistry(req.URL) { // a registry behind a TLS proxy can redirect to http://
		req.URL.Scheme, req.URL.Host = "https", e.apiHost()
	}
	for retried := false; ; retried = true {
		e.mu.Lock()
		authorization := e.authorizations[hostPort(req.URL)]
		e.mu.Unlock()
		if authorization != "" {
			req.Header.Set("Authorization", authorization)
		}
		resp, err := e.send(req)
		if err != nil || retried {
			return resp, err
		}
		c, ok := pickChallenge(resp)
		if !ok {
			return resp, nil
		}
		discardBody(resp)
		if err := e.authorize(req.Context(), req.URL, c); err != nil {
			return nil, err
		}
		if req = req.Clone(req.Context()); req.GetBody != nil {
			if req.Body, err = req.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// send sends one request, on a connection that later requests to its host can reuse.
func (e *endpoint) send(req *http.Request) (*http.Response, error) {
	if req.URL.Scheme != "https" && !e.isInsecure(req.URL) {
		return nil, plainHTTPError(req.URL.Host)
	}
	transport, err := e.transportFor(req.URL)
	if err != nil {
		return nil, err
	}
	resp, err := transport.RoundTrip(req)
	return resp, explainTLS(req.URL, err)
}

func (e *endpoint) transportFor(u *url.URL) (*http.Transport, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	key := u.Scheme + "://" + u.Host
	if e.transports[key] == nil {
		registryAddress := e.address
		dialer, err := guardedDialer(u, func(address netip.Addr) error {
			if e.isSameHost(u) || address.IsLoopback() && slices.Contains(e.registries.Insecure, u.Host) {
				return nil
			}
			return checkRedirect(u, address, registryAddress)
		})
		if err != nil {
			return nil, err
		}
		transport, err := e.newTransport(u, dialer)
		if err != nil {
			return nil, err
		}
		if e.transports == nil {
			e.transports = map[string]*http.Transport{}
		}
		e.transports[key] = transport
	}
	return e.transports[key], nil
}

// checkRedirect returns an error if a registry redirects to a service of the node itself, or to a
// link-local address. Object stores on private addresses are common, and allowed.
func checkRedirect(to *url.URL, address, registryAddress netip.Addr) error {
	switch {
	case isLinkLocal(address):
		return &settingError{fmt.Errorf("the registry redirects to %s, a link-local or cloud metadata address, which is never allowed", to.Host)}
	case (address.IsLoopback() || address.IsUnspecified()) && !registryAddress.IsLoopback():
		return &settingError{fmt.Errorf("the registry redirects to %s, which is this node: if that is intended, add it to insecure_registries in the node's docker plugin config", to.Host)}
	}
	return nil
}

// guardedDialer returns a dialer for a URL's host that connects only to addresses that check accepts,
// so that DNS cannot bypass it. Behind a proxy, only IP addresses in the URL can be checked.
func guardedDialer(u *url.URL, check func(netip.Addr) error) (*net.Dialer, error) {
	if address, err := netip.ParseAddr(u.Hostname()); err == nil {
		return &net.Dialer{}, check(address.Unmap().WithZone(""))
	}
	if usesProxy(u) {
		return &net.Dialer{}, nil
	}
	return &net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
		remote, err := netip.ParseAddrPort(address)
		if err != nil {
			return err
		}
		return check(remote.Addr().Unmap().WithZone(""))
	}}, nil
}

// newTransport returns a transport for a URL's host. The endpoint's CAs also apply to its token
// server and object store, as in Docker. Its client certificate is shown only to its own host.
func (e *endpoint) newTransport(u *url.URL, dialer *net.Dialer) (*http.Transport, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	dialer.Timeout = 10 * time.Second
	transport.DialContext, transport.ResponseHeaderTimeout = dialer.DialContext, registryTimeout
	if e.push {
		transport.ResponseHeaderTimeout = pushResponseTimeout
	}
	if u.Scheme != "https" {
		return transport, nil
	}
	config := &tls.Config{InsecureSkipVerify: e.isInsecure(u)}
	if config.InsecureSkipVerify { // the server may be waiting for a plain HTTP request
		transport.TLSHandshakeTimeout = 4 * time.Second
	}
	err := e.registries.addCertificates(config, e.host, e.isSameHost(u))
	if err == nil && hostPort(u) != e.host {
		err = e.registries.addCertificates(config, hostPort(u), true)
	}
	if err == nil && u.Host == dockerHubHost {
		err = e.registries.addCertificates(config, dockerHubAlias, true)
	}
	if len(config.Certificates) > 0 {
		e.hasClientCert.Store(true)
	}
	transport.TLSClientConfig = config
	return transport, err
}

func (e *endpoint) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, transport := range e.transports {
		transport.CloseIdleConnections()
	}
}

// discardBody reads a short response body, so that the connection can be reused, and closes it.
func discardBody(resp *http.Response) {
	io.CopyN(io.Discard, resp.Body, maxErrorBody)
	resp.Body.Close()
}

var errPlainHTTP = errors.New("would be accessed over plain HTTP")

func plainHTTPError(host string) error {
	return &settingError{fmt.Errorf("%s %w: give it a TLS certificate, or add it to insecure_registries in the node's docker plugin config", host, errPlainHTTP)}
}

// explainTLS adds the remedy to a certificate error, and returns other errors unchanged.
func explainTLS(u *url.URL, err error) error {
	host := hostPort(u)
	if remote, ok := errors.AsType[*net.OpError](err); ok && remote.Op == "remote error" { // a TLS alert
		return &settingError{fmt.Errorf("%w: if %s requires a client certificate, save it as client.cert and client.key in /etc/docker/certs.d/%[2]s on the node", err, host)}
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); !ok {
		return err
	}
	return &settingError{fmt.Errorf("%w: if %s has a private CA, save its certificate as /etc/docker/certs.d/%[2]s/ca.crt on the node, or set registry_ca_files in the docker plugin config", err, host)}
}

// This file implements the forwardAuth middleware, which lets an authentication service allow or
// deny each request.

package ingress

import (
	"context"
	"crypto/tls"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/internal/passthrough"
	"github.com/cluster/cluster/cluster/route"
)

const (
	forwardAuthTimeout  = 30 * time.Second // for a request to the authentication service
	maxForwardAuthBody  = 1 << 20          // bytes of its response
	forwardedBodyMemory = 1 << 20          // bytes of a forwarded request body that stay in memory
)

// forwardAuthHandler passes the requests that the authentication service allows to next.
type forwardAuthHandler struct {
	route.ForwardAuth
	address      *url.URL
	headerRegexp *regexp.Regexp // nil without AuthResponseHeadersRegex
	client       *http.Client
	next         http.Handler
}

func (p *process) forwardAuth(m route.ForwardAuth, next http.Handler) (http.Handler, error) {
	if m.AuthRequest != nil {
		return p.authRequest(m, next)
	}
	address, err := url.Parse(m.Address)
	if err != nil {
		return nil, err
	}
	a := &forwardAuthHandler{ForwardAuth: m, address: address, client: newAuthClient(m, p.resolveAndDial), next: next}
	if m.AuthResponseHeadersRegex != "" {
		if a.headerRegexp, err = regexp.Compile(m.AuthResponseHeadersRegex); err != nil {
			return nil, err
		}
	}
	return a, nil
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// newAuthClient returns a client that uses dial, unless the authentication service is an alias.
func newAuthClient(m route.ForwardAuth, dial dialFunc) *http.Client {
	if m.Network != nil {
		dial = dialAny(m.Network.Backends)
	}
	return &http.Client{Timeout: forwardAuthTimeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute, DisableCompression: true,
			TLSClientConfig: &tls.Config{InsecureSkipVerify: m.InsecureSkipVerify}}}
}

// dialAny tries the backends in random order.
func dialAny(backends []netip.AddrPort) dialFunc {
	return func(ctx context.Context, network, _ string) (conn net.Conn, err error) {
		err = errNoBackend
		for _, i := range rand.Perm(len(backends)) {
			if conn, err = tcpDialer.DialContext(ctx, network, backends[i].String()); err == nil {
				break
			}
		}
		return conn, err
	}
}

func writeAuthUnavailable(w http.ResponseWriter, r *http.Request) {
	stateOf(r).failed = true
	writeError(w, http.StatusServiceUnavailable, "the authentication service is not responding")
}

// ServeHTTP queries the authentication service, and sends its response to the client unless the
// status is 2xx.
func (a *forwardAuthHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	authReq := a.newAuthRequest(r)
	if a.ForwardBody && r.ContentLength != 0 {
		body := &bodySpool{memLimit: forwardedBodyMemory, maxSize: a.MaxBodySize}
		defer body.Close()
		if !body.readRequest(w, r) {
			return
		}
		body.setAsBody(r)
		body.setAsBody(authReq)
	}
	resp, err := a.client.Do(authReq)
	if err != nil {
		writeAuthUnavailable(w, r)
		return
	}
	defer resp.Body.Close()
	for _, name := range hopHeaders {
		resp.Header.Del(name)
	}
	if a.HeaderField != "" {
		stateOf(r).user = resp.Header.Get(a.HeaderField)
	}
	if resp.StatusCode == http.StatusUnauthorized && a.AuthSigninURL != "" {
		writeRedirect(w, a.AuthSigninURL, http.StatusFound)
		return
	}
	if resp.StatusCode < 200 || resp.StatusCode > 299 {
		if to, err := resp.Location(); err == nil && !a.PreserveLocationHeader {
			resp.Header.Set("Location", to.String())
		}
		maps.Copy(w.Header(), resp.Header)
		w.WriteHeader(resp.StatusCode)
		io.Copy(w, io.LimitReader(resp.Body, maxForwardAuthBody))
		return
	}
	io.Copy(io.Discard, io.LimitReader(resp.Body, maxForwardAuthBody)) // drain, so that the connection is reused
	a.copyAuthHeaders(r.Header, resp.Header)
	if cookies := slices.DeleteFunc(resp.Header.Values("Set-Cookie"), func(line string) bool { return !a.isAuthCookie(line) }); len(cookies) > 0 {
		stateOf(r).onResponseHeader(func(h http.Header) {
			h["Set-Cookie"] = append(slices.DeleteFunc(h["Set-Cookie"], a.isAuthCookie), cookies...)
		})
	}
	a.next.ServeHTTP(w, r)
}

// newAuthRequest describes r to the authentication service.
func (a *forwardAuthHandler) newAuthRequest(r *http.Request) *http.Request {
	authReq := (&http.Request{Method: http.MethodGet, URL: a.address, Header: http.Header{}}).WithContext(r.Context())
	if a.PreserveRequestMethod {
		authReq.Method = r.Method
	}
	if len(a.AuthRequestHeaders) == 0 {
		authReq.Header = r.Header.Clone()
	}
	for _, name := range a.AuthRequestHeaders {
		if v := r.Header.Values(name); v != nil {
			authReq.Header[http.CanonicalHeaderKey(name)] = v
		}
	}
	for _, name := range append(hopHeaders, "Content-Length") {
		authReq.Header.Del(name)
	}
	for name, value := range map[string]string{"X-Forwarded-Method": r.Method, "X-Forwarded-Uri": passthrough.RequestTarget(r.URL), forwardedHost: r.Host, forwardedProto: r.Header.Get(forwardedProto),
		forwardedFor: r.Header.Get(forwardedFor), forwardedPort: r.Header.Get(forwardedPort)} {
		if !a.TrustForwardHeader || r.Header.Get(name) == "" {
			authReq.Header.Set(name, value)
		} else {
			authReq.Header[name] = r.Header.Values(name)
		}
	}
	return authReq
}

// copyAuthHeaders replaces the selected request headers with those of the authentication response.
// The client's own values are removed even if the response has none.
func (a *forwardAuthHandler) copyAuthHeaders(request, response http.Header) {
	if a.headerRegexp != nil {
		for name := range request {
			if a.headerRegexp.MatchString(name) && !slices.Contains(forwardingHeaders, name) { // those are not the client's
				delete(request, name)
			}
		}
		for name, values := range response {
			if a.headerRegexp.MatchString(name) {
				request[name] = slices.Clone(values)
			}
		}
	}
	replaceHeaders(request, response, a.AuthResponseHeaders)
}

// replaceHeaders copies the named headers of the response. It removes the client's, also if the response
// has none.
func replaceHeaders(request, response http.Header, names []string) {
	for _, name := range names {
		name = http.CanonicalHeaderKey(name)
		delete(request, name)
		if values := response[name]; len(values) > 0 {
			request[name] = slices.Clone(values)
		}
	}
}

// isAuthCookie reports whether a Set-Cookie header sets one of AddAuthCookiesToResponse.
func (a *forwardAuthHandler) isAuthCookie(line string) bool {
	name, _, _ := strings.Cut(line, "=")
	return slices.Contains(a.AddAuthCookiesToResponse, strings.TrimSpace(name))
}

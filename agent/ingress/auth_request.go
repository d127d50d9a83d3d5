// This file implements the authrequest middleware: external authentication with the protocol of
// ingress-nginx, which is based on nginx's auth_request.

package ingress

import (
	"cmp"
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/cluster/cluster/agent/internal/passthrough"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/text/nginxvar"
)

// Every authentication request has this header, with the value that ingress-nginx sends.
const sentFromHeader, sentFromValue = "X-Sent-From", "nginx-ingress-controller"

// authRequestHeaders replace the client's in an authentication request. An empty value removes a header.
var authRequestHeaders = map[string]string{
	"X-Original-Url": "$scheme://$http_host$request_uri", "X-Original-Uri": "$request_uri", "X-Original-Method": "$request_method",
	"X-Scheme": "$scheme", "X-Auth-Request-Redirect": "$request_uri", realIP: "$remote_addr", forwardedFor: "$remote_addr",
	forwardedProto: "", "Content-Length": "",
}

// authRequestHandler passes the requests that the authentication service allows to next.
type authRequestHandler struct {
	route.ForwardAuth
	address nginxvar.URL
	headers map[string]string // authRequestHeaders, and the route's
	client  *http.Client
	next    http.Handler
}

func (p *process) authRequest(m route.ForwardAuth, next http.Handler) (http.Handler, error) {
	address, err := nginxvar.ParseURL(m.Address)
	if err != nil {
		return nil, err
	}
	dial := p.resolveAndDial
	if address.Host == "" {
		dial = p.dialSelf
	}
	a := &authRequestHandler{ForwardAuth: m, address: address, headers: maps.Clone(authRequestHeaders), client: newAuthClient(m, dial), next: next}
	maps.Copy(a.headers, m.AuthRequest.Headers)
	return a, nil
}

// dialSelf connects to this ingress, at the address that the client of the request in ctx has reached. A
// client chooses $host, so looking that up in DNS would let it choose its authentication service.
func (p *process) dialSelf(ctx context.Context, network, address string) (net.Conn, error) {
	port := p.httpPort.Load()
	if strings.HasSuffix(address, ":443") {
		port = p.httpsPort.Load()
	}
	local := ctx.Value(requestStateKey{}).(*requestState).conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr()
	return tcpDialer.DialContext(ctx, network, netip.AddrPortFrom(local.Unmap(), uint16(port)).String())
}

// ServeHTTP queries the authentication service. The client never gets the body of its response.
func (a *authRequestHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get(sentFromHeader) == sentFromValue { // it could repeat endlessly
		writeError(w, http.StatusInternalServerError, "the route of the authentication service must not need authentication")
		return
	}
	variables := nginxvar.Request{Scheme: clientScheme(r), Method: r.Method, ClientIP: stateOf(r).client.String(),
		Host: bracketedHost(r), HostHeader: r.Host, URI: passthrough.RequestTarget(r.URL), Header: r.Header.Get}
	authReq, err := a.newRequest(r, variables)
	if err != nil {
		writeError(w, http.StatusBadRequest, "the request does not fit into the URL of the authentication service")
		return
	}
	resp, err := a.client.Do(authReq)
	if err != nil {
		writeAuthUnavailable(w, r)
		return
	}
	io.Copy(io.Discard, io.LimitReader(resp.Body, maxForwardAuthBody)) // drain, so that the connection is reused
	resp.Body.Close()
	if cookies := resp.Header["Set-Cookie"]; len(cookies) > 0 {
		w = &cookieAdder{w, cookies, a.AuthRequest.AlwaysSetCookie}
	}
	switch status := resp.StatusCode; {
	case status >= 200 && status <= 299:
		for name := range r.Header { // as in nginx: many backends would take Remote_User for Remote-User
			if strings.Contains(name, "_") {
				delete(r.Header, name)
			}
		}
		replaceHeaders(r.Header, resp.Header, a.AuthResponseHeaders)
		a.next.ServeHTTP(w, r)
	case status == http.StatusUnauthorized && a.AuthSigninURL != "":
		writeRedirect(w, variables.Expand(a.AuthSigninURL), http.StatusFound)
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		replaceHeaders(w.Header(), resp.Header, []string{"WWW-Authenticate"})
		writeError(w, status, http.StatusText(status))
	default:
		stateOf(r).failed = true
		writeError(w, http.StatusInternalServerError, "the authentication service responded with an unexpected status")
	}
}

// newRequest describes r to the authentication service.
func (a *authRequestHandler) newRequest(r *http.Request, variables nginxvar.Request) (*http.Request, error) {
	target := passthrough.PercentEncode(variables.Expand(a.address.Target), func(c byte) bool { return c == ' ' || c == '#' })
	u, err := url.ParseRequestURI("/" + strings.TrimPrefix(target, "/"))
	if err != nil {
		return nil, err
	}
	u.Scheme, u.Host = cmp.Or(a.address.Scheme, variables.Scheme), cmp.Or(a.address.Host, variables.Host)
	authReq := &http.Request{Method: cmp.Or(a.AuthRequest.Method, http.MethodGet), URL: u, Host: strings.TrimSuffix(u.Host, ":"+u.Port()), Header: r.Header.Clone()}
	for _, name := range hopHeaders {
		authReq.Header.Del(name)
	}
	for name, value := range a.headers {
		switch value = variables.Expand(value); {
		case name == "Host":
			authReq.Host = value
		case value == "":
			delete(authReq.Header, name)
		default:
			authReq.Header[name] = []string{value}
		}
	}
	authReq.Header.Set(sentFromHeader, sentFromValue)
	return authReq.WithContext(r.Context()), nil
}

// cookieAdder adds the cookies of an authentication service to the response. Like nginx, it leaves them
// out of an error response, unless always is set.
type cookieAdder struct {
	http.ResponseWriter
	cookies []string
	always  bool
}

// WriteHeader sends the headers.
func (c *cookieAdder) WriteHeader(status int) {
	if status >= 200 && (status < 400 || c.always) {
		c.Header()["Set-Cookie"] = append(c.Header()["Set-Cookie"], c.cookies...)
	}
	c.ResponseWriter.WriteHeader(status)
}

// Unwrap gives http.ResponseController access to the underlying writer.
func (c *cookieAdder) Unwrap() http.ResponseWriter { return c.ResponseWriter }

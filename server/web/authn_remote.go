// This file implements the token authentication of remote callers.

package web

import (
	"io"
	"net/http"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// isPublicRoute reports whether remote callers may use the route without a token: the health check,
// login, the public keys for workload identity tokens, and webhooks, which are signed. All other routes
// need a token, even if they reveal only an address.
func isPublicRoute(r api.Route) bool {
	return r == api.AgentHealth || r == api.TokenKeys || r == api.TokenIssuer || r == api.ACLOneTimeTrade || r == api.ACLMethodsList || ignoresToken(r)
}

// ignoresToken reports whether the route has credentials of its own. Users log in because their token may
// have expired, and a webhook's Authorization header can be meant for a proxy.
func ignoresToken(r api.Route) bool { return r.SignsIn() || r == api.ProjectWebhook }

// greeting is the response to the root path.
const greeting = "This is a cluster API. Requests require an ACL token.\n" +
	"An administrator can create one: `cluster access add NAME` prints a login token for `cluster login`.\n"

// RemoteAuth wraps next for remote users, who authenticate by token only. Their client certificates
// are ignored.
func RemoteAuth(next http.Handler) http.Handler {
	routes := sync.OnceValue(func() *routeTable { return new(newRouteTable(nil)) })
	webhooks := new(webhookLimiter)
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		if hr.URL.Path == "/" {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			io.WriteString(w, greeting)
			return
		}
		found, _ := routes().find(hr.Method, hr.URL) // an unknown route is not public
		if tokenFromHeader(hr.Header) == "" && !isPublicRoute(found.route) {
			WriteError(w, cluster.Errorf(cluster.CodeForbidden, "Permission denied: no token was sent, and remote requests require one: run `cluster login` with the login token that `cluster access add` prints on a server"))
			return
		}
		hostIdentity := RemoteIdentity(hr.RemoteAddr)
		hr = hr.Clone(WithHostIdentity(hr.Context(), func() HostIdentity { return hostIdentity }))
		if hr.TLS != nil {
			state := *hr.TLS
			state.PeerCertificates, state.VerifiedChains = nil, nil
			hr.TLS = &state
		}
		if found.route == api.ProjectWebhook {
			webhooks.serve(w, hr, next)
			return
		}
		next.ServeHTTP(w, hr)
	})
}

// WriteError writes an error response in the API's format.
func WriteError(w http.ResponseWriter, err error) {
	code := cluster.CodeOf(err)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set(cluster.HeaderError, string(code))
	cluster.SetErrorHeaders(w.Header(), err)
	w.WriteHeader(statusOf(err))
	io.WriteString(w, err.Error())
}

package web

import (
	"io"
	"net/http"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// isPublicRoute reports whether the route needs no token from another machine: it says no more than how the agent is, is how one signs in, or has
// the public keys by which others verify tokens of tasks.
// The others need one even where they tell no more than an address.
func isPublicRoute(r api.Route) bool {
	return r == api.AgentHealth || r == api.TokenKeys || r == api.TokenIssuer || r == api.ACLOneTimeTrade || r == api.ACLMethodsList || r.SignsIn()
}

// greeting answers who opens the address of the API to see what is there.
const greeting = "This is a cluster API. Requests require an ACL token.\n" +
	"An administrator can create one: `cluster access add NAME` prints a login token for `cluster login`.\n"

// Outside has next answer people of other machines, who say who they are by a token alone: no certificate that they show counts.
func Outside(next http.Handler) http.Handler {
	open := slices.DeleteFunc(api.Routes(), func(r api.Route) bool { return !isPublicRoute(r) })
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		if hr.URL.Path == "/" {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			io.WriteString(w, greeting)
			return
		}
		if tokenFromHeader(hr.Header) == "" && !slices.ContainsFunc(open, func(r api.Route) bool { return r.Path == hr.URL.Path && r.Accepts(hr.Method) }) {
			Refuse(w, cluster.Errorf(cluster.CodeForbidden, "Permission denied: no token was sent, and remote requests require one: run `cluster login` with the login token that `cluster access add` prints on a server"))
			return
		}
		hostIdentity := RemoteVisitor(hr.RemoteAddr)
		hr = hr.Clone(AsVisitor(hr.Context(), func() Visitor { return hostIdentity }))
		if hr.TLS != nil {
			state := *hr.TLS
			state.PeerCertificates, state.VerifiedChains = nil, nil
			hr.TLS = &state
		}
		next.ServeHTTP(w, hr)
	})
}

// Refuse answers with the error as the API does.
func Refuse(w http.ResponseWriter, err error) {
	code := cluster.CodeOf(err)
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set(cluster.HeaderError, string(code))
	w.WriteHeader(code.Status())
	io.WriteString(w, err.Error())
}

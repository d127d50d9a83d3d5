// This file implements authorization on client agents, which delegate it to a server.

package web

import (
	"encoding/json"
	"net/http"
	"net/url"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// DelegatedAuth authorizes the requests that a client agent serves itself with local. The host's
// operators are allowed without a token. For other callers and for tokens, it asks a server through
// forward. While no server responds, only the host's operators are allowed.
func DelegatedAuth(local http.Handler, forward ForwardFunc) http.Handler {
	routes := newRouteTable(nil)
	return http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
		found, err := routes.find(hr.Method, hr.URL)
		c := callerOf(hr)
		if err != nil || found.route.Later != "" || found.route.Needs == api.NeedsNothing || !c.Node.IsZero() || c.Visitor.Standing == Operator && c.Token == "" {
			local.ServeHTTP(w, hr)
			return
		}
		err = authorizeOnServer(forward, hr, found.route.Needs)
		if err != nil && (cluster.CodeOf(err) != cluster.CodeUnavailable || c.Visitor.Standing != Operator) {
			WriteError(w, err)
			return
		}
		operator := HostIdentity{Standing: Operator, Name: c.Visitor.Name}
		local.ServeHTTP(w, hr.WithContext(WithHostIdentity(hr.Context(), func() HostIdentity { return operator })))
	})
}

// authorizeOnServer returns nil if a server confirms that the caller has the capability. It fails
// with CodeUnavailable if no server responds.
func authorizeOnServer(forward ForwardFunc, hr *http.Request, needs api.Capability) error {
	query := hr.Clone(hr.Context())
	query.Method, query.URL = http.MethodGet, &url.URL{Path: api.AccessMay.URL(string(needs))}
	query.Body, query.ContentLength = nil, 0
	query.Header.Del("Accept-Encoding")
	got := newRecorder()
	if err := forward(got, query); err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "check permission with a server: %w", err)
	}
	var result api.AuthzResult
	switch code := cluster.Code(got.header.Get(cluster.HeaderError)); {
	case got.status == http.StatusNotImplemented && hostIdentityOf(hr).Standing != Remote: // a server of the first release, which has no authentication
		return nil
	case got.status != http.StatusOK && code == cluster.CodeForbidden:
		return cluster.Errorf(code, "%s", got.body.String())
	case got.status != http.StatusOK || json.Unmarshal(got.body.Bytes(), &result) != nil:
		return cluster.Errorf(cluster.CodeUnavailable, "check permission with a server: it returned status %d: %.200s", got.status, got.body.String())
	case result.Refusal != "":
		return cluster.Errorf(cluster.CodeForbidden, "%s", result.Refusal)
	}
	return nil
}

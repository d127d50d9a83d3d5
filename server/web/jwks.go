// This file implements the JWKS and OIDC discovery routes for workload identity tokens.

package web

import (
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
)

// oidcDiscovery serves the OIDC discovery document, if the servers are configured with an issuer
// URL.
func (h *apiHandler) oidcDiscovery(*request) (any, error) {
	if h.Issuer == "" {
		return nil, cluster.Errorf(cluster.CodeNotFound, "OIDC discovery is not enabled: set oidc_issuer in the server block of each server, or point the consumer directly at the keys, %s", api.TokenKeys.Path)
	}
	return api.Issuer{Issuer: h.Issuer, Keys: h.Issuer + api.TokenKeys.Path, Responses: []string{"code"}, Subjects: []string{"public"}, Algorithms: []string{"RS256"}}, nil
}

// jwksCacheControl is how long others may cache the public keys.
const jwksCacheControl = "max-age=300"

// serveJWKS serves the public keys that verify workload identity tokens. The set is empty only
// during bootstrap.
func (h *apiHandler) serveJWKS(r *request, w http.ResponseWriter) error {
	keys, err := server.PublicKeys(h.Core.Snapshot())
	if err != nil {
		return err
	}
	if keys != nil {
		w.Header().Set("Cache-Control", jwksCacheControl)
	}
	return w.(*responseWriter).writeJSON(r, api.PublicKeys{Keys: orEmpty(keys)})
}

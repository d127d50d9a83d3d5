package web

import (
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
)

// oidcDiscovery answers who asks where the keys are, as consumers of OIDC tokens do, if the servers' settings say which address others know the cluster by.
func (h *apiHandler) oidcDiscovery(*request) (any, error) {
	if h.Issuer == "" {
		return nil, cluster.Errorf(cluster.CodeNotFound, "OIDC discovery is not enabled: set oidc_issuer in the server block of each server, or point the consumer directly at the keys, %s", api.TokenKeys.Path)
	}
	return api.Issuer{Issuer: h.Issuer, Keys: h.Issuer + api.TokenKeys.Path, Responses: []string{"code"}, Subjects: []string{"public"}, Algorithms: []string{"RS256"}}, nil
}

// jwksCacheControl is how long others may remember the published keys.
const jwksCacheControl = "max-age=300"

// serveJWKS answers with the keys by which tokens of tasks are verified. There are none only while a cluster begins.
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

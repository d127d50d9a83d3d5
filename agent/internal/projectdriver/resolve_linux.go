// This file serves the leader's polls of repositories.

package projectdriver

import (
	"encoding/json"
	"io"
	"net/http"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// RegisterResolve adds api.NodeGitResolve to mux. It needs neither the driver nor git. The caller is
// responsible for authorization.
func RegisterResolve(mux *http.ServeMux, fetcher *artifact.Fetcher) {
	mux.HandleFunc(api.NodeGitResolve.Method+" "+api.NodeGitResolve.Path, func(w http.ResponseWriter, r *http.Request) {
		var remote api.GitRemote
		if json.NewDecoder(io.LimitReader(r.Body, api.MaxBody)).Decode(&remote) != nil { // the error may quote a secret
			web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read request: it is malformed or too large"))
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(fetcher.ResolveRef(r.Context(), remote)) // fails only if the caller has disconnected
	})
}

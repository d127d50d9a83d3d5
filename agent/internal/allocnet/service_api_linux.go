// This file serves the API route that shows a service's virtual IP and backends.

package allocnet

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Register adds the route [api.ServiceWithinRead], which shows how allocations in bridge mode on
// this node reach a service. m may be nil.
func Register(mux *http.ServeMux, self cluster.ID, m *Manager) {
	mux.HandleFunc("GET /v1/client/service/{service}", func(w http.ResponseWriter, request *http.Request) {
		namespace := cmp.Or(request.URL.Query().Get("namespace"), cluster.DefaultNamespace)
		found, ok := m.lookupService(namespace, request.PathValue("service"))
		if !ok {
			web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "find service on node %s: no service with that name is known to its allocations", self))
			return
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(found) // fails only if the caller has disconnected
	})
}

// lookupService returns a service as it is programmed in the kernel, and false if it is not.
func (m *Manager) lookupService(namespace, service string) (api.ServiceWithin, bool) {
	if m == nil || !m.Any() {
		return api.ServiceWithin{}, false
	}
	all := m.virtual.Load()
	if all == nil {
		return api.ServiceWithin{}, false
	}
	name := strings.ToLower(namespace + "/" + service)
	i := slices.IndexFunc(*all, func(v network.ServiceVIP) bool { return v.Name == name })
	if i < 0 {
		return api.ServiceWithin{}, false
	}
	v := (*all)[i]
	return api.ServiceWithin{Address: v.Address, Ports: v.Ports, Instances: v.Endpoints}, true
}

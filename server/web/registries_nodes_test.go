package web

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestRegistryLoginUsesTheNamespacesNodesAndNamesItsRegistry(t *testing.T) {
	w, ctx := newTestAPI(t), t.Context()
	w.client = w.asRoot()
	w.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != api.ImageResolve.Path {
			json.NewEncoder(w).Encode(api.RegistryCheck{})
		} else if registry := r.Header.Get(api.HeaderLoginRegistry); registry != "" {
			WriteError(w, cluster.ErrorLoginRejected.Errorf(cluster.CodeNotFound, "rejected by %s", registry))
		} else {
			json.NewEncoder(w).Encode(api.ResolvedImage{})
		}
	})
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeJobFeatures] = "3"
	node.Drivers["docker"] = cluster.DriverState{Detected: true, Healthy: true}
	if err := w.Register(ctx, node); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		pools    cluster.NamespaceNodePools
		verified bool
	}{
		{cluster.NamespaceNodePools{Default: "edge", Allowed: []string{"gpu"}}, false},
		{cluster.NamespaceNodePools{Default: "edge", Denied: []string{"default"}}, false},
		{cluster.NamespaceNodePools{Default: "edge", Allowed: []string{"def*"}}, true},
		{cluster.NamespaceNodePools{Default: cluster.AllNodePool, Allowed: []string{"gpu"}}, true},
	} {
		if err := w.client.WriteNamespace(ctx, cluster.Namespace{Name: "default", NodePoolConfiguration: &c.pools}); err != nil {
			t.Fatal(err)
		}
		_, err := w.client.LogInToRegistry(ctx, "docker.io", api.RegistryCredentials{Username: "ci", Password: "pw"})
		if (err == nil) != c.verified || err != nil && !strings.Contains(err.Error(), "no node that runs containers") {
			t.Errorf("pools %+v: %v", c.pools, err)
		}
	}
	for image, sent := range map[string]bool{"acme/app:1": true, "docker://acme/app:1": true, "Acme/app:1": false} {
		_, err := w.client.ResolveImage(ctx, nodeID, "default", image)
		if (err != nil) != sent || sent && (cluster.CodeOf(err) != cluster.CodeNotFound || cluster.ReasonOf(err) != cluster.ErrorLoginRejected || !strings.Contains(err.Error(), "by docker.io")) {
			t.Errorf("%s: %v; want the login to be sent: %t", image, err, sent)
		}
	}
}

// This file implements the namespace routes and the prefix search.

package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

func (h *apiHandler) namespaceEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.NamespacesList:  {read: listNamespaces, run: aboutCluster},
		api.NamespaceRead:   {read: readNamespace, run: aboutNamespace},
		api.NamespaceCreate: {write: h.writeNamespace, audit: "write namespace"},
		api.NamespaceWrite:  {write: h.writeNamespace, audit: "write namespace"},
		api.NamespaceDelete: {write: h.deleteNamespace, audit: "delete namespace"},
		api.NamespaceUse:    {read: readNamespaceUsage, run: aboutNamespace},
	}
}

func namespaceView(n *cluster.Namespace) api.WholeNamespace {
	return api.WholeNamespace{Namespace: n, Quota: n.Quota, Capabilities: n.Capabilities, NodePoolConfiguration: n.NodePoolConfiguration}
}

func listNamespaces(r *request, sn *state.Snapshot) (readResult, error) {
	views := lister[cluster.Namespace, api.WholeNamespace]{
		cursor: func(n *cluster.Namespace) cursor { return cursor{id: n.Name} },
		view:   namespaceView,
		sorted: true,
	}
	requested := filterSeq(sn.Namespaces(), func(n *cluster.Namespace) bool { return r.matchesPrefix(n.Name) && r.authorizer.Sees(n.Name) })
	return readResult{[]state.Key{state.TableKey(state.Namespaces)}, func(api.Meta) (any, error) { return views.list(r, requested) }}, nil
}

func readNamespace(r *request, sn *state.Snapshot) (readResult, error) {
	if n := sn.Namespace(r.arg); n != nil {
		return staticResult(namespaceView(n), state.NamespaceKey(r.arg)), nil
	}
	return notFoundResult("Namespace", state.NamespaceKey(r.arg)), nil
}

// namespaceRequest is a namespace as Nomad clients send it, including settings that are not
// enforced here.
type namespaceRequest struct {
	cluster.Namespace
	VaultConfiguration, ConsulConfiguration  any
	RequiredExtraClaims, OptionalExtraClaims any
}

// unenforcedSetting is a setting that callers would rely on but that is not implemented.
type unenforcedSetting struct {
	name   string
	value  any
	advice string
}

// rejectUnenforced returns an error for the first setting that has a value.
func rejectUnenforced(of string, rules []unenforcedSetting) error {
	for _, rule := range rules {
		if path, found := firstNonZero(rule.name, rule.value); found {
			return cluster.Errorf(cluster.CodeRejected, "write %s: %.200s would not be enforced: remove it; %s", of, path, rule.advice)
		}
	}
	return nil
}

// firstNonZero returns the path of the first non-zero value within a JSON value. The string
// "default" counts as zero.
func firstNonZero(path string, value any) (string, bool) {
	switch value := value.(type) {
	case nil:
		return "", false
	case string:
		return path, value != "" && value != "default"
	case bool:
		return path, value
	case float64:
		return path, value != 0
	case []any:
		return path, len(value) > 0
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(value)) {
			if at, found := firstNonZero(path+"."+key, value[key]); found {
				return at, true
			}
		}
	}
	return "", false
}

func (h *apiHandler) writeNamespace(r *request) (writeResult, error) {
	var req namespaceRequest
	if err := r.decode("namespace", &req); err != nil {
		return writeResult{}, err
	}
	n := req.Namespace
	if r.arg != "" && n.Name == "" {
		n.Name = r.arg
	}
	if r.arg != "" && n.Name != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write namespace %.128q: the path has %.128q; use the same name", n.Name, r.arg)
	}
	if !cluster.IsName(n.Name, "-") {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write namespace: invalid name %.128q. It must be 1 to 128 letters, digits and dashes", n.Name)
	}
	r.auditObject("", n.Name)
	if err := rejectUnenforced(fmt.Sprintf("namespace %q", n.Name), []unenforcedSetting{
		{"VaultConfiguration", req.VaultConfiguration, "Vault is not supported"},
		{"ConsulConfiguration", req.ConsulConfiguration, "service discovery is built in"},
		{"RequiredExtraClaims", req.RequiredExtraClaims, "extra token claims are not supported"},
		{"OptionalExtraClaims", req.OptionalExtraClaims, "extra token claims are not supported"},
	}); err != nil {
		return writeResult{}, err
	}
	n.Normalize()
	if err := n.Validate(); err != nil {
		return writeResult{}, err
	}
	if quota, err := h.Core.Snapshot().Quota(n.Quota); n.Quota != "" && (quota == nil || err != nil) {
		return writeResult{}, cmp.Or(err, cluster.Errorf(cluster.CodeRejected, "write namespace %q: quota %.128q does not exist: create it first; `cluster quota list` shows the quotas", n.Name, n.Quota))
	}
	result, err := h.Core.Apply(r.Context(), &state.UpsertNamespace{At: time.Now().UnixNano(), RequestID: r.requestID(), Namespace: &n})
	if err != nil {
		return writeResult{}, err
	}
	sn, pools := h.Core.Snapshot(), []string{}
	for _, p := range nodePools(sn) {
		pools = append(pools, p.Name)
	}
	return resultWithWarnings(append(n.Warnings(pools), namespaceViolations(r, sn, n.Name)...), result), nil
}

func (h *apiHandler) deleteNamespace(r *request) (writeResult, error) {
	h.variables.mu.Lock() // blocks variable writes meanwhile
	defer h.variables.mu.Unlock()
	count, first := 0, ""
	for v := range vars.Records(h.Core.Snapshot(), r.arg, "") {
		if count++; first == "" && v != nil {
			first = v.Path
		}
	}
	if count > 0 {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: it has variables, %q and %d more: purge them first; `cluster var list -namespace %s` shows them",
			r.arg, first, count-1, r.arg)
	}
	if all := projects.All(h.Core.Snapshot(), r.arg); len(all) > 0 {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: it has projects: remove them first, starting with `%s`", r.arg, all[0].Command("remove"))
	}
	if all := registries.List(h.Core.Snapshot(), r.arg); len(all) > 0 {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete namespace %q: it has registry logins: remove them first, starting with `cluster registry logout -namespace %s %s`",
			r.arg, r.arg, all[0].Registry)
	}
	result, err := h.Core.Apply(r.Context(), &state.DeleteNamespace{At: time.Now().UnixNano(), RequestID: r.requestID(), Name: r.arg})
	if err == nil {
		err = h.deleteNamespaceRules(r.Context(), r.arg)
	}
	if err == nil {
		err = h.deleteNamespaceImages(r.Context(), r.arg)
	}
	return writeResult{index: result.Index}, err
}

var searchContexts = []string{"jobs", "allocs", "evals", "deployment", "nodes", "node_pools", "namespaces", "quotas", "vars", "host_volumes"}

// maxMatches limits the search results per context.
const maxMatches = 20

// search serves the prefix search.
func (h *apiHandler) search(r *request) (any, error) {
	var req api.SearchRequest
	if err := r.decode("search", &req); err != nil {
		return nil, err
	}
	contexts := searchContexts
	if req.Context != "" && req.Context != "all" {
		contexts = []string{req.Context}
	}
	sn := h.Core.Snapshot()
	response := api.SearchResponse{Matches: map[string][]string{}, Truncations: map[string]bool{},
		Meta: api.Meta{Index: max(sn.Index(), 1), KnownLeader: !h.Core.Leadership().ID.IsZero()}}
	for _, context := range contexts {
		found := r.searchIn(sn, context, req.Prefix)
		response.Truncations[context] = len(found) > maxMatches
		response.Matches[context] = found[:min(len(found), maxMatches)]
	}
	return response, nil
}

// searchIn returns a context's matches for the prefix, up to maxMatches+1 so that truncation can be
// detected.
func (r *request) searchIn(sn *state.Snapshot, context, prefix string) []string {
	found := []string{}
	add := func(may bool, id string) bool {
		if may {
			found = append(found, id)
		}
		return len(found) <= maxMatches
	}
	ofJob := func(c api.Capability, to acl.Resource) bool {
		return r.inNamespace(to.Namespace) && r.authorizer.May(c, to)
	}
	switch context {
	case "jobs":
		sn.Jobs(r.namespace, prefix)(func(j *cluster.Job) bool {
			return add(ofJob(api.ListJobs, acl.Resource{Namespace: j.Namespace, Job: j.ID}), j.ID)
		})
	case "allocs":
		slices.Values(sn.AllocsByPrefix(prefix))(func(a *cluster.Allocation) bool { return add(ofJob(api.ReadJob, allocResource(a)), a.ID.String()) })
	case "evals":
		slices.Values(sn.EvalsByPrefix(prefix))(func(e *cluster.Evaluation) bool {
			return add(ofJob(api.ReadJob, acl.Resource{Namespace: e.Namespace, Job: e.JobID}), e.ID.String())
		})
	case "deployment":
		slices.Values(sn.DeploymentsByPrefix(prefix))(func(d *cluster.Deployment) bool {
			return add(ofJob(api.ReadJob, acl.Resource{Namespace: d.Namespace, Job: d.JobID}), d.ID.String())
		})
	case "nodes":
		slices.Values(sn.NodesByPrefix(prefix))(func(n *cluster.Node) bool {
			return add(r.authorizer.May(api.ReadNode, acl.Resource{Node: n.ID}), n.ID.String())
		})
	case "node_pools":
		slices.Values(nodePools(sn))(func(p *cluster.NodePool) bool {
			return add(strings.HasPrefix(p.Name, prefix) && r.authorizer.May(api.ReadNodePool, acl.Resource{Pool: p.Name}), p.Name)
		})
	case "quotas":
		quotas, _ := sn.Quotas() // a newer server may use another format
		slices.Values(quotas)(func(q *cluster.QuotaSpec) bool {
			return add(strings.HasPrefix(q.Name, prefix) && r.authorizer.May(api.ReadQuota, acl.Resource{}), q.Name)
		})
	case "vars":
		vars.Records(sn, r.namespace, prefix)(func(v *vars.Record, err error) bool {
			return err != nil || add(r.authorizer.Variable(acl.ListVariable, v.Namespace, v.Path), v.Path)
		})
	case "host_volumes":
		sn.Volumes(r.namespace)(func(v *cluster.Volume) bool {
			return add(strings.HasPrefix(v.ID.String(), prefix) && ofJob(api.ReadVolume, acl.Resource{Namespace: v.Namespace}), v.ID.String())
		})
	case "namespaces":
		sn.Namespaces()(func(n *cluster.Namespace) bool {
			return add(strings.HasPrefix(n.Name, prefix) && r.authorizer.Sees(n.Name), n.Name)
		})
	}
	return found
}

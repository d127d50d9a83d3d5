// This file implements the node pool routes.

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
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) nodePoolEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.NodePoolsList:  {read: listNodePools},
		api.NodePoolRead:   {read: readNodePool},
		api.NodePoolCreate: {write: h.writeNodePool, audit: "write node pool"},
		api.NodePoolWrite:  {write: h.writeNodePool, audit: "write node pool"},
		api.NodePoolDelete: {write: h.deleteNodePool, audit: "delete node pool"},
		api.NodePoolJobs:   {read: listNodePoolJobs},
		api.NodePoolNodes:  {read: listNodePoolNodes},
	}
}

// builtinPools maps the node pools that always exist to their descriptions.
var builtinPools = map[string]string{cluster.AllNodePool: "Node pool with all nodes in the cluster.", cluster.DefaultNodePool: "Default node pool."}

// nodePools returns all node pools sorted by name: the built-in ones, those that nodes name, and
// those that users created.
func nodePools(sn *state.Snapshot) []*cluster.NodePool {
	all := map[string]*cluster.NodePool{}
	for name, description := range builtinPools {
		all[name] = &cluster.NodePool{Name: name, Description: description, CreateIndex: 1, ModifyIndex: 1}
	}
	for n := range sn.Nodes() {
		if p := all[n.NodePool]; n.NodePool != "" && (p == nil || p.CreateIndex > n.CreateIndex) {
			all[n.NodePool] = &cluster.NodePool{Name: n.NodePool, CreateIndex: n.CreateIndex, ModifyIndex: n.CreateIndex}
		}
	}
	written, _ := sn.NodePools() // a newer server may use another format
	for _, p := range written {
		all[p.Name] = p
	}
	return slices.SortedFunc(maps.Values(all), func(a, b *cluster.NodePool) int { return strings.Compare(a.Name, b.Name) })
}

func nodePool(sn *state.Snapshot, name string) *cluster.NodePool {
	all := nodePools(sn)
	if i := slices.IndexFunc(all, func(p *cluster.NodePool) bool { return p.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// nodePoolKeys are the watch keys of node pool reads.
var nodePoolKeys = []state.Key{state.TableKey(state.Meta), state.TableKey(state.Nodes)}

func nodePoolView(p *cluster.NodePool) api.NodePoolView { return api.NodePoolView{NodePool: p} }

func listNodePools(r *request, sn *state.Snapshot) (readResult, error) {
	views := lister[cluster.NodePool, api.NodePoolView]{cursor: func(p *cluster.NodePool) cursor { return cursor{id: p.Name} }, view: nodePoolView, sorted: true}
	return readResult{nodePoolKeys, func(api.Meta) (any, error) {
		return views.list(r, filterSeq(slices.Values(nodePools(sn)), func(p *cluster.NodePool) bool {
			return r.matchesPrefix(p.Name) && r.authorizer.May(api.ReadNodePool, acl.Resource{Pool: p.Name})
		}))
	}}, nil
}

func readNodePool(r *request, sn *state.Snapshot) (readResult, error) {
	if p := nodePool(sn, r.arg); p != nil {
		return staticResult(nodePoolView(p), nodePoolKeys...), nil
	}
	return notFoundResult("node pool", nodePoolKeys...), nil
}

func listNodePoolJobs(r *request, sn *state.Snapshot) (readResult, error) {
	if nodePool(sn, r.arg) == nil {
		return notFoundResult("node pool", nodePoolKeys...), nil
	}
	return listJobsMatching(r, sn, func(j *cluster.Job) bool { return j.NodePool == r.arg })
}

func listNodePoolNodes(r *request, sn *state.Snapshot) (readResult, error) {
	if nodePool(sn, r.arg) == nil {
		return notFoundResult("node pool", nodePoolKeys...), nil
	}
	return listNodesMatching(r, sn, func(n *cluster.Node) bool { return r.arg == cluster.AllNodePool || n.NodePool == r.arg })
}

// nodePoolRequest is a node pool as Nomad clients send it.
type nodePoolRequest struct {
	cluster.NodePool
	NodeIdentityTTL any
}

// isDefaultIdentityTTL reports whether a NodeIdentityTTL is Nomad's default, which every pool that
// was exported from Nomad has. Clients send it as text or in nanoseconds.
func isDefaultIdentityTTL(value any) bool {
	const nomadDefault = 24 * time.Hour
	text, _ := value.(string)
	ttl, _ := time.ParseDuration(text)
	return ttl == nomadDefault || value == float64(nomadDefault)
}

func (h *apiHandler) writeNodePool(r *request) (writeResult, error) {
	var req nodePoolRequest
	if err := r.decode("node pool", &req); err != nil {
		return writeResult{}, err
	}
	p := req.NodePool
	p.Name = cmp.Or(p.Name, r.arg)
	if r.arg != "" && p.Name != r.arg {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write node pool %.128q: the path has %.128q; use the same name", p.Name, r.arg)
	}
	if !cluster.IsName(p.Name, "-_") {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write node pool %.128q: the name must be 1 to 128 letters, digits, dashes and underscores", p.Name)
	}
	if err := h.requireCapability(r, api.WriteNodePool, acl.Resource{Pool: p.Name}); err != nil {
		return writeResult{}, err
	}
	r.auditObject("", p.Name)
	if builtinPools[p.Name] != "" {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "write node pool %q: built-in node pools cannot be modified", p.Name)
	}
	if own := p.SchedulerConfiguration; own.Empty() {
		p.SchedulerConfiguration = nil
	} else if err := cluster.CheckAlgorithm(own.SchedulerAlgorithm); err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "write node pool %q: %w", p.Name, err)
	} else if err := h.checkOversubscription(own.MemoryOversubscriptionEnabled != nil && *own.MemoryOversubscriptionEnabled); err != nil {
		return writeResult{}, err
	}
	if isDefaultIdentityTTL(req.NodeIdentityTTL) {
		req.NodeIdentityTTL = nil
		r.warnings = append(r.warnings, "ignored NodeIdentityTTL: nodes authenticate with certificates, which they renew automatically")
	}
	if err := rejectUnenforced(fmt.Sprintf("node pool %q", p.Name), []unenforcedSetting{
		{"NodeIdentityTTL", req.NodeIdentityTTL, "nodes authenticate with certificates"},
	}); err != nil {
		return writeResult{}, err
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		p.CreateIndex, p.ModifyIndex = 0, 0
		if old := nodePool(sn, p.Name); old != nil {
			p.CreateIndex = old.CreateIndex
		}
		swap, err := sn.PutNodePool(&p)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		return writeResult{index: result.Index}, err
	})
}

func (h *apiHandler) deleteNodePool(r *request) (writeResult, error) {
	return h.writeOnce(r, func(sn *state.Snapshot) (writeResult, error) {
		switch {
		case builtinPools[r.arg] != "":
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete node pool %q: built-in node pools cannot be deleted", r.arg)
		case nodePool(sn, r.arg) == nil:
			return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "node pool not found")
		}
		for n := range sn.Nodes() {
			if n.NodePool == r.arg {
				return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete node pool %q: node %s is in it: change node_pool in the node's configuration first, or remove the node if it is gone", r.arg, n.Name)
			}
		}
		for j := range sn.Jobs(cluster.AllNamespaces, "") {
			if j.NodePool == r.arg && j.Status != cluster.JobStatusDead {
				return writeResult{}, cluster.Errorf(cluster.CodeRejected, "delete node pool %q: it has jobs: stop them first; `cluster node pool jobs %[1]s` lists them", r.arg)
			}
		}
		result, err := h.applySwap(r, sn.DropNodePool(r.arg))
		return writeResult{index: result.Index}, err
	})
}

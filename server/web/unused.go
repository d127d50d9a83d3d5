// This file implements the routes of `cluster prune`.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/unused"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) unusedEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.UnusedList:     {read: h.listUnused},
		api.VolumeSizeRead: {node: h.nodeOfMeasuredVolume},
	}
}

func (h *apiHandler) listUnused(r *request, sn *state.Snapshot) (readResult, error) {
	if r.namespace != cluster.AllNamespaces && !r.canList(acl.Resource{Namespace: r.namespace}) {
		return readResult{}, cluster.Errorf(cluster.CodeForbidden, "Permission denied: the list of unused objects needs the capability %q for all jobs of namespace %q: %s",
			api.ReadJob, r.namespace, grantAdvice(api.ReadJob))
	}
	keys := []state.Key{state.ImagesKey(), state.MetasKey(metakey.VariablePrefix), state.MetasKey(metakey.ProjectPrefix),
		state.TableKey(state.Jobs), state.TableKey(state.Allocs), state.TableKey(state.Volumes), state.TableKey(state.Nodes)}
	return readResult{keys, func(api.Meta) (any, error) {
		visible := []api.Unused{}
		for namespace := range sn.Namespaces() {
			if !r.canList(acl.Resource{Namespace: namespace.Name}) { // the list tells about all of its jobs
				continue
			}
			all, err := unused.List(sn, h.variables.keys.Open, namespace.Name, func(item api.Unused) bool { return mayPrune(r.authorizer, item) })
			if err != nil {
				return nil, err
			}
			for _, item := range all {
				if item.ID.IsZero() || r.authorizer.May(api.ReadVolume, acl.Resource{Namespace: item.Namespace}) {
					visible = append(visible, item)
				}
			}
		}
		return visible, nil
	}}, nil
}

// mayPrune is stricter than the deletion of a single volume, whose capability covers the whole namespace:
// the token of one project must not delete the data of others in bulk.
func mayPrune(a *acl.Authorizer, item api.Unused) bool {
	switch item.Kind {
	case api.UnusedImage:
		return a.May(api.ImageDelete.Needs, imageResource(item.Namespace, item.Name))
	case api.UnusedProject:
		return a.Variable(api.DestroyVariable, item.Namespace, project.RecordPath(item.Name))
	}
	return a.May(api.DeleteVolume, acl.Resource{Namespace: item.Namespace}) && (item.Kind == api.UnusedAnonymousVolume || a.Volume(item.Name, true))
}

// nodeOfMeasuredVolume finds the volume only in the request's namespace, for which the caller's rights
// were checked.
func (h *apiHandler) nodeOfMeasuredVolume(r *request) (cluster.ID, error) {
	id, err := r.pathID("volume")
	if err != nil {
		return cluster.ID{}, err
	}
	node, err := h.nodeOfQuery(r)
	if err != nil {
		return cluster.ID{}, err
	}
	if namespace, path := volumestatus.Directory(h.Core.Snapshot().Node(node), id); path == "" || namespace != r.namespace {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "measure volume: node %s has no directory with that ID in namespace %q", h.nodeName(node), r.namespace)
	}
	return node, nil
}

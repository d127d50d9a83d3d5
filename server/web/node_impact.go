// This file implements the routes that predict the impact of a node's loss or drain.

package web

import (
	"context"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// impactSource predicts the impact of nodes. A backend may implement it.
type impactSource interface {
	NodeImpacts(ctx context.Context, sn *state.Snapshot, node cluster.ID, drain bool) ([]api.NodeImpact, error)
	DrainMoves(context.Context, *state.Snapshot, *cluster.Node) ([]cluster.Move, error)
}

var _ impactSource = (*server.Server)(nil)

func (h *apiHandler) predictImpact(r *request, sn *state.Snapshot) (readResult, error) {
	source, ok := h.Core.(impactSource)
	if !ok {
		return readResult{}, errNoServer
	}
	var node cluster.ID
	drain, err := r.boolParam("drain")
	if text := r.query.Get("node"); text != "" && err == nil {
		node, err = cluster.ParseID(text)
	}
	if err != nil {
		return readResult{}, err
	}
	if drain && node.IsZero() {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "predict drain: no node is selected: add ?node=ID")
	}
	return readResult{nil, func(api.Meta) (any, error) {
		all, err := source.NodeImpacts(r.Context(), sn, node, drain)
		return visibleImpacts(all, r.authorizer), err
	}}, nil
}

// visibleImpacts returns a copy with only the services and volumes that the caller may read.
func visibleImpacts(all []api.NodeImpact, a *acl.Authorizer) []api.NodeImpact {
	mayRead := func(namespace, job string) bool {
		return a.May(api.ReadJob, acl.Resource{Namespace: namespace, Job: job})
	}
	visible := slices.Clone(all)
	for i := range visible {
		one := &visible[i]
		one.Volumes = lists.Filter(one.Volumes, func(v api.VolumeImpact) bool { return a.May(api.ReadVolume, acl.Resource{Namespace: v.Namespace}) })
		one.Services = make([]api.ServiceImpact, 0, len(one.Services))
		for _, s := range all[i].Services {
			if s.DependsOn != "" && !mayRead(s.DependsOnJob.Namespace, s.DependsOnJob.ID) {
				s.DependsOn, s.DependsOnJob, s.Reason = "", cluster.JobKey{}, "it depends on a service that stays down"
			}
			if mayRead(s.Namespace, s.JobID) {
				one.Services = append(one.Services, s)
			} else if s.Outcome == api.OutcomeStaysDown {
				one.Hidden++
			}
		}
	}
	return visible
}

// previewDrain lists the allocations that a drain would move, and their destinations.
func (h *apiHandler) previewDrain(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	source, ok := h.Core.(impactSource)
	if !ok {
		return readResult{}, errNoServer
	}
	node := sn.Node(id)
	if node == nil {
		return readResult{}, cluster.Errorf(cluster.CodeNotFound, "node not found")
	}
	keys := []state.Key{state.TableKey(state.Jobs), state.TableKey(state.Allocs), state.TableKey(state.Nodes)}
	return readResult{keys, func(api.Meta) (any, error) {
		moves, err := source.DrainMoves(r.Context(), sn, node)
		return slices.DeleteFunc(moves, func(m cluster.Move) bool {
			return !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: m.Namespace, Job: m.JobID})
		}), err
	}}, nil
}

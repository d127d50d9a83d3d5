// This file implements the problem list's route.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// problemSource computes the problem list. A backend may implement it.
type problemSource interface {
	Problems() []api.Problem
}

var _ problemSource = (*server.Server)(nil)

func (h *apiHandler) listProblems(r *request, _ *state.Snapshot) (readResult, error) {
	source, ok := h.Core.(problemSource)
	if !ok {
		return readResult{}, errNoServer
	}
	return readResult{nil, func(api.Meta) (any, error) { return visibleProblems(source.Problems(), r.authorizer), nil }}, nil
}

// mayReadSomeProblems reports whether any problem can be visible without the route's capability.
func mayReadSomeProblems(a *acl.Authorizer) bool {
	return a.May(api.ReadAgent, acl.Resource{}) || a.May(api.ReadNode, acl.Resource{}) ||
		a.Some(api.ReadJob, cluster.AllNamespaces) || a.Some(api.ReadVolume, cluster.AllNamespaces)
}

// visibleProblems returns the problems whose objects the caller may read.
func visibleProblems(all []api.Problem, a *acl.Authorizer) api.ProblemList {
	list, visible := api.ProblemList{Problems: []api.Problem{}}, map[string]bool{}
	seesCluster := a.May(api.ReadAgent, acl.Resource{})
	for _, p := range all {
		switch {
		case p.JobID != "":
			visible[p.ID] = a.May(api.ReadJob, acl.Resource{Namespace: p.Namespace, Job: p.JobID})
		case p.Project != "":
			visible[p.ID] = a.May(api.ReadJob, acl.Resource{Namespace: p.Namespace})
		case !p.VolumeID.IsZero():
			visible[p.ID] = a.May(api.ReadVolume, acl.Resource{Namespace: p.Namespace})
		case !p.NodeID.IsZero(), p.Code == api.ProblemCertificateExpiring, p.Code == api.ProblemCertificateMissing:
			visible[p.ID] = a.May(api.ReadNode, acl.Resource{})
		default:
			visible[p.ID] = seesCluster
		}
		if !visible[p.CausedBy] {
			p.CausedBy = ""
		}
		if visible[p.ID] {
			list.Problems = append(list.Problems, p)
		} else if seesCluster {
			list.Hidden++
		}
	}
	return list
}

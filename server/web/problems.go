// This file implements the routes of the problem list and the incident history.

package web

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/incidents"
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
		visible[p.ID] = mayReadProblem(a, p)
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

func mayReadProblem(a *acl.Authorizer, p api.Problem) bool {
	switch {
	case p.JobID != "":
		return a.May(api.ReadJob, acl.Resource{Namespace: p.Namespace, Job: p.JobID})
	case p.Project != "":
		return a.May(api.ReadJob, acl.Resource{Namespace: p.Namespace})
	case !p.VolumeID.IsZero():
		return a.May(api.ReadVolume, acl.Resource{Namespace: p.Namespace})
	case !p.NodeID.IsZero(), p.Code == api.ProblemCertificateExpiring, p.Code == api.ProblemCertificateMissing:
		return a.May(api.ReadNode, acl.Resource{})
	}
	return a.May(api.ReadAgent, acl.Resource{})
}

func listIncidents(r *request, sn *state.Snapshot) (readResult, error) {
	f := api.IncidentFilter{Namespace: r.query.Get("namespace"), Project: r.query.Get("project"), JobID: r.query.Get("job")}
	if f.Namespace == cluster.AllNamespaces {
		f.Namespace = ""
	}
	var err error
	for name, into := range map[string]*time.Time{"since": &f.Since, "until": &f.Until} {
		if text := r.query.Get(name); text != "" {
			if *into, err = time.Parse(time.RFC3339, text); err != nil {
				return readResult{}, cluster.Errorf(cluster.CodeInvalid, "parameter %s must be a time such as 2026-03-01T12:00:00Z, not %.40q", name, text)
			}
		}
	}
	if text := r.query.Get("node_id"); text != "" {
		if f.NodeID, err = cluster.ParseID(text); err != nil {
			return readResult{}, cluster.Errorf(cluster.CodeInvalid, "parameter node_id must be a full node ID, not %.40q", text)
		}
	}
	return readResult{nil, func(api.Meta) (any, error) {
		list := incidents.List(sn, f, time.Now(), func(i api.Incident) bool {
			return mayReadProblem(r.authorizer, api.Problem{Code: i.Code, Namespace: i.Namespace, Project: i.Project, JobID: i.JobID, VolumeID: i.VolumeID, NodeID: i.NodeID})
		})
		if !r.authorizer.May(api.ReadAgent, acl.Resource{}) {
			list.Hidden = 0
		}
		return list, nil
	}}, nil
}

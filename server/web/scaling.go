// This file implements the scaling policy routes.

package web

import (
	"cmp"
	"crypto/sha256"
	"iter"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) scalingEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ScalingPoliciesList: {read: listScalingPolicies},
		api.ScalingPolicyRead:   {read: readScalingPolicy},
		api.ScalingLooksList:    {read: h.listAutoscalerStatuses},
		api.AutoscalingRead:     {read: readAutoscaling},
		api.AutoscalingWrite:    {write: h.writeAutoscaling, audit: "write autoscaling"},
	}
}

// listScalingPolicies lists scaling policies, optionally of one job and type. The type matches by
// prefix, so "vertical" selects both vertical types.
func listScalingPolicies(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Jobs)}, func(api.Meta) (any, error) {
		list := []api.ScalingPolicyStub{}
		for p := range scalingPolicies(sn, r.namespace) {
			want := cmp.Or(r.query.Get("job"), p.Target["Job"]) == p.Target["Job"] && strings.HasPrefix(p.Type, r.query.Get("type"))
			if want && r.matchesPrefix(p.ID.String()) && r.canList(acl.Resource{Namespace: p.Namespace, Job: p.Target["Job"]}) {
				list = append(list, p.ScalingPolicyStub)
			}
		}
		slices.SortFunc(list, func(a, b api.ScalingPolicyStub) int { return a.ID.Compare(b.ID) })
		return list, nil
	}}, nil
}

// autoscalerReporter returns the autoscaler's latest view of each group. A backend may implement
// it.
type autoscalerReporter interface {
	AutoscalerStatuses() []cluster.AutoscalerStatus
}

// The backend is type-asserted at run time, so check the server's methods here.
var _ autoscalerReporter = (*server.Server)(nil)

func (h *apiHandler) listAutoscalerStatuses(r *request, _ *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Jobs)}, func(api.Meta) (any, error) {
		list := []cluster.AutoscalerStatus{}
		if l, ok := h.Core.(autoscalerReporter); ok {
			for _, status := range l.AutoscalerStatuses() {
				if (r.namespace == cluster.AllNamespaces || r.namespace == status.Namespace) && r.canList(acl.Resource{Namespace: status.Namespace, Job: status.JobID}) {
					list = append(list, status)
				}
			}
		}
		slices.SortFunc(list, func(a, b cluster.AutoscalerStatus) int {
			return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.JobID, b.JobID), strings.Compare(a.TaskGroup, b.TaskGroup))
		})
		return list, nil
	}}, nil
}

func readScalingPolicy(r *request, sn *state.Snapshot) (readResult, error) {
	for p := range scalingPolicies(sn, r.namespace) {
		if p.ID.String() == r.arg && r.canList(acl.Resource{Namespace: p.Namespace, Job: p.Target["Job"]}) {
			return readResult{[]state.Key{state.JobKey(p.Namespace, p.Target["Job"])}, func(api.Meta) (any, error) { return p, nil }}, nil
		}
	}
	return notFoundResult("policy", state.TableKey(state.Jobs)), nil
}

// scalingPolicies yields the scaling policies of a namespace's jobs ("*" for all), except stopped
// jobs.
func scalingPolicies(sn *state.Snapshot, namespace string) iter.Seq[api.ScalingPolicy] {
	return func(yield func(api.ScalingPolicy) bool) {
		for job := range sn.Jobs(namespace, "") {
			if job.Stop {
				continue
			}
			for i := range job.TaskGroups {
				for _, p := range groupPolicies(job, &job.TaskGroups[i]) {
					if !yield(p) {
						return
					}
				}
			}
		}
	}
}

// groupPolicies returns the scaling policies of a group and its tasks.
func groupPolicies(job *cluster.Job, g *cluster.TaskGroup) []api.ScalingPolicy {
	var all []api.ScalingPolicy
	add := func(task, kind string, enabled bool, p api.ScalingPolicy) {
		p.Namespace, p.Type, p.Enabled = job.Namespace, kind, enabled
		p.Target = map[string]string{"Namespace": job.Namespace, "Job": job.ID, "Group": g.Name}
		if task != "" {
			p.Target["Task"] = task
		}
		p.ID = policyID(job.Key(), kind, g.Name, task)
		p.CreateIndex, p.ModifyIndex = job.CreateIndex, job.JobModifyIndex
		all = append(all, p)
	}
	if s := g.Scaling; s != nil {
		add("", s.Type, s.Enabled, api.ScalingPolicy{Policy: s.Policy, Min: s.Min, Max: s.Max})
	}
	for i := range g.Tasks {
		for _, s := range g.Tasks[i].ScalingPolicies {
			add(g.Tasks[i].Name, s.Type, s.Enabled == nil || *s.Enabled, api.ScalingPolicy{Policy: s.Policy, Min: s.Min, Max: s.Max})
		}
	}
	return all
}

// policyID derives an ID from the policy's target, so that it is the same on every server and for
// every job version.
func policyID(job cluster.JobKey, parts ...string) cluster.ID {
	sum := sha256.Sum256([]byte(strings.Join(append([]string{job.Namespace, job.ID}, parts...), "\x00")))
	return cluster.IDFrom([16]byte(sum[:16]), 0)
}

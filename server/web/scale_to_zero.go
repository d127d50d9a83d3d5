// This file implements the routes that scale a group up from zero on an ingress request.

package web

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/joblint"
)

func (h *apiHandler) scaleToZeroEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.IngressCount:     {node: h.nodeOfQuery},
		api.SelfIdleServices: {read: h.readIdleServices},
		api.SelfWake:         {write: h.wakeGroup},
	}
}

// readIdleServices tells an ingress about services that gossip does not carry while their groups
// have no allocations, about the routes that projects declare, and about the users of basic authentication.
func (h *apiHandler) readIdleServices(r *request, sn *state.Snapshot) (readResult, error) {
	if err := requireIngress(r.caller, sn); err != nil {
		return readResult{}, err
	}
	epoch := h.reconcileEpoch(r)
	return readResult{append(routes.WatchKeys(), state.AutoscalingKey()), func(meta api.Meta) (any, error) {
		config, err := sn.Autoscaling()
		if err != nil {
			return nil, err
		}
		declared, err := h.declaredRoutes(sn)
		if err != nil {
			return nil, err
		}
		response := api.SelfIdleServicesResponse{Epoch: epoch, Index: meta.Index, Services: unavailableServices(sn, declared)}
		listed := map[cluster.JobKey]bool{} // a job has either all of its services in the response, or none
		for _, s := range response.Services {
			listed[cluster.JobKey{Namespace: s.Namespace, ID: s.Job}] = true
		}
		omitsUnchanged := r.query.Get("changed") == "true" && r.index <= meta.Index && sn.KeyIndex(state.AutoscalingKey()) <= r.index
		for job := range sn.Jobs(cluster.AllNamespaces, "") {
			switch {
			case job.Stop || job.IsTemplate() || !usesIngress(job):
			case omitsUnchanged && job.ModifyIndex <= r.index && !listed[job.Key()]:
				response.Unchanged = append(response.Unchanged, api.IdleJob{Namespace: job.Namespace, Job: job.ID})
			default:
				response.Services = append(response.Services, idleServices(job, config.Enabled && !config.DryRun)...)
			}
			users, err := routes.UsersOf(sn, h.variables.keys.Open, job)
			if err != nil {
				return nil, err
			}
			response.Users = append(response.Users, users...)
		}
		return response, nil
	}}, nil
}

// unavailableServices returns the declared routes that idleServices does not list. The ingress ignores
// those that an allocation serves.
func unavailableServices(sn *state.Snapshot, declared []routes.Declaration) (all []api.IdleService) {
	for _, d := range declared {
		s := api.IdleService{Namespace: d.Namespace, Job: d.Source, Service: d.Service, Tags: d.Tags, Age: route.NoBackendAge, Unavailable: true}
		if job := sn.Job(d.Namespace, d.Source); job != nil && !d.IsObject {
			if !job.Stop && slices.ContainsFunc(idleServices(job, false), func(idle api.IdleService) bool { return idle.Service == d.Service && len(idle.Tags) > 0 }) {
				continue
			}
			s.Group = job.TaskGroups[0].Name
		}
		all = append(all, s)
	}
	return all
}

func usesIngress(job *cluster.Job) bool {
	for i := range job.TaskGroups {
		if job.TaskGroups[i].UsesIngress() {
			return true
		}
	}
	return false
}

// idleServices returns the job's ingress services, so that an ingress knows them without instances:
// they are scaled to zero or have lost their last allocation. Services whose names or tags depend
// on the node are left out.
func idleServices(job *cluster.Job, wakes bool) (all []api.IdleService) {
	scalesToZero := map[string]bool{}
	for i := range job.TaskGroups {
		if g := &job.TaskGroups[i]; g.UsesIngress() {
			scalesToZero[g.Name] = g.Scaling != nil && g.ScalesToZero()
		}
	}
	for _, s := range joblint.ServiceOffers(job) {
		scalesToZero, usesIngress := scalesToZero[s.Group]
		if !usesIngress || !scalesToZero && job.IsBatch() || slices.ContainsFunc(append(s.Tags, s.From), func(text string) bool { return strings.Contains(text, "${") }) {
			continue
		}
		if !scalesToZero {
			s.Age = route.NoBackendAge
		}
		all = append(all, api.IdleService{Namespace: s.Namespace, Job: s.Job, Group: s.Group, Service: s.From, Tags: s.Tags, Age: s.Age, Wakes: wakes && scalesToZero})
	}
	return all
}

// wakeGroup scales a group from zero to one when an ingress receives a request for it.
func (h *apiHandler) wakeGroup(r *request) (writeResult, error) {
	var req api.SelfWakeRequest
	if err := r.decode("group", &req); err != nil {
		return writeResult{}, err
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		if err := requireIngress(r.caller, sn); err != nil {
			return writeResult{}, err
		}
		config, err := sn.Autoscaling()
		if err != nil {
			return writeResult{}, err
		}
		now, job := time.Now(), sn.Job(req.Namespace, req.Job)
		if job == nil || job.Stop || job.IsTemplate() || job.Group(req.Group) == nil {
			return writeResult{}, jobNotFound()
		}
		group := job.Group(req.Group)
		switch {
		case group.Count > 0: // another ingress was first
			return writeResult{value: noBody{}}, nil
		case !config.Enabled || config.DryRun:
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "wake group %q: autoscaling is disabled: enable it with `cluster operator autoscaling on`", group.Name)
		case !group.ScalesToZero() || !group.ScalingRules().AwakeAt(now):
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "wake group %q: its scaling policy does not currently allow it", group.Name)
		}
		count := int64(1)
		if err := checkScaling(job, group.Name, count); err != nil {
			return writeResult{}, err
		}
		where := r.caller.Node.Short()
		if n := sn.Node(r.caller.Node); n != nil && n.Name != "" {
			where = n.Name
		}
		result, err := h.Core.Apply(r.Context(), &state.ScaleJob{At: now.UnixNano(), RequestID: r.requestID(), Namespace: job.Namespace, ID: job.ID, Group: group.Name,
			JobModifyIndex: job.JobModifyIndex, Eval: newJobEval(job, cluster.TriggerJobScaling, now),
			Event: cluster.ScalingEvent{Count: &count, Message: fmt.Sprintf("a request arrived at the ingress on node %s while no allocation was running", where)}})
		return writeResult{noBody{}, result.Index}, err
	})
}

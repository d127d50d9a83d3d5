package clitest

import (
	"encoding/json"
	"net/url"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// deploymentRoutes returns the handlers that control deployments. Promotion replaces the remaining
// allocations at once, and failing a deployment reverts to the first version.
func (f *Cluster) deploymentRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	steer := func(do func(d *cluster.Deployment, body []byte) (api.DeploymentUpdateResponse, error)) func(string, url.Values, []byte) (any, error) {
		return func(id string, _ url.Values, body []byte) (any, error) {
			d, err := f.deploymentBy(id)
			if err != nil {
				return nil, err
			}
			if !d.Active() {
				return nil, cluster.Errorf(cluster.CodeRejected, "it is %s", d.Status)
			}
			f.Index++
			return do(d, body)
		}
	}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.DeployPromote: steer(func(d *cluster.Deployment, _ []byte) (api.DeploymentUpdateResponse, error) {
			for name := range d.TaskGroups {
				updateGroup(d, name, func(g *cluster.DeploymentGroup) { g.Promoted = true })
			}
			job := f.newest(cluster.JobKey{Namespace: d.Namespace, ID: d.JobID})
			e := f.evaluate(job, cluster.TriggerDeploymentWatcher)
			f.Steps = append(f.Steps, f.rolloutSteps(job, e, d)...)
			return api.DeploymentUpdateResponse{EvalID: e.ID}, nil
		}),
		api.DeployFail: steer(func(d *cluster.Deployment, _ []byte) (api.DeploymentUpdateResponse, error) {
			f.finishDeployment(d, cluster.DeploymentFailed, "Deployment marked as failed"+cluster.RollingBack+"0")
			f.Steps = append(f.Steps, func() {
				key := cluster.JobKey{Namespace: d.Namespace, ID: d.JobID}
				job := *f.Jobs[key][0]
				job.Version, job.JobModifyIndex = uint64(len(f.Jobs[key])), f.Index
				f.Jobs[key] = append(f.Jobs[key], &job)
				e := f.evaluate(&job, cluster.TriggerDeploymentWatcher)
				e.JobModifyIndex = f.Index
				f.Steps = append(f.Steps, f.rolloutSteps(&job, e, nil)...)
			})
			return api.DeploymentUpdateResponse{RevertedJobVersion: new(uint64(0))}, nil
		}),
		api.DeployPause: steer(func(d *cluster.Deployment, body []byte) (api.DeploymentUpdateResponse, error) {
			var req api.DeploymentPauseRequest
			err := json.Unmarshal(body, &req)
			d.Status = cluster.DeploymentRunning
			if req.Pause {
				d.Status = cluster.DeploymentPaused
			}
			return api.DeploymentUpdateResponse{DeploymentModifyIndex: f.Index}, err
		}),
		api.DeployHealth: steer(func(d *cluster.Deployment, body []byte) (api.DeploymentUpdateResponse, error) {
			var req api.DeploymentHealthRequest
			err := json.Unmarshal(body, &req)
			f.markHealthy(d, req.HealthyAllocationIDs)
			f.finishDeployment(d, cluster.DeploymentSuccessful, "Deployment completed successfully")
			return api.DeploymentUpdateResponse{DeploymentModifyIndex: f.Index}, err
		}),
		api.DeployAllocsList: func(id string, _ url.Values, _ []byte) (any, error) {
			return f.stubs(func(a *cluster.Allocation) bool { return a.DeploymentID.String() == id }), nil
		},
		api.DeployUnblock: steer(func(*cluster.Deployment, []byte) (api.DeploymentUpdateResponse, error) {
			return api.DeploymentUpdateResponse{}, cluster.Errorf(cluster.CodeRejected, "there is one region")
		}),
	}
}

func (f *Cluster) markHealthy(d *cluster.Deployment, healthy []cluster.ID) {
	for i, a := range f.Allocs {
		if slices.Contains(healthy, a.ID) {
			next := *a
			next.Health, next.HealthTime = cluster.HealthHealthy, Now.UnixNano()
			f.Allocs[i] = &next
			updateGroup(d, a.TaskGroup, func(g *cluster.DeploymentGroup) { g.HealthyAllocs++ })
		}
	}
}

// canarySteps returns the steps that start healthy canaries alongside the old allocations.
func (f *Cluster) canarySteps(job *cluster.Job, e *cluster.Evaluation) []func() {
	var canary *cluster.Allocation
	change := func(edit func(*cluster.Allocation)) func() {
		return func() {
			next := *canary
			edit(&next)
			for i := range f.Allocs {
				if f.Allocs[i] == canary {
					f.Allocs[i] = &next
				}
			}
			canary = &next
		}
	}
	var d *cluster.Deployment
	return []func(){
		func() {
			e.Status = cluster.EvalComplete
			d = f.deploy(job)
			group := &job.TaskGroups[0]
			updateGroup(d, group.Name, func(g *cluster.DeploymentGroup) { g.DesiredCanaries, g.PlacedAllocs = 1, 1 })
			canary = &cluster.Allocation{ID: f.id(0x80), EvalID: e.ID, Job: job, NodeID: f.Nodes[0].ID, NodeName: f.Nodes[0].Name, TaskGroup: group.Name, Role: cluster.RoleCanary,
				DeploymentID: d.ID, CreateIndex: f.Index, ModifyIndex: f.Index, CreateTime: Now.Add(-30 * time.Second).UnixNano(), ModifyTime: Now.UnixNano()}
			f.Allocs = append(f.Allocs, canary)
		},
		change(f.startAlloc),
		change(func(a *cluster.Allocation) {
			a.Health, a.HealthTime = cluster.HealthHealthy, Now.UnixNano()
			updateGroup(d, a.TaskGroup, func(g *cluster.DeploymentGroup) { g.HealthyAllocs++ })
		}),
	}
}

// rolloutSteps returns the steps that replace all allocations with immediately healthy ones of the
// job's version.
func (f *Cluster) rolloutSteps(job *cluster.Job, e *cluster.Evaluation, d *cluster.Deployment) []func() {
	return []func(){func() {
		e.Status = cluster.EvalComplete
		if d == nil {
			d = f.deploy(job)
		}
		for _, a := range f.placeAllocs(job, e, d) {
			f.startAlloc(a)
			a.Health, a.HealthTime = cluster.HealthHealthy, Now.UnixNano()
			updateGroup(d, a.TaskGroup, func(g *cluster.DeploymentGroup) { g.HealthyAllocs++ })
		}
		f.finishDeployment(d, cluster.DeploymentSuccessful, "Deployment completed successfully")
	}}
}

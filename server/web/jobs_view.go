// This file adds to a job's API form the fields of its scaling policies that servers derive.

package web

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// jobView is a job whose scaling policies have a policyIdentity. In JSON, the outer fields of this
// type and of those below replace the embedded fields with the same name.
type jobView struct {
	*cluster.Job
	TaskGroups []groupView
}

type groupView struct {
	*cluster.TaskGroup
	Tasks   []taskView
	Scaling *groupPolicyView
}

type taskView struct {
	*cluster.Task
	ScalingPolicies []taskPolicyView
}

type groupPolicyView struct {
	*cluster.ScalingPolicy
	policyIdentity
}

type taskPolicyView struct {
	*cluster.TaskScalingPolicy
	policyIdentity
}

// policyIdentity is how the scaling routes identify a policy; see api.ScalingPolicy.
type policyIdentity struct {
	ID          cluster.ID
	Namespace   string
	Target      map[string]string
	CreateIndex uint64
	ModifyIndex uint64
}

func identityOfPolicy(p api.ScalingPolicy) policyIdentity {
	return policyIdentity{p.ID, p.Namespace, p.Target, p.CreateIndex, p.ModifyIndex}
}

// jobViewOf returns the API form of a job, which is the job itself if it has no scaling policy.
func jobViewOf(job *cluster.Job) any {
	if !slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return len(groupPolicies(job, &g)) > 0 }) {
		return job
	}
	view := jobView{Job: job}
	for i := range job.TaskGroups {
		view.TaskGroups = append(view.TaskGroups, groupViewOf(job, &job.TaskGroups[i]))
	}
	return view
}

func groupViewOf(job *cluster.Job, g *cluster.TaskGroup) groupView {
	view, policies := groupView{TaskGroup: g}, groupPolicies(job, g) // the group's, then the tasks' in order
	if g.Scaling != nil {
		view.Scaling, policies = &groupPolicyView{g.Scaling, identityOfPolicy(policies[0])}, policies[1:]
	}
	for i := range g.Tasks {
		task := taskView{Task: &g.Tasks[i]}
		for k := range g.Tasks[i].ScalingPolicies {
			task.ScalingPolicies = append(task.ScalingPolicies, taskPolicyView{&g.Tasks[i].ScalingPolicies[k], identityOfPolicy(policies[0])})
			policies = policies[1:]
		}
		view.Tasks = append(view.Tasks, task)
	}
	return view
}

// jobVersionsView is api.JobVersions with each version in its API form.
type jobVersionsView struct {
	Versions []any
	api.JobVersions
}

func jobVersionsViewOf(versions api.JobVersions) jobVersionsView {
	view := jobVersionsView{JobVersions: versions}
	for _, job := range versions.Versions {
		view.Versions = append(view.Versions, jobViewOf(job))
	}
	return view
}

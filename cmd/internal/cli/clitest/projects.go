// This file gives the fake cluster the jobs of projects.

package clitest

import (
	"net/url"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// ComposeJob returns the job of a Compose service, and of those that share its network.
func ComposeJob(project, service string, others ...string) *cluster.Job {
	job := PlainJob(project+"-"+service, service, append([]string{service}, others...)...)
	job.Meta = map[string]string{cluster.MetaComposeProject: project}
	return job
}

// PlainJob returns a service job with one group, outside a project.
func PlainJob(id, group string, tasks ...string) *cluster.Job {
	g := cluster.TaskGroup{Name: group, Count: 1}
	for _, name := range tasks {
		g.Tasks = append(g.Tasks, cluster.Task{Name: name})
	}
	return &cluster.Job{ID: id, Namespace: cluster.DefaultNamespace, Type: cluster.JobTypeService, TaskGroups: []cluster.TaskGroup{g}}
}

// ServeJobs makes the cluster list and return exactly these jobs.
func (f *Cluster) ServeJobs(jobs ...*cluster.Job) {
	inNamespace := func(job *cluster.Job, q url.Values) bool {
		return job.Namespace == q.Get("namespace") || q.Get("namespace") == "" && job.Namespace == cluster.DefaultNamespace
	}
	f.Handlers[api.JobsList] = func(_ string, q url.Values, _ []byte) (any, error) {
		stubs := []api.JobListStub{}
		for _, job := range jobs {
			if inNamespace(job, q) && strings.HasPrefix(job.ID, q.Get("prefix")) {
				stubs = append(stubs, api.JobListStub{ID: job.ID, ParentID: job.ParentID, Namespace: job.Namespace, Meta: job.Meta})
			}
		}
		return stubs, nil
	}
	f.Handlers[api.JobRead] = func(id string, q url.Values, _ []byte) (any, error) {
		if i := slices.IndexFunc(jobs, func(job *cluster.Job) bool { return job.ID == id && inNamespace(job, q) }); i >= 0 {
			return jobs[i], nil
		}
		return nil, cluster.Errorf(cluster.CodeNotFound, "job not found")
	}
}

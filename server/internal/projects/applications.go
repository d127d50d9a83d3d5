// This file lists applications: projects, and the jobs outside of them.

package projects

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/ingresssettings"
)

// ApplicationQuery selects applications; see api.ApplicationsList.
type ApplicationQuery struct {
	Namespace, Find string
	Offset, Limit   int
	Caller          *acl.Authorizer
}

// maxApplicationURLs limits the URLs of one application.
const maxApplicationURLs = 10

// application is an application with its jobs.
type application struct {
	api.Application
	jobs []*cluster.Job
}

// Applications lists what the caller may read. It finds URLs and backups only for the part that it returns.
func (v View) Applications(q ApplicationQuery) api.ApplicationList {
	all := v.readableApplications(q)
	list := api.ApplicationList{Applications: []api.Application{}, Total: len(all)}
	all = slices.DeleteFunc(all, func(a application) bool {
		return !strings.Contains(strings.ToLower(a.Name+"@"+a.Namespace), strings.ToLower(q.Find))
	})
	lists.Sort(all, func(a, b application) int {
		return cmp.Or(a.rank()-b.rank(), strings.Compare(a.Name, b.Name), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.JobID, b.JobID))
	})
	list.Matches, all = len(all), all[min(q.Offset, len(all)):]
	ports := ingressPorts(v.Snapshot)
	for _, a := range all[:min(q.Limit, len(all))] {
		a.URLs = v.applicationURLs(a.jobs, ports)
		if q.Caller.May(api.ReadVolume, acl.Resource{Namespace: a.Namespace}) {
			a.Backups = v.backups(a.Namespace, a.jobs)
		}
		list.Applications = append(list.Applications, a.Application)
	}
	return list
}

func (v View) readableApplications(q ApplicationQuery) (all []application) {
	members, listed := JobsByProject(v.Snapshot, q.Namespace), map[Key]bool{}
	for _, p := range v.List(q.Namespace) {
		if key := (Key{p.Namespace, p.Name}); q.Caller.May(api.ReadJob, acl.Resource{Namespace: p.Namespace}) {
			listed[key] = true
			jobs := slices.DeleteFunc(members[key], func(job *cluster.Job) bool { return !q.mayRead(job) })
			all = append(all, application{api.Application{Namespace: p.Namespace, Name: p.Name, Health: p.Health, Sync: p.Sync,
				HealthyServices: p.HealthyServices, TotalServices: p.TotalServices}, jobs})
		}
	}
	for job := range v.Snapshot.Jobs(q.Namespace, "") {
		if job.ParentID != "" || listed[keyOf(job)] || job.IsBackupTest() || syncjob.UsesDriver(job) || !q.mayRead(job) {
			continue
		}
		a := api.Application{Namespace: job.Namespace, Name: job.DisplayName(), JobID: job.ID, Health: v.service(job, Revision{}).Health, TotalServices: 1}
		if a.Health == api.ProjectHealthy || a.Health == api.ProjectCompleted {
			a.HealthyServices = 1
		}
		all = append(all, application{a, []*cluster.Job{job}})
	}
	return all
}

func (q ApplicationQuery) mayRead(job *cluster.Job) bool {
	return q.Caller.May(api.ReadJob, acl.Resource{Namespace: job.Namespace, Job: job.ID})
}

func (a application) rank() int {
	switch {
	case a.Health == api.ProjectUnhealthy, a.Sync == api.SyncFailed, a.Sync == api.SyncWaiting:
		return 0
	case a.Health == api.ProjectHealthy, a.Health == api.ProjectDeploying:
		return 1
	}
	return 2
}

func (v View) applicationURLs(jobs []*cluster.Job, ports map[string]string) []string {
	var routes, published []string
	for _, job := range jobs {
		if job.Stop {
			continue
		}
		own := routeURLs(job, ports, ingresssettings.DefaultDomains(v.Snapshot))
		if routes = append(routes, own...); len(own) == 0 { // otherwise its ports are usually only the route's backends
			published = append(published, v.portURLs(job)...)
		}
	}
	lists.SortStable(published, func(a, b string) int { // those for a browser first
		return lists.CompareBool(strings.HasPrefix(a, "tcp:"), strings.HasPrefix(b, "tcp:"))
	})
	urls := append(sortedSet(routes), published...)
	return urls[:min(len(urls), maxApplicationURLs)]
}

func (v View) backups(namespace string, jobs []*cluster.Job) *api.ApplicationBackups {
	var names []string
	for _, job := range jobs {
		names = append(names, volumeSources(job)...)
	}
	b := &api.ApplicationBackups{}
	if len(names) == 0 {
		return b
	}
	for volume := range v.Snapshot.Volumes(namespace) {
		if !slices.Contains(names, volume.Name) {
			continue
		}
		b.Volumes++
		if volume.Backup == nil || volume.Backup.At == 0 {
			b.Missing++
		} else if at := time.Unix(0, volume.Backup.At).UTC(); b.Oldest.IsZero() || at.Before(b.Oldest) {
			b.Oldest = at
		}
	}
	return b
}

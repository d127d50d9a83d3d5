// This file reports the services and containers of a deployed project.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Service is a deployed service, and the job that runs it.
type Service struct {
	Name string
	Job  *cluster.Job
}

// Mounts reports whether the service mounts the volume, or one replica's part of it.
func (s Service) Mounts(volume string) bool {
	for i := range s.Job.TaskGroups {
		g := &s.Job.TaskGroups[i]
		if task := g.Task(s.Name); task != nil && slices.ContainsFunc(task.VolumeMounts, func(m cluster.VolumeMount) bool {
			return m.Volume == volume || strings.HasPrefix(volume, m.Volume+"[") // the request has the volume's name
		}) {
			return true
		}
	}
	return false
}

// image returns the image of the service's current version.
func (s Service) image() string { return referenceOf(s.Job, s.Name) }

// ServiceJobIDs is JobIDs without the one-off jobs.
func (e *Engine) ServiceJobIDs() []string { return slices.DeleteFunc(e.JobIDs(), e.isOneOff) }

// WatchActiveJobs returns a function to call after each LoadJobs. That returns ServiceJobIDs without the
// jobs that have stopped or exited, unless they were submitted since the previous call.
func (e *Engine) WatchActiveJobs() func() []string {
	before := maps.Clone(e.jobs)
	return func() []string {
		defer func() { before = maps.Clone(e.jobs) }()
		return slices.DeleteFunc(e.ServiceJobIDs(), func(id string) bool {
			return e.jobs[id].Status == cluster.JobStatusDead && e.jobs[id].JobModifyIndex == before[id].JobModifyIndex
		})
	}
}

// NotDeployedError means that the cluster has no job with a service.
type NotDeployedError struct{ Project, Service string }

func (e *NotDeployedError) Error() string {
	return fmt.Sprintf("service %q of project %q is not deployed", e.Service, e.Project)
}

// Services returns the named services in the cluster, or all of them. One-off jobs are included only
// with oneOffs, and so are the unfinished runs of a scheduled service, and its last finished one. The
// error may be a *NotDeployedError.
func (e *Engine) Services(ctx context.Context, names []string, oneOffs bool) (all []Service, err error) {
	for _, id := range e.JobIDs() {
		if (e.isOneOff(id) || e.isRun(id)) && !oneOffs || e.isEarlierRun(id) {
			continue
		}
		job, _, err := e.client.Job(ctx, id, e.query())
		if isNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, name := range taskNames(job) {
			if len(names) == 0 || slices.Contains(names, name) {
				all = append(all, Service{name, job})
			}
		}
	}
	for _, name := range names {
		if !slices.ContainsFunc(all, func(s Service) bool { return s.Name == name }) {
			return nil, &NotDeployedError{e.config.Name, name}
		}
	}
	return all, nil
}

func taskNames(job *cluster.Job) (names []string) {
	for i := range job.TaskGroups {
		for _, task := range job.TaskGroups[i].Tasks {
			names = lists.AppendUnique(names, task.Name)
		}
	}
	return names
}

// Replicas returns the allocations that stand for a service's replicas; see rollout.Latest.
func (e *Engine) Replicas(ctx context.Context, s Service) ([]api.AllocListStub, error) {
	allocs, _, err := e.client.JobAllocations(ctx, s.Job.ID, false, e.query())
	return withService(s.Job, s.Name, rollout.Latest(s.Job, allocs)), err
}

// ContainerStatus is a container with its image and ports. Its JSON is printed by `compose ps`.
type ContainerStatus struct {
	Container
	Project    string
	Image      string
	Job        string
	Publishers []Publisher // a group's ports are listed for its first task
	Movable    bool        `json:"-"` // it can fail over to another node
}

// Publisher is a published port.
type Publisher struct {
	URL           string // the address of the node, or the one that the port is restricted to
	TargetPort    int
	PublishedPort int
	Protocol      string // "" for both
}

// Status returns the containers of the services, including those that have exited.
func (e *Engine) Status(ctx context.Context, services []Service) (all []ContainerStatus, err error) {
	for _, s := range services {
		allocs, err := e.Replicas(ctx, s)
		if err != nil {
			return nil, err
		}
		images, err := e.imagesByAlloc(ctx, s, allocs)
		if err != nil {
			return nil, err
		}
		containers, _ := e.containers(ctx, allocs, s.Name)
		for i, c := range containers {
			g := s.Job.Group(allocs[i].TaskGroup)
			row := ContainerStatus{Container: c, Project: e.config.Name, Image: images[c.AllocID], Job: s.Job.ID,
				Publishers: []Publisher{}, Movable: g.PinnedReason() == "" && len(g.Volumes) == 0 && !s.Job.IsSystem()}
			if e.isOneOff(s.Job.ID) {
				row.Name = s.Job.ID
			}
			if s.Name == g.Tasks[0].Name && len(g.PortRequests()) > 0 && c.State != Exited {
				if row.Publishers, err = e.Publishers(ctx, c.AllocID); err != nil {
					return nil, err
				}
			}
			all = append(all, row)
		}
	}
	return all, nil
}

// Unstarted returns the containers of the services that Request.NoStart has registered, and that have
// never started. They have neither an allocation nor a node. others is the result of Status.
func (e *Engine) Unstarted(services []Service, others []ContainerStatus) (all []ContainerStatus) {
	for _, s := range services {
		if !s.Job.Stop || s.Job.Version > 0 || s.Job.IsPeriodic() || slices.ContainsFunc(others, func(c ContainerStatus) bool { return c.Job == s.Job.ID }) {
			continue
		}
		for i := range replicaCount(s.Job, s.Name) {
			c := Container{Name: fmt.Sprintf("%s-%s-%d", e.config.Name, s.Name, i+1), Service: s.Name, State: Created,
				ContainerName: fmt.Sprintf("%s/%s-%d", e.config.Name, s.Name, i+1)}
			all = append(all, ContainerStatus{Container: c, Project: e.config.Name, Image: s.image(), Job: s.Job.ID, Publishers: []Publisher{}})
		}
	}
	return all
}

// containers describes a service's task in each allocation. known is false if the health of one could
// not be read from its node.
func (e *Engine) containers(ctx context.Context, allocs []api.AllocListStub, service string) (all []Container, known bool) {
	known = true
	for _, a := range allocs {
		var checks map[string]cluster.CheckStatus
		if a.TaskStates[service].State == cluster.TaskRunning && a.ClientStatus == cluster.ClientRunning {
			var err error
			checks, err = e.client.AllocationChecks(ctx, a.ID, e.query())
			known = known && err == nil
		}
		all = append(all, NewContainer(e.config.Name, a, service, checks))
	}
	return all, known
}

// imagesByAlloc returns the service's image in each allocation. They differ during an update.
func (e *Engine) imagesByAlloc(ctx context.Context, s Service, allocs []api.AllocListStub) (images map[cluster.ID]string, err error) {
	var versions []*cluster.Job
	if slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return a.JobVersion != s.Job.Version }) {
		if versions, _, err = e.client.JobVersions(ctx, s.Job.ID, e.query()); err != nil {
			return nil, err
		}
	}
	images = map[cluster.ID]string{}
	for _, a := range allocs {
		task := s.Job.Group(a.TaskGroup).Task(s.Name)
		for _, v := range versions {
			if g := v.Group(a.TaskGroup); v.Version == a.JobVersion && g != nil && g.Task(s.Name) != nil {
				task = g.Task(s.Name)
			}
		}
		images[a.ID], _ = task.Config["image"].(string)
	}
	return images, nil
}

// Publishers returns the ports that an allocation publishes.
func (e *Engine) Publishers(ctx context.Context, id cluster.ID) (all []Publisher, err error) {
	a, _, err := e.client.Allocation(ctx, id, e.query())
	if err != nil {
		return nil, err
	}
	requests := a.Group().PortRequests()
	for _, port := range a.Ports {
		address := port.HostIP
		if ip, err := netip.ParseAddr(address); err != nil || ip.IsUnspecified() {
			address = a.NodeName
			if node, _, err := e.client.Node(ctx, a.NodeID, api.Query{}); err == nil {
				address = node.Address()
			}
		}
		publisher := Publisher{URL: address, TargetPort: int(port.To), PublishedPort: int(port.Value)}
		if i := slices.IndexFunc(requests, func(r cluster.PortRequest) bool { return r.Label == port.Label }); i >= 0 {
			publisher.Protocol = requests[i].Protocol
		}
		all = append(all, publisher)
	}
	return all, nil
}

// Summary counts the jobs of a project. Its JSON is printed by `compose ls`.
type Summary struct {
	Name, Namespace  string
	Running, Stopped int
}

// Summarize returns the Compose projects that the jobs belong to, sorted. The list must include their meta.
func Summarize(jobs []api.JobListStub) []Summary {
	byKey := map[string]Summary{}
	for _, job := range jobs {
		name := job.Meta[project.MetaProject]
		if name == "" || job.Meta[cluster.MetaKubeObject] != "" || job.ParentID != "" {
			continue
		}
		row := byKey[job.Namespace+"/"+name]
		if row.Name, row.Namespace = name, job.Namespace; job.Stop || job.Status == cluster.JobStatusDead {
			row.Stopped++
		} else {
			row.Running++
		}
		byKey[job.Namespace+"/"+name] = row
	}
	rows := []Summary{}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		rows = append(rows, byKey[key])
	}
	return rows
}

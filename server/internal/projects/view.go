// This file describes projects for the API.

package projects

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/text/routeurl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/ingresssettings"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// View describes the projects of one snapshot.
type View struct {
	Snapshot  *state.Snapshot
	Condition func(*cluster.Job) api.JobCondition
}

// List returns the projects that have jobs or settings, sorted.
func (v View) List(namespace string) []api.ProjectSummary {
	jobs := JobsByProject(v.Snapshot, namespace)
	for _, key := range storedKeys(v.Snapshot, metakey.ProjectPrefix, namespace) {
		if _, known := jobs[key]; !known {
			jobs[key] = nil
		}
	}
	all := []api.ProjectSummary{}
	for _, key := range lists.Sorted(maps.Keys(jobs), func(a, b Key) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	}) {
		if p := Read(v.Snapshot, key); len(jobs[key]) > 0 || p != nil && p.Settings != nil {
			summary, _ := v.summarize(key, p, jobs[key])
			all = append(all, summary)
		}
	}
	return all
}

// Project describes a project without its problems, or returns nil.
func (v View) Project(key Key) *api.Project {
	p, jobs := Read(v.Snapshot, key), Jobs(v.Snapshot, key)
	if p == nil && len(jobs) == 0 {
		return nil
	}
	out := &api.Project{Volumes: v.volumes(key, jobs), Problems: []api.Problem{}, Runs: []api.ProjectRun{}}
	out.ProjectSummary, out.Services = v.summarize(key, p, jobs)
	ports, domains := ingressPorts(v.Snapshot), ingresssettings.DefaultDomains(v.Snapshot)
	for i, job := range jobs {
		out.Services[i].Images = imagesOf(job)
		if !job.Stop {
			out.Services[i].URLs = append(routeURLs(job, ports, domains), v.portURLs(job)...)
		}
	}
	if p == nil {
		return out
	}
	for _, run := range p.Runs {
		out.Runs = append(out.Runs, run.ProjectRun)
	}
	if p.Settings != nil {
		out.Settings, out.SettingsIndex, out.Owner, out.DeployKey, out.HasWebhook = p.Settings, p.Version, &p.Owner, p.DeployKey, p.HasWebhook
	}
	out.Head, out.LastFetch, out.FetchError, out.FetchFailingSince = p.Fetch.Head, p.Fetch.LastSuccess, p.Fetch.Error, p.Fetch.FailingSince
	out.LastSuccess, out.Updates, out.UncheckedImages = p.LastSuccess, p.Updates, p.UncheckedImages
	return out
}

func serviceName(job *cluster.Job) string {
	if job.Meta[cluster.MetaKubeObject] != "" {
		return job.ID
	}
	return project.ServiceName(syncjob.ProjectOf(job), job.ID)
}

// summarize returns the services in the order of the jobs, followed by those whose jobs were removed.
func (v View) summarize(key Key, p *Project, jobs []*cluster.Job) (api.ProjectSummary, []api.ProjectService) {
	last := ReadHistory(v.Snapshot, key).newest()
	s := api.ProjectSummary{Name: key.Name, Namespace: key.Namespace, Source: p.Source(), TotalServices: len(jobs)}
	if len(jobs) > 0 {
		s.Format, s.Location, s.Commit, s.DeployedAt = api.FormatCompose, last.Location, cmp.Or(last.LaterCommit, last.Commit), last.Time
		if jobs[0].Meta[cluster.MetaKubeObject] != "" {
			s.Format = api.FormatKubernetes
		} else if !slices.ContainsFunc(jobs, (*cluster.Job).IsComposeService) {
			s.Format = api.FormatJobs
		}
	}
	services, counts := []api.ProjectService{}, map[api.ProjectHealth]int{}
	for _, job := range jobs {
		services = append(services, v.service(job, last))
		counts[services[len(services)-1].Health]++
	}
	s.HealthyServices, s.Health = counts[api.ProjectHealthy]+counts[api.ProjectCompleted], api.ProjectEmpty
	for _, health := range []api.ProjectHealth{api.ProjectCompleted, api.ProjectStopped, api.ProjectHealthy, api.ProjectDeploying, api.ProjectUnhealthy} {
		if counts[health] > 0 {
			s.Health = health
		}
	}
	if p == nil || p.Settings == nil {
		return s, services
	}
	s.Paused, s.UpdateCount = p.Paused, len(slices.DeleteFunc(slices.Clone(p.Updates), func(u api.ImageUpdate) bool { return u.NewDigest+u.NewTag == "" }))
	if s.Source == api.SourceCLI {
		return s, services
	}
	for i := range services {
		if services[i].Drift == api.DriftEdited && p.mayHaveChanged(services[i].JobID, last) {
			services[i].Drift = ""
		}
	}
	for _, id := range slices.Sorted(maps.Keys(last.Jobs)) { // garbage collection spares the jobs of such a project
		if v.Snapshot.Job(key.Namespace, id) == nil {
			services = append(services, api.ProjectService{Name: project.ServiceName(key.Name, id), JobID: id, Health: api.ProjectEmpty, Drift: api.DriftRemoved})
		}
	}
	if run := p.newestRun(func(r *Run) bool { return r.Kind == api.RunSync && r.Format != "" }); run != nil {
		s.Format = run.Format
	}
	if s.Source == api.SourceGit {
		s.Location = p.Settings.Git.URL
	}
	s.Sync, s.SyncDetail = p.syncState(p.target(v.Snapshot), last, services)
	return s, services
}

func (v View) service(job *cluster.Job, last Revision) api.ProjectService {
	c := v.Condition(job)
	s := api.ProjectService{Name: serviceName(job), JobID: job.ID, Type: job.Type, Version: job.Version, Health: api.ProjectHealthy, Healthy: c.Running, Desired: c.Wanted}
	switch {
	case job.Stop:
		s.Health = api.ProjectStopped
	case c.Condition == cluster.ConditionUnhealthy:
		s.Health = api.ProjectUnhealthy
	case c.Condition == cluster.ConditionChanging:
		s.Health = api.ProjectDeploying
	case job.Status == cluster.JobStatusDead && job.IsBatch():
		s.Health = api.ProjectCompleted
	}
	switch _, listed := last.Jobs[job.ID]; {
	case !listed:
	case !last.has(job):
		s.Drift = api.DriftEdited
	case job.Stop:
		s.Drift = api.DriftStopped
	}
	return s
}

// mayHaveChanged reports whether a run that has added no revision explains a difference from the last one.
func (p *Project) mayHaveChanged(jobID string, last Revision) bool {
	return p.newestRun(func(r *Run) bool {
		return r.Baseline != nil || r.State == api.RunFailed && r.EndTime.After(last.Time) && slices.Contains(r.Kept, jobID)
	}) != nil
}

// syncState compares a project that has a source with what runs.
func (p *Project) syncState(target Target, last Revision, services []api.ProjectService) (api.ProjectSyncState, string) {
	run := p.LastRun(api.RunSync)
	retried, _ := p.retriedRejection(target)
	switch active := p.ActiveDeployment(); {
	case active != nil:
		return api.SyncRunning, active.Message
	case p.Fetch.Error != "":
		return api.SyncFailed, p.Fetch.Error
	case run == nil:
		return api.SyncOutOfSync, "it has not been synced yet"
	case last.RollbackTo != 0 && last.Time.After(run.EndTime):
		detail := fmt.Sprintf("it was rolled back to revision %d", last.RollbackTo)
		if p.HeldCommit != "" && target.Values != run.Target.Values {
			detail += ", so the change of its variable is not deployed"
		}
		return api.SyncOutOfSync, detail
	case run.State == api.RunWaiting:
		return api.SyncWaiting, run.Message
	case run.State == api.RunCanceled:
		return api.SyncOutOfSync, "the last sync was canceled: " + run.Message
	case retried != nil:
		return api.SyncFailed, run.Message + " (it is retried automatically)"
	case run.State != api.RunSucceeded:
		return api.SyncFailed, run.Message
	case slices.Contains(p.Failed, target):
		return api.SyncFailed, "commit " + api.ShortHash(target.Commit) + " has failed before, so it is not deployed again"
	case target.Commit != p.Settled.Commit:
		return api.SyncOutOfSync, "commit " + api.ShortHash(target.Commit) + " is not deployed"
	case target.Values != p.Settled.Values:
		return api.SyncOutOfSync, "its variable has changed"
	case last.Source == api.SourceCLI:
		return api.SyncOutOfSync, last.By + " has deployed it with the CLI"
	}
	for _, s := range services {
		if s.Drift != "" {
			return api.SyncOutOfSync, fmt.Sprintf("service %s was %s", s.Name, s.Drift)
		}
	}
	if len(run.OutOfSync) > 0 {
		return api.SyncOutOfSync, run.OutOfSync[0]
	}
	return api.SyncInSync, ""
}

func (v View) volumes(key Key, jobs []*cluster.Job) []api.ProjectVolume {
	all := []api.ProjectVolume{}
	for volume := range v.Snapshot.Volumes(key.Namespace) {
		row := api.ProjectVolume{ID: volume.ID, Name: volume.Name}
		for _, job := range jobs {
			if slices.Contains(volumeSources(job), volume.Name) {
				row.Services = append(row.Services, serviceName(job))
			}
		}
		if volume.Backup != nil && volume.Backup.At != 0 {
			row.LastBackup = time.Unix(0, volume.Backup.At).UTC()
		}
		if row.Services != nil {
			all = append(all, row)
		}
	}
	lists.Sort(all, func(a, b api.ProjectVolume) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// volumeSources returns the names of the volumes that a job's allocations request.
func volumeSources(job *cluster.Job) (names []string) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, request := range g.Volumes {
			for index := 0; index == 0 || request.PerAlloc && index < g.Count; index++ {
				names = append(names, request.SourceFor(index))
			}
		}
	}
	return sortedSet(names)
}

// ingressPorts returns the ports of the entry points http and https on a ready ingress node, or nil.
func ingressPorts(sn *state.Snapshot) map[string]string {
	for n := range sn.Nodes() {
		if n.Status != cluster.NodeStatusReady || n.Attributes[cluster.AttributeIngress] == "" {
			continue
		}
		var numbers []string
		for socket := range strings.SplitSeq(n.Attributes[cluster.AttributeIngressPorts], ",") {
			socket, _, _ = strings.Cut(socket, "/")
			numbers = append(numbers, socket[strings.LastIndexByte(socket, ':')+1:])
		}
		ports := map[string]string{}
		numbers = slices.Compact(numbers)                                                 // an entry point can have several addresses
		for i, name := range strings.Split(n.Attributes[cluster.AttributeIngress], ",") { // both list the entry points in one order
			if i < len(numbers) && (name == route.EntryHTTP || name == route.EntryHTTPS) {
				ports[name] = numbers[i]
			}
		}
		return ports
	}
	return nil
}

func routeURLs(job *cluster.Job, ports map[string]string, domains []string) (urls []string) {
	var parts []route.ServiceRoutes
	for i := range job.TaskGroups {
		for _, s := range job.TaskGroups[i].AllServices() {
			if cluster.HasIngressTags(s.Tags) {
				part, _ := route.ParseTags(route.TaggedService{Origin: route.Origin{Namespace: job.Namespace, Job: job.ID, From: s.Name}, Tags: s.Tags, Domains: domains})
				parts = append(parts, part)
			}
		}
	}
	table, _ := route.BuildTable(parts, []string{route.AnyEntry})
	for _, r := range table.Routers {
		scheme, usualPort := route.EntryHTTPS, "443"
		if ports[scheme] == "" || len(r.Entries) > 0 && !slices.Contains(r.Entries, scheme) {
			scheme, usualPort = route.EntryHTTP, "80"
		}
		if r.Protocol != route.HTTP || ports[scheme] == "" {
			continue
		}
		targets := routeurl.Targets(r.Rule)
		for _, target := range targets {
			if !strings.Contains(target.Host, ".") && slices.ContainsFunc(targets, func(other routeurl.Target) bool { return strings.HasPrefix(other.Host, target.Host+".") }) {
				continue // the name without a default domain, which only containers can resolve
			}
			if ports[scheme] != usualPort {
				target.Host += ":" + ports[scheme]
			}
			urls = append(urls, scheme+"://"+target.Host+target.Path)
		}
	}
	return sortedSet(urls)
}

// nonHTTPPorts are the usual ports of services that a browser cannot open.
var nonHTTPPorts = []int32{21, 22, 25, 53, 110, 143, 389, 445, 465, 587, 636, 993, 995, 1433, 1883, 3306, 5432, 5672, 6379, 9092, 11211, 27017}

// portURLs returns the addresses of the published TCP ports. It takes most of them to serve HTTP.
func (v View) portURLs(job *cluster.Job) (urls []string) {
	const maxURLs = 10
	for a := range v.Snapshot.AllocsByJob(job.Namespace, job.ID) {
		n, requests := v.Snapshot.Node(a.NodeID), a.Group().PortRequests()
		if n == nil || a.Terminal() {
			continue
		}
		for _, port := range a.Ports {
			if slices.ContainsFunc(requests, func(r cluster.PortRequest) bool { return r.Label == port.Label && r.Protocol == "udp" }) {
				continue
			}
			scheme, host := "http://", port.HostIP
			if ip := net.ParseIP(host); ip == nil || ip.IsUnspecified() {
				host = n.Address()
			}
			if inside := cmp.Or(max(port.To, 0), port.Value); inside == 443 || inside == 8443 {
				scheme = "https://"
			} else if slices.Contains(nonHTTPPorts, inside) {
				scheme = "tcp://"
			}
			urls = append(urls, scheme+net.JoinHostPort(host, strconv.Itoa(int(port.Value))))
		}
	}
	urls = sortedSet(urls)
	return urls[:min(len(urls), maxURLs)]
}

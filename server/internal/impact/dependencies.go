// This file finds the services that depend on one that stays down.

package impact

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/vars"
)

// dependencyGraph knows the dependencies that files declare: Compose's depends_on, and Connect upstreams.
type dependencyGraph struct {
	in       Input
	services []*service
	// needs has the dependencies of each service. It is nil until one stays down, because it takes the
	// decryption of each project's record.
	needs [][]dependency
}

// dependency has the positions of the services that can satisfy it. Any one of them is enough.
type dependency []int

func newDependencyGraph(in Input, services []*service) *dependencyGraph {
	return &dependencyGraph{in: in, services: services}
}

// markDependents changes the outcome of the services that need one that stays down, directly or through
// others. impacts has the order of g.services.
func (g *dependencyGraph) markDependents(impacts []api.ServiceImpact) {
	isUp := func(i int) bool { return impacts[i].Outcome != api.OutcomeStaysDown }
	for changed := slices.ContainsFunc(impacts, func(s api.ServiceImpact) bool { return s.Outcome == api.OutcomeStaysDown }); changed; {
		changed = false
		g.load()
		for i, needs := range g.needs {
			k := slices.IndexFunc(needs, func(d dependency) bool { return !slices.ContainsFunc(d, isUp) })
			if k < 0 || !isUp(i) {
				continue
			}
			one, cause := &impacts[i], &impacts[needs[k][0]]
			one.Outcome, one.DependsOn, one.DependsOnJob = api.OutcomeStaysDown, cause.Name, cluster.JobKey{Namespace: cause.Namespace, ID: cause.JobID}
			one.Reason, one.Remedy, one.Command = "it depends on "+cause.Name+", which stays down", "", ""
			changed = true
		}
	}
}

func (g *dependencyGraph) load() {
	if g.needs != nil {
		return
	}
	byJob, byName := map[cluster.JobKey]dependency{}, map[cluster.ServiceName]dependency{}
	for i, s := range g.services {
		byJob[s.job.Key()] = append(byJob[s.job.Key()], i)
		for _, registered := range s.job.Group(s.group).AllServices() {
			name := cluster.ServiceName{Namespace: s.job.Namespace, Service: registered.Name}
			byName[name] = append(byName[name], i)
		}
	}
	g.needs = make([][]dependency, len(g.services))
	records := map[api.ProjectName]project.Record{}
	for i, s := range g.services {
		add := func(d dependency) {
			if len(d) > 0 { // otherwise it is down already, with or without the node
				g.needs[i] = append(g.needs[i], d)
			}
		}
		for _, u := range s.job.Group(s.group).Upstreams() {
			add(byName[cluster.ServiceName{Namespace: cmp.Or(u.DestinationNamespace, s.job.Namespace), Service: u.DestinationName}])
		}
		key := api.ProjectName{Namespace: s.job.Namespace, Name: s.job.Meta[cluster.MetaComposeProject]}
		if _, known := records[key]; !known && key.Name != "" {
			records[key] = g.readRecord(key)
		}
		for _, id := range g.requiredJobs(records[key], s.job) {
			add(byJob[cluster.JobKey{Namespace: s.job.Namespace, ID: id}])
		}
	}
}

// readRecord returns the zero value if the record cannot be read. The outage is reported all the same,
// only without its dependents.
func (g *dependencyGraph) readRecord(key api.ProjectName) (record project.Record) {
	if v, err := vars.Get(g.in.Snapshot, g.in.Open, key.Namespace, project.RecordPath(key.Name)); err == nil && v != nil {
		record, _ = project.DecodeRecord(v.Items[project.RecordItem])
	}
	return record
}

// requiredJobs returns the IDs of the jobs in a service's depends_on, without the optional ones. A
// one-shot service, such as a migration, stands for its own dependencies.
func (g *dependencyGraph) requiredJobs(record project.Record, job *cluster.Job) []string {
	ids := []string{job.ID}
	for i := 0; i < len(ids); i++ {
		if other := g.in.Snapshot.Job(job.Namespace, ids[i]); i > 0 && (other == nil || !other.IsBatch()) {
			continue
		}
		all, conditions := record.DependsOn[ids[i]], record.Dependencies[ids[i]]
		for k, id := range all {
			if optional := len(conditions) == len(all) && conditions[k].Optional; !optional && !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	return ids[1:]
}

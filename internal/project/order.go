// This file decides which jobs are deployed or run again, which share a node, and in which order they
// stop.

package project

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/internal/lists"
)

// NodeGroup is a set of jobs that must run on one node, because of their BoundVolumes or host paths.
type NodeGroup struct {
	Jobs      []*Job
	Volumes   []string
	HostPaths bool
}

// NodeGroups returns the groups of the jobs that have data. All jobs with host paths form one.
func NodeGroups(jobs []*Job) (groups []NodeGroup) {
	for _, j := range jobs {
		volumes := j.BoundVolumes()
		if len(volumes)+len(j.HostPaths) == 0 {
			continue
		}
		var merged NodeGroup
		groups = slices.DeleteFunc(groups, func(g NodeGroup) bool {
			shares := g.HostPaths && len(j.HostPaths) > 0 ||
				slices.ContainsFunc(volumes, func(name string) bool { return slices.Contains(g.Volumes, name) })
			if shares {
				merged.add(g)
			}
			return shares
		})
		merged.add(NodeGroup{Jobs: []*Job{j}, Volumes: volumes, HostPaths: len(j.HostPaths) > 0})
		groups = append(groups, merged)
	}
	return groups
}

func (g *NodeGroup) add(other NodeGroup) {
	g.Jobs, g.HostPaths = append(g.Jobs, other.Jobs...), g.HostPaths || other.HostPaths
	g.Volumes = slices.Compact(slices.Sorted(slices.Values(append(g.Volumes, other.Volumes...))))
}

// Select returns the jobs of the named services, in the order of b.Jobs. With dependencies, it
// adds the jobs that they depend on. No names select all jobs.
func (b *Bundle) Select(services []string, dependencies bool) []*Job {
	if len(services) == 0 {
		return b.Jobs
	}
	selected := map[*Job]bool{}
	var add func(service string)
	add = func(service string) {
		j := b.Job(service)
		if j == nil || selected[j] {
			return
		}
		selected[j] = true
		for _, d := range j.DependsOn {
			if dependencies || d.Hook {
				add(d.Service)
			}
		}
	}
	for _, service := range services {
		add(service)
	}
	return slices.DeleteFunc(slices.Clone(b.Jobs), func(j *Job) bool { return !selected[j] })
}

// Hold removes the stopped jobs from a selection, with those that require them, and with the hooks and
// one-shot services that only those need. With all, the project is stopped, and no job remains.
func (b *Bundle) Hold(jobs []*Job, stopped []string, all bool) (rest []*Job, held []HeldJob) {
	causes, fallback := map[string]string{}, ""
	for _, j := range b.Jobs {
		if slices.Contains(stopped, j.ID) {
			if causes[j.ID] = j.ID; all && fallback == "" {
				fallback = j.ID
			}
		}
		for _, d := range j.DependsOn {
			if other := b.Job(d.Service); other != nil && !d.Optional && causes[j.ID] == "" {
				causes[j.ID] = causes[other.ID]
			}
		}
	}
	needed, waiting := map[string]bool{}, map[string]string{} // of the jobs that another one runs first
	for _, j := range slices.Backward(b.Jobs) {
		if causes[j.ID] == "" && !needed[j.ID] {
			causes[j.ID] = waiting[j.ID]
		}
		for _, d := range j.DependsOn {
			switch first := b.Job(d.Service); {
			case first == nil:
			case causes[j.ID] == "":
				needed[first.ID] = true
			case d.Hook || d.Condition == ConditionCompleted:
				waiting[first.ID] = causes[j.ID]
			}
		}
	}
	for _, j := range jobs {
		if cause := cmp.Or(causes[j.ID], fallback); cause != "" {
			held = append(held, HeldJob{j.ID, cause})
		} else {
			rest = append(rest, j)
		}
	}
	return rest, held
}

// RerunCause returns a starting service because of which a completed job runs again, or "": one that the
// job depends on, as a migration on its database, or one that depends on the job. Indirect dependencies
// count too.
func (b *Bundle) RerunCause(completed *Job, starting []*Job) string {
	dependencies := b.Select(completed.Services, true)
	for _, j := range starting {
		if slices.Contains(dependencies, j) || slices.Contains(b.Select(j.Services, true), completed) {
			return j.Services[0]
		}
	}
	return ""
}

// WithDependencies adds the jobs that the given ones depend on, directly or not.
func WithDependencies(ids []string, dependsOn map[string][]string) []string {
	all := slices.Clone(ids)
	for i := 0; i < len(all); i++ {
		all = lists.AppendUnique(all, dependsOn[all[i]]...)
	}
	return all
}

// StopOrder sorts job IDs into waves, so that each job stops before those that it depends on.
func StopOrder(ids []string, dependsOn map[string][]string) (waves [][]string) {
	for rest := slices.Clone(ids); len(rest) > 0; {
		needed := map[string]bool{}
		for _, id := range rest {
			for _, dependency := range WithDependencies([]string{id}, dependsOn)[1:] { // also through a job that is not among ids
				needed[dependency] = true
			}
		}
		wave := slices.DeleteFunc(slices.Clone(rest), func(id string) bool { return needed[id] })
		if len(wave) == 0 { // records of different runs can form a cycle
			wave = rest
		}
		waves = append(waves, wave)
		rest = slices.DeleteFunc(slices.Clone(rest), func(id string) bool { return slices.Contains(wave, id) })
	}
	return waves
}

// Orphans returns the deployed jobs that the files no longer declare.
func Orphans(deployed, declared []string) []string {
	return slices.DeleteFunc(slices.Clone(deployed), func(id string) bool { return slices.Contains(declared, id) })
}

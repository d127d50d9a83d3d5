// Package composeplan holds the decisions of the compose commands that depend on the state of the
// cluster: which jobs must share a node, and how far a service has come. All functions are pure.
package composeplan

import (
	"slices"

	"github.com/cluster/cluster/jobspec/compose"
)

// NodeGroup is a set of jobs that must run on one node, because they share volumes or use host paths.
type NodeGroup struct {
	Jobs      []*compose.Job
	Volumes   []string
	HostPaths bool
}

// NodeGroups returns the groups of the jobs that have data. All jobs with host paths form one.
func NodeGroups(jobs []*compose.Job) (groups []NodeGroup) {
	for _, j := range jobs {
		if len(j.Volumes)+len(j.HostPaths) == 0 {
			continue
		}
		var merged NodeGroup
		groups = slices.DeleteFunc(groups, func(g NodeGroup) bool {
			shares := g.HostPaths && len(j.HostPaths) > 0 || slices.ContainsFunc(j.Volumes, func(name string) bool { return slices.Contains(g.Volumes, name) })
			if shares {
				merged.add(g)
			}
			return shares
		})
		merged.add(NodeGroup{Jobs: []*compose.Job{j}, Volumes: j.Volumes, HostPaths: len(j.HostPaths) > 0})
		groups = append(groups, merged)
	}
	return groups
}

func (g *NodeGroup) add(other NodeGroup) {
	g.Jobs, g.HostPaths = append(g.Jobs, other.Jobs...), g.HostPaths || other.HostPaths
	g.Volumes = slices.Compact(slices.Sorted(slices.Values(append(g.Volumes, other.Volumes...))))
}

// Select returns the jobs of the named services, in the order of result.Jobs. With dependencies, it
// adds the jobs that they depend on. No names select all jobs.
func Select(result *compose.Result, services []string, dependencies bool) []*compose.Job {
	if len(services) == 0 {
		return result.Jobs
	}
	selected := map[*compose.Job]bool{}
	var add func(service string)
	add = func(service string) {
		j := result.Job(service)
		if j == nil || selected[j] {
			return
		}
		selected[j] = true
		for _, d := range j.DependsOn {
			if dependencies {
				add(d.Service)
			}
		}
	}
	for _, service := range services {
		add(service)
	}
	return slices.DeleteFunc(slices.Clone(result.Jobs), func(j *compose.Job) bool { return !selected[j] })
}

// StopOrder sorts job IDs into waves, so that each job stops before those that it depends on.
func StopOrder(ids []string, dependsOn map[string][]string) (waves [][]string) {
	for rest := slices.Clone(ids); len(rest) > 0; {
		needed := map[string]bool{}
		for _, id := range rest {
			for _, dependency := range dependsOn[id] {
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

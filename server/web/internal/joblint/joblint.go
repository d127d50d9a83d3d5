// Package joblint checks a job against the cluster's state for `job plan`, `job validate` and
// registration. It finds valid settings that would leave the job unplaced or have no effect, and
// templates that cannot be rendered. The checks only read the snapshot.
package joblint

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec/template"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// InvalidTemplates returns a problem for each inline template that no node could render.
func InvalidTemplates(job *cluster.Job) (all cluster.Problems) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			for n, it := range g.Tasks[k].Templates {
				err := template.Check(template.Template{Text: it.EmbeddedTmpl, Left: it.LeftDelim, Right: it.RightDelim, Strict: it.ErrMissingKey})
				if err != nil {
					at := cluster.Path("").Label("group", g.Name).Label("task", g.Tasks[k].Name).Index("template", n)
					all = append(all, cluster.Problem{Path: at, Text: err.Error()})
				}
			}
		}
	}
	return all
}

// MissingDrivers warns of drivers that no node has. Such tasks stay unplaced until a node does.
func MissingDrivers(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	known := map[string]bool{}
	for node := range sn.Nodes() {
		if hasDrivers(node, job) {
			return nil
		}
		for name, driver := range node.Drivers {
			known[name] = known[name] || driver.Detected
		}
	}
	available := slices.Sorted(maps.Keys(known))
	available = slices.DeleteFunc(available, func(name string) bool { return !known[name] })
	var absent cluster.Problems
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			t := &g.Tasks[k]
			at := cluster.Path("").Label("group", g.Name).Label("task", t.Name).Field("driver")
			if failure := cluster.DriverFailure(sn.Nodes(), t.Driver); failure != "" {
				absent = append(absent, cluster.Problem{Path: at, Code: cluster.ProblemUnrunnable, Subject: failure,
					Text: "the task will wait, because " + failure})
				continue
			}
			if known[t.Driver] || t.Driver == "" || len(available) == 0 { // in the last case, no client has joined yet
				continue
			}
			hint := "available drivers: " + strings.Join(available, ", ")
			if near := cluster.Nearest(t.Driver, available); near != "" {
				hint = fmt.Sprintf("did you mean %q?", near)
			}
			absent = append(absent, cluster.Problem{Path: at,
				Text: fmt.Sprintf("no node has driver %.100q, so the task will wait for one that does; %s", t.Driver, hint)})
		}
	}
	return absent
}

// hasDrivers reports whether the node has the drivers of all of the job's tasks.
func hasDrivers(node *cluster.Node, job *cluster.Job) bool {
	for i := range job.TaskGroups {
		for k := range job.TaskGroups[i].Tasks {
			if !node.Drivers[job.TaskGroups[i].Tasks[k].Driver].Healthy {
				return false
			}
		}
	}
	return true
}

// MissingVolumes warns of volumes that no node has. Such groups stay unplaced until a node does.
func MissingVolumes(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	if !slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return len(g.Volumes) > 0 }) {
		return nil
	}
	known := map[string]bool{}
	for v := range sn.Volumes(job.Namespace) {
		known[v.Name] = true
	}
	for node := range sn.Nodes() {
		for name := range node.HostVolumes() {
			known[name] = true
		}
	}
	var absent cluster.Problems
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
			for index := range max(1, g.Count) {
				source := g.Volumes[name].SourceFor(index)
				if known[source] && g.Volumes[name].PerAlloc {
					continue
				}
				if known[source] {
					break
				}
				advice := cluster.PlacementReason{Code: cluster.PlacementVolumeMissing, Volume: source}.Advice(job.Namespace)
				if slices.ContainsFunc(slices.Collect(sn.Nodes()), func(n *cluster.Node) bool { return n.HasVolumeCopy(job.Namespace, source) }) {
					advice = cluster.PlacementReason{Code: cluster.PlacementVolumeDeleted, Volume: source}.Advice(job.Namespace)
				} else if near := cluster.Nearest(source, slices.Sorted(maps.Keys(known))); near != "" {
					advice = fmt.Sprintf("did you mean %q? Otherwise %s", near, advice)
				}
				absent = append(absent, cluster.Problem{Path: cluster.Path("").Label("group", g.Name).Label("volume", name).Field("source"),
					Text: fmt.Sprintf("no node has host volume %.100q, so the group will wait for one that does; %s", source, advice)})
				break
			}
		}
	}
	return absent
}

// EmptyPool warns if the job's node pool has no nodes.
func EmptyPool(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	if isBuiltinPool(job.NodePool) {
		return nil
	}
	for n := range sn.Nodes() {
		if n.NodePool == job.NodePool {
			return nil
		}
	}
	return cluster.Problems{{Path: "node_pool", Text: fmt.Sprintf("node pool %q has no nodes, so the job will wait for one; `cluster node pool list` shows the pools", job.NodePool)}}
}

// IneffectiveMemoryMax warns if memory_max is set while oversubscription is disabled. It reports
// only the first task, because there may be many.
func IneffectiveMemoryMax(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	if sn.SchedulerConfigOf(job.NodePool).MemoryOversubscriptionEnabled {
		return nil
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			if t := &g.Tasks[k]; t.Resources.MemoryMaxMB != 0 {
				at := cluster.Path("").Label("group", g.Name).Label("task", t.Name).Field("resources").Field("memory_max")
				where := "enable oversubscription with `cluster operator scheduler set-config -memory-oversubscription=true`"
				if pool := job.NodePool; !isBuiltinPool(pool) {
					where += fmt.Sprintf(", or with memory_oversubscription_enabled in the scheduler_config of node pool %q", pool)
				}
				return cluster.Problems{{Path: at, Text: "memory_max has no effect, so memory is the limit: " + where}}
			}
		}
	}
	return nil
}

// IneffectiveScaling warns of scaling policies that have no effect under the cluster's
// configuration, once per reason.
func IneffectiveScaling(sn *state.Snapshot, job *cluster.Job) (all cluster.Problems) {
	config, err := sn.Autoscaling()
	if err != nil || job.IsTemplate() {
		return nil
	}
	seen := map[string]bool{}
	req := func(at cluster.Path, text string) {
		if !seen[text] {
			seen[text] = true
			all = append(all, cluster.Problem{Path: at, Text: text})
		}
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		rules := g.ScalingRules()
		if rules == nil {
			continue
		}
		at := cluster.Path("").Label("group", g.Name).Field("scaling")
		if !config.Enabled {
			req(at, "autoscaling is disabled, so the count will not change: enable it with `cluster operator autoscaling on`")
			continue
		}
		for k := range rules.Checks {
			if err := config.May(&rules.Checks[k]); err != nil {
				req(at.Field("policy").Label("check", rules.Checks[k].Name), err.Error())
			}
		}
	}
	return all
}

func isBuiltinPool(name string) bool {
	return name == cluster.AllNodePool || name == cluster.DefaultNodePool
}

// NoFailover warns of groups that use a replicated volume, but could not follow it to another node.
func NoFailover(sn *state.Snapshot, job *cluster.Job) (found cluster.Problems) {
	obstacles := replicas.JobObstacles(sn, job)
	for _, group := range slices.Sorted(maps.Keys(obstacles)) {
		found = append(found, cluster.Problem{Path: cluster.Path("").Label("group", group),
			Text: "the group cannot fail over with its replicated volume: " + obstacles[group] +
				"; let it run on a second node, and replicate all its volumes"})
	}
	return found
}

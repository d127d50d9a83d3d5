package web

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// TaskFaults is what drivers make of a job's tasks before a node has them.
type TaskFaults struct {
	Wrong cluster.Problems // for which no node of this version starts a task
	Later cluster.Problems // the same, for what drivers do not have yet
	Odd   cluster.Problems // what starts, and is probably not meant
}

// All are the faults, the gravest first.
func (f TaskFaults) All() cluster.Problems { return slices.Concat(f.Wrong, f.Later, f.Odd) }

// distinctProblems are the problems, each once.
func distinctProblems(all ...cluster.Problems) cluster.Problems {
	var list cluster.Problems
	for _, problem := range slices.Concat(all...) {
		if !slices.Contains(list, problem) {
			list = append(list, problem)
		}
	}
	return list
}

// checkTasks is what the drivers make of the job's tasks, and signals that there are not. A task that cannot start is refused before its job's
// instances are touched: those that run would be stopped for it. Where a node of a newer version may know what this server's drivers do
// not, all is a warning.
func (h *apiHandler) checkTasks(sn *state.Snapshot, job *cluster.Job) TaskFaults {
	var found TaskFaults
	if h.CheckTasks != nil {
		found = h.CheckTasks(job)
	}
	found.Wrong = slices.Concat(job.UnknownSignals(), found.Wrong, invalidTemplates(job))
	found.Odd = slices.Concat(found.Odd, missingDrivers(sn, job), missingVolumes(sn, job), missingNetworks(sn, job), missingUpstreams(sn, job), ineffectiveMemoryMax(sn, job), ineffectiveScaling(sn, job), h.ineffectiveCanaries(sn, job), ingressTagWarnings(sn, job))
	if len(found.Wrong)+len(found.Later) == 0 {
		return found
	}
	for node := range sn.Nodes() {
		if node.Status != cluster.NodeStatusReady || !node.MayBeNewer(h.Version) {
			continue
		}
		maybe := slices.Concat(found.Wrong, found.Later)
		for i := range maybe {
			maybe[i].Text += fmt.Sprintf(", unless node %s, which runs version %s, supports it", node.Name, node.Version())
		}
		return TaskFaults{Odd: slices.Concat(maybe, found.Odd)}
	}
	return found
}

// ineffectiveCanaries warns of canaries that a new version of the job will not have, since a server of an older version takes part.
func (h *apiHandler) ineffectiveCanaries(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	c, ok := h.Core.(interface{ Understood(state.Kind) error })
	if old := sn.Job(job.Namespace, job.ID); !ok || old == nil || old.Stop {
		return nil
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		if g.Update == nil || g.Update.Canary <= 0 {
			continue
		}
		if err := c.Understood(state.KindCommitRoles); err != nil {
			return cluster.Problems{{Path: cluster.Path("").Label("group", g.Name).Field("update").Field("canary"),
				Text: fmt.Sprintf("canaries are disabled: a new version is deployed as a rolling update, without waiting for promotion: %v", err)}}
		}
	}
	return nil
}

// admitTasks refuses a job of which a task could not start.
func (h *apiHandler) admitTasks(sn *state.Snapshot, job *cluster.Job) (warnings cluster.Problems, err error) {
	if c, ok := h.Core.(aclEnforcer); ok && newerFeature(job) != "" {
		if err := c.MayClose(); err != nil { // a server of the first release would place it where nobody gives its tasks that
			return nil, cluster.Errorf(cluster.CodeRejected, "register job %q: its tasks use %s, which all servers must support: %w", job.ID, newerFeature(job), err)
		}
	}
	found := h.checkTasks(sn, job)
	return found.Odd, problemsError(slices.Concat(found.Wrong, found.Later))
}

// newerFeature says what tasks of the job need that the first release refused; "" is nothing.
func newerFeature(job *cluster.Job) string {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		switch {
		case slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.Supplied() }):
			return "files or secrets"
		case g.DemandsChecks():
			return "script or grpc checks"
		case g.JudgedByHand():
			return `health_check = "manual"`
		case len(g.Volumes) > 0:
			return "volumes"
		case g.Timed():
			return "a lifecycle or a leader"
		case g.Particular():
			return "a schedule, cores, devices or task ports"
		case g.OwnNetwork():
			return "a bridge or isolated network"
		case len(g.HostNetworks()) > 0, slices.ContainsFunc(g.AskedPorts(), func(p cluster.AskedPort) bool { return p.IgnoreCollision }):
			return "host network ports or shared ports"
		}
	}
	return ""
}

// admitVolumes refuses a job with host volumes that who asks may not use: what is in them belongs to others. What the cluster made for the job's
// namespace alone is that namespace's.
func (h *apiHandler) admitVolumes(r *request, job *cluster.Job) error {
	sn := h.Core.Snapshot()
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
			volume, need := g.Volumes[name], "write"
			if volume.ReadOnly {
				need = "read"
			}
			for index := range max(1, g.Count) {
				if source := volume.Of(index); !r.authorizer.Volume(source, !volume.ReadOnly) && !canUseDynamicVolume(r, sn, job.Namespace, source, !volume.ReadOnly) {
					return cluster.Errorf(cluster.CodeForbidden, "Permission denied: group %q uses host volume %.128q, which requires a policy with host_volume %.128q { policy = %q }, unless it is created first with `cluster volume create`", g.Name, source, source, need)
				}
				if !volume.PerAlloc {
					break
				}
			}
		}
	}
	return nil
}

// canUseDynamicVolume reports whether the name is that of a volume which was made for the namespace, and of no folder in a node's configuration, and whether who
// asks may use it so.
func canUseDynamicVolume(r *request, sn *state.Snapshot, namespace, name string, write bool) bool {
	needs := api.ReadVolume
	if write {
		needs = api.WriteVolume
	}
	if !r.authorizer.May(needs, acl.Subject{Namespace: namespace}) {
		return false
	}
	for node := range sn.Nodes() {
		if _, configured := node.HostVolume(name); configured {
			return false
		}
	}
	for v := range sn.Volumes(namespace) {
		if v.Name == name {
			return true
		}
	}
	return false
}

// missingVolumes warns of volumes that no node has: groups wait for one that does.
func missingVolumes(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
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
				source := g.Volumes[name].Of(index)
				if known[source] && g.Volumes[name].PerAlloc {
					continue
				}
				if known[source] {
					break
				}
				advice := cluster.VolumeAdvice(cluster.NoVolume(source), job.Namespace)
				if slices.ContainsFunc(slices.Collect(sn.Nodes()), func(n *cluster.Node) bool { return n.HasVolumeCopy(job.Namespace, source) }) {
					advice = cluster.VolumeAdvice(cluster.DeletedVolume(source), job.Namespace)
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

// missingDrivers warns of drivers that no node has: tasks wait for one that does.
func missingDrivers(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	known := map[string]bool{}
	for node := range sn.Nodes() {
		for name, driver := range node.Drivers {
			known[name] = known[name] || driver.Detected
		}
	}
	available := slices.Sorted(maps.Keys(known))
	available = slices.DeleteFunc(available, func(name string) bool { return !known[name] })
	if len(available) == 0 { // nodes are still to come
		return nil
	}
	var absent cluster.Problems
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			t := &g.Tasks[k]
			if known[t.Driver] || t.Driver == "" {
				continue
			}
			hint := "available drivers: " + strings.Join(available, ", ")
			if near := cluster.Nearest(t.Driver, available); near != "" {
				hint = fmt.Sprintf("did you mean %q?", near)
			}
			absent = append(absent, cluster.Problem{Path: cluster.Path("").Label("group", g.Name).Label("task", t.Name).Field("driver"),
				Text: fmt.Sprintf("no node has driver %.100q, so the task will wait for one that does; %s", t.Driver, hint)})
		}
	}
	return absent
}

// This file implements the admission checks of a job's tasks, drivers and volumes.

package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/joblint"
)

// TaskProblems are the problems that drivers find in a job's tasks before they are placed.
type TaskProblems struct {
	Wrong cluster.Problems // errors: no node of this version can start the task
	Later cluster.Problems // errors: features that the drivers do not support yet
	Odd   cluster.Problems // warnings: the task starts, but probably not as intended
}

// All returns all problems, the most severe first.
func (p TaskProblems) All() cluster.Problems { return slices.Concat(p.Wrong, p.Later, p.Odd) }

// distinctProblems concatenates the problems and removes duplicates.
func distinctProblems(all ...cluster.Problems) cluster.Problems {
	var list cluster.Problems
	return lists.AppendUnique(list, slices.Concat(all...)...)
}

// checkTasks validates the job's driver configuration, signals and templates, and collects
// warnings. A task that cannot start must be rejected before the job's running allocations are
// stopped for it. If a node runs a newer version, whose drivers may support more, all errors become
// warnings.
func (h *apiHandler) checkTasks(sn *state.Snapshot, job *cluster.Job) TaskProblems {
	var found TaskProblems
	if h.CheckTasks != nil {
		found = h.CheckTasks(job)
	}
	found.Wrong = slices.Concat(job.UnknownSignals(), found.Wrong, joblint.InvalidTemplates(job))
	found.Odd = slices.Concat(found.Odd, joblint.MissingDrivers(sn, job), joblint.UnrunnableOptions(sn, job), joblint.MissingVolumes(sn, job),
		joblint.MissingEngine(sn, job), joblint.MissingAllowance(sn, job), joblint.MissingDefaultCaps(sn, job),
		joblint.LocalMultiNodeVolumes(sn, job), joblint.ReadOnlyShares(sn, job),
		joblint.NoFailover(sn, job), joblint.MissingNetworks(sn, job), joblint.UnavailableNodePorts(sn, job), joblint.MissingUpstreams(sn, job), joblint.IneffectiveMemoryMax(sn, job), joblint.IneffectiveScaling(sn, job), h.ineffectiveCanaries(sn, job), joblint.IngressTags(sn, job))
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
		return TaskProblems{Odd: slices.Concat(maybe, found.Odd)}
	}
	return found
}

// ineffectiveCanaries warns that a new job version will have no canaries while an older server is
// in the cluster.
func (h *apiHandler) ineffectiveCanaries(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	c, ok := h.Core.(interface{ CheckSupported(state.Kind) error })
	if old := sn.Job(job.Namespace, job.ID); !ok || old == nil || old.Stop {
		return nil
	}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		if g.Update == nil || g.Update.Canary <= 0 {
			continue
		}
		if err := c.CheckSupported(state.KindCommitRoles); err != nil {
			return cluster.Problems{{Path: cluster.Path("").Label("group", g.Name).Field("update").Field("canary"),
				Text: fmt.Sprintf("canaries are disabled: a new version is deployed as a rolling update, without waiting for promotion: %v", err)}}
		}
	}
	return nil
}

// admitTasks rejects a job with a task that could not start, and returns the warnings.
func (h *apiHandler) admitTasks(sn *state.Snapshot, job *cluster.Job) (warnings cluster.Problems, err error) {
	if c, ok := h.Core.(aclEnforcer); ok && newerFeature(job) != "" {
		if err := c.CheckAuthSupported(); err != nil { // a server of the first release would place it on nodes without that feature
			return nil, cluster.Errorf(cluster.CodeRejected, "register job %q: its tasks use %s, which all servers must support: %w", job.ID, newerFeature(job), err)
		}
	}
	if err := cmp.Or(h.checkGatedFeature(job), checkUnlimitedMemory(sn, job), checkNodePorts(sn, job)); err != nil {
		return nil, err
	}
	found := h.checkTasks(sn, job)
	return found.Odd, problemsError(slices.Concat(found.Wrong, found.Later))
}

// newerFeature names a feature of the job that the first release rejected, or returns "".
func newerFeature(job *cluster.Job) string {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		switch {
		case slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.NeedsFiles() }):
			return "files or secrets"
		case g.HasScriptOrGRPCChecks():
			return "script or grpc checks"
		case g.HasManualHealth():
			return `health_check = "manual"`
		case len(g.Volumes) > 0:
			return "volumes"
		case g.HasLifecycle():
			return "a lifecycle or a leader"
		case g.UsesExtendedResources():
			return "a schedule, cores, devices or task ports"
		case g.OwnNetwork():
			return "a bridge or isolated network"
		case len(g.HostNetworks()) > 0, slices.ContainsFunc(g.PortRequests(), func(p cluster.PortRequest) bool { return p.IgnoreCollision }):
			return "host network ports or shared ports"
		}
	}
	return ""
}

// admitVolumes denies a job with host volumes that the caller may not use, because they hold
// others' data. Dynamic volumes of the job's namespace need no host_volume policy.
func (h *apiHandler) admitVolumes(r *request, job *cluster.Job) error {
	sn := h.Core.Snapshot()
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, name := range slices.Sorted(maps.Keys(g.Volumes)) {
			volume, need, capability := g.Volumes[name], "write", api.WriteVolume
			if volume.ReadOnly {
				need, capability = "read", api.ReadVolume
			}
			for index := range max(1, g.Count) {
				source := volume.SourceFor(index)
				if !r.authorizer.Volume(source, !volume.ReadOnly) && !canUseDynamicVolume(r, sn, job.Namespace, source, capability) {
					return cluster.Errorf(cluster.CodeForbidden, "Permission denied: group %q uses host volume %.128q, which requires a policy with host_volume %.128q { policy = %q }, unless it is created first with `cluster volume create` and the caller has the permission %q",
						g.Name, source, source, need, acl.PhraseFor(api.WriteVolume))
				}
				if err := h.authorizeVolume(r, sn, capability, &cluster.Volume{Namespace: job.Namespace, Name: source}); err != nil {
					return err
				}
				if !volume.PerAlloc {
					break
				}
			}
		}
	}
	return nil
}

// canUseDynamicVolume reports whether name is a dynamic volume of the namespace, no node configures
// a host volume with that name, and the caller has the required access.
func canUseDynamicVolume(r *request, sn *state.Snapshot, namespace, name string, needs api.Capability) bool {
	if !r.authorizer.May(needs, acl.Resource{Namespace: namespace}) || projects.IsStaticVolume(sn, name) {
		return false
	}
	for v := range sn.Volumes(namespace) {
		if v.Name == name {
			return true
		}
	}
	return false
}

// This file checks, before anything starts, that each job can run.

package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/colocate"
	"github.com/cluster/cluster/server/api"
)

// AllowanceError means that jobs cannot run, and that some need what their namespace is not allowed.
type AllowanceError struct {
	cause   error
	command string // allows it
}

func (e *AllowanceError) Error() string { return e.cause.Error() + "\n" + e.Advice() }

// Unwrap returns the problems of the jobs.
func (e *AllowanceError) Unwrap() error { return e.cause }

// Advice says how to allow what is missing.
func (e *AllowanceError) Advice() string {
	return "A user with the permission node:write can allow this for the namespace:\n  " + e.command
}

// checkPlacements reports what keeps any of the jobs from running.
func (p *planner) checkPlacements(ctx context.Context) error {
	problems := append(p.volumeOptIns(), p.buildOptIns()...)
	var missing containerpolicy.Allowance
	keptPorts := p.keptPorts()
	for _, j := range p.selected {
		if err := p.planPlacement(ctx, j); err != nil {
			return err
		}
		if err := p.checkNodeSelector(ctx, j); err != nil {
			return err
		}
		placed := *j
		if p.isDegraded(j) {
			p.warn(warning("workload %q has pods without a node, so an update of its pods may have to wait: see `%s`", j.ID, p.command("why", j.ID)))
			placed.dryRun = new(*j.dryRun)
			placed.dryRun.FailedTGAllocs = nil
		}
		problems = append(problems, placementContext{keptPorts, p.colocationNote(j) + p.pinNote(j), p.jobs, p.volumes}.placementProblems(&placed)...)
		problems = append(problems, p.externalVolumeOptIns(&placed)...)
		for _, found := range j.dryRun.AllProblems() {
			switch found.Code { // these concern nodes, so they are shown once
			case cluster.ProblemAllowCaps:
				p.warn(warning("%s", found.Text))
			case cluster.ProblemAllowance:
				missing = missing.With(containerpolicy.DecodeAllowance(found.Subject)...)
			}
		}
	}
	if err := p.report(problems...); err != nil && len(missing) > 0 {
		return &AllowanceError{err, cluster.AllowCommand(p.config.Namespace, missing.Minimal().Encode())}
	} else if err != nil {
		return err
	}
	return p.checkCapacity(ctx)
}

// volumeOptIns returns a problem for each volume that the servers would refuse only when it is created.
func (p *planner) volumeOptIns() (problems []project.Problem) {
	for _, v := range p.usedVolumes() {
		var needed api.ProjectOptIn
		switch sharing, stub := p.sharing[v.Name], p.volumes[v.Name]; {
		case v.Directory != nil && p.isMissing(v.Name), sharing.Registers() && sharing.To.Share.Type == cluster.SharePath:
			needed = api.OptInHostPaths
		case sharing.Registers():
			needed = api.OptInDriverOpts
		case v.Replication != nil && len(v.Replication.Devices) > 0 &&
			project.ChangeReplication(currentReplication(stub, v.Replication), *v.Replication, stub.RequestedCapacityMinBytes) != nil:
			needed = api.OptInDevices
		}
		user := p.selected[slices.IndexFunc(p.selected, func(j *selectedJob) bool { return slices.Contains(j.Volumes, v.Name) })]
		problems = append(problems, p.lacksOptIn(needed, user.Fatal("volume %q uses a share, directory or disk of a host", v.Name))...)
	}
	return problems
}

// buildOptIns is like volumeOptIns for the builds that the plan will have.
func (p *planner) buildOptIns() (problems []project.Problem) {
	for _, source := range p.usedImages() {
		if source.HostNetwork && source.NeedsBuild(p.plan.Record, p.request) {
			problems = append(problems, p.lacksOptIn(api.OptInHostNamespaces,
				project.Problem{Code: project.ProblemBuild, Service: source.Service, Text: "the build uses the host's network", Fatal: true})...)
		}
	}
	return problems
}

// externalVolumeOptIns is like volumeOptIns for the volumes that the user has yet to create for a job.
func (p *planner) externalVolumeOptIns(j *selectedJob) (problems []project.Problem) {
	for _, group := range slices.Sorted(maps.Keys(j.dryRun.FailedTGAllocs)) {
		failure := j.dryRun.FailedTGAllocs[group]
		for _, r := range failure.Filtered() {
			if _, exists := p.volumes[r.Volume]; r.Code == cluster.PlacementVolumeMissing && !exists && !slices.Contains(p.record.Volumes, r.Volume) {
				problems = append(problems, p.lacksOptIn(api.OptInOtherProjects, j.Fatal("volume %q is external", r.Volume))...)
			}
		}
	}
	return problems
}

// lacksOptIn completes the problem of a setting that needs the opt-in. It returns none if the project has that.
func (p *planner) lacksOptIn(optIn api.ProjectOptIn, problem project.Problem) []project.Problem {
	if !slices.Contains(p.request.MissingOptIns, string(optIn)) {
		return nil
	}
	problem.Text, problem.OptIn = problem.Text+", which needs the opt-in "+string(optIn), string(optIn)
	return []project.Problem{problem}
}

// isDegraded reports whether a running workload already has pods without a node, as after the loss of the
// node with a member's volume. That must not keep it, or other jobs, from being changed.
func (p *planner) isDegraded(j *selectedJob) bool {
	old := p.jobs[j.ID]
	return j.Pods != "" && !j.spec.IsBatch() && !old.Stop && old.JobSummary != nil && len(j.dryRun.FailedTGAllocs) > 0 &&
		old.JobSummary.Summary[j.spec.TaskGroups[0].Name].Queued > 0
}

// checkNodeSelector sets selectsNoNode for a DaemonSet that only its constraints keep off all nodes.
func (p *planner) checkNodeSelector(ctx context.Context, j *selectedJob) error {
	if j.Pods == "" || !isSelective(j.spec) || len(j.dryRun.FailedTGAllocs) > 0 {
		return nil
	}
	group := j.spec.TaskGroups[0].Name
	if j.dryRun.Annotations.DesiredTGUpdates[group] != (cluster.DesiredUpdates{}) {
		return nil
	}
	trial := p.trialSpec(j)
	trial.TaskGroups[0].Constraints = nil
	anywhere, err := p.client.PlanJob(ctx, trial, false)
	if err != nil {
		return err
	}
	if j.selectsNoNode = anywhere.Annotations.DesiredTGUpdates[group].Place > 0 || len(anywhere.FailedTGAllocs) > 0; j.selectsNoNode {
		p.warn(warning("DaemonSet %q selects no node, so it has no pods yet: label a node with `cluster node meta apply`", j.ID))
	}
	return nil
}

// isSelective reports whether the job is a system job whose first group has constraints.
func isSelective(job *cluster.Job) bool {
	return job.IsSystem() && len(job.TaskGroups[0].Constraints) > 0
}

// colocationNote explains why a writer of a shared volume has the constraints of other services, or is "".
func (p *planner) colocationNote(j *selectedJob) string {
	bound := j.BoundVolumes()
	i := slices.IndexFunc(bound, p.isShared)
	for _, group := range project.NodeGroups(p.bundle.Jobs) {
		if i < 0 || len(group.Jobs) < 2 || !slices.Contains(group.Jobs, j.Job) {
			continue
		}
		var services []string
		for _, member := range group.Jobs {
			services = append(services, member.Services...)
		}
		return fmt.Sprintf(". Shared volume %q is written from one node at a time, so %s need a common node: "+
			"change their placement, or mount the volume read-only", bound[i], strings.Join(services, ", "))
	}
	return ""
}

// planPlacement updates the job's dry run.
func (p *planner) planPlacement(ctx context.Context, j *selectedJob) (err error) {
	var constraints []cluster.Constraint
	bound := j.BoundVolumes()
	if i := slices.IndexFunc(bound, func(name string) bool { return !p.newVolumes[name].IsZero() }); i >= 0 {
		constraints = append(constraints, colocate.NodeConstraint("=", p.newVolumes[bound[i]]))
	}
	if j.dryRun, err = p.client.PlanJob(ctx, p.trialSpec(j, constraints...), true); isRefusal(err) || p.request.Unattended && isDenial(err) {
		problem := j.Fatal("%v", err)
		if cluster.ReasonOf(err) == cluster.ErrorUnlimitedMemory {
			problem.Code = project.ProblemUnlimitedMemory
		}
		return p.report(problem)
	}
	if err != nil {
		return err
	}
	if p.owns(j.ID) && slices.ContainsFunc(slices.Concat(j.ReplicaVolumes...), p.isMissing) {
		// The trial lacks the volumes of all replicas, so it would seem to replace the existing ones.
		actual, err := p.client.PlanJob(ctx, j.spec, true)
		if err != nil {
			return err
		}
		j.dryRun.Diff, j.dryRun.Annotations = actual.Diff, actual.Annotations
	}
	if p.plan.ImageNode.IsZero() && len(j.dryRun.Placements) > 0 {
		p.plan.ImageNode = j.dryRun.Placements[0].NodeID
	}
	return nil
}

// planStoredJob makes the dry run of a job that has no source in which to report problems. A missing opt-in
// is then a denial, as in a registration.
func planStoredJob(ctx context.Context, client Client, job *cluster.Job, diff bool) (*api.JobPlanResponse, error) {
	dryRun, err := client.PlanJob(ctx, job, diff)
	if err != nil {
		return nil, err
	}
	for _, found := range dryRun.AllProblems() {
		if found.Code == api.ProblemOptIn {
			return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied: %s: an operator can allow it in the web UI, or with `cluster project update NAME -allow %s`",
				found.Text, found.Subject)
		}
	}
	return dryRun, nil
}

// trialSpec returns the job for a dry run, without the volumes that are not ready yet. The constraints
// apply to its groups with data.
func (p *planner) trialSpec(j *selectedJob, constraints ...cluster.Constraint) *cluster.Job {
	job := *j.spec
	job.TaskGroups = slices.Clone(job.TaskGroups)
	for _, name := range j.dataGroups() {
		g := job.Group(name)
		requested := g.Volumes
		g.Volumes, g.Tasks, g.Constraints = maps.Clone(g.Volumes), slices.Clone(g.Tasks), slices.Concat(g.Constraints, constraints)
		maps.DeleteFunc(g.Volumes, func(_ string, v *cluster.VolumeRequest) bool {
			name := v.SourceFor(max(g.Count-1, 0))
			return p.isMissing(name) || isConverting(p.volumes[name]) || p.sharing[name] != nil && p.sharing[name].NeedsUnused()
		})
		for k := range g.Tasks {
			t := &g.Tasks[k]
			t.VolumeMounts = slices.DeleteFunc(slices.Clone(t.VolumeMounts),
				func(m cluster.VolumeMount) bool { return requested[m.Volume] != nil && g.Volumes[m.Volume] == nil })
		}
	}
	return &job
}

// dataGroups returns the groups that must run on the node with the job's volumes, host paths and Locality.
func (j *selectedJob) dataGroups() (names []string) {
	for i := range j.spec.TaskGroups {
		if g := &j.spec.TaskGroups[i]; len(j.HostPaths)+len(g.Volumes) > 0 || j.Locality.Service != "" {
			names = append(names, g.Name)
		}
	}
	return names
}

// keptPorts returns api.Colocation.KeptPorts for this plan.
func (p *planner) keptPorts() map[string][]int {
	kept := map[string][]int{}
	for _, id := range p.plan.Remove {
		kept[id] = nil
	}
	for _, j := range p.selected {
		var ports []int
		for i := range j.spec.TaskGroups {
			for _, port := range j.spec.TaskGroups[i].PortRequests() {
				ports = append(ports, int(port.Value))
			}
		}
		kept[j.ID] = ports
	}
	return kept
}

func isRefusal(err error) bool {
	return cluster.CodeOf(err) == cluster.CodeRejected || cluster.CodeOf(err) == cluster.CodeInvalid
}

// isDenial reports whether the token lacks a permission, or its project an opt-in.
func isDenial(err error) bool { return cluster.CodeOf(err) == cluster.CodeForbidden }

// This file chooses the nodes for a Compose project's data, and checks before anything starts that
// each service can run.

package composecmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/display"
	"github.com/cluster/cluster/cmd/internal/resolve"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// maxNodeTrials limits the nodes that are tried for a group of services with data.
const maxNodeTrials = 20

// chooseNodes chooses one node for each group of services that share data, if the group needs new
// volumes or is the first to use host paths.
func (d *composeDeployer) chooseNodes() (err error) {
	var requested cluster.ID
	if name := d.String("node"); name != "" {
		if requested, err = resolve.NodeID(d.Context, d.client, name); err != nil {
			return err
		}
	}
	d.newVolumes = map[string]cluster.ID{}
	all := slices.Clone(d.result.Jobs)
	if d.result.OneOff != nil {
		all = append(all, d.result.OneOff)
	}
	for _, group := range composeplan.NodeGroups(all) {
		jobs := slices.DeleteFunc(slices.Clone(d.jobs), func(j *composeJob) bool { return !slices.Contains(group.Jobs, j.Job) })
		if len(jobs) == 0 {
			continue
		}
		if err := d.chooseNode(group, jobs, requested); err != nil {
			return err
		}
	}
	return nil
}

func (d *composeDeployer) chooseNode(group composeplan.NodeGroup, jobs []*composeJob, requested cluster.ID) error {
	if group.HostPaths {
		if err := d.checkPinnedNode(requested); err != nil {
			return err
		}
	}
	node, err := d.nodeWithData(group)
	if err != nil {
		return err
	}
	var missing []string
	for _, j := range jobs {
		for _, name := range j.Volumes {
			if d.isMissing(name) {
				missing = append(missing, name)
			}
		}
	}
	if node = cmp.Or(node, requested); node.IsZero() && (len(missing) > 0 || group.HostPaths) {
		if node, err = d.findNode(jobs, group.HostPaths); err != nil {
			return err
		}
	}
	for _, name := range missing {
		d.newVolumes[name] = node
	}
	if group.HostPaths && d.record.Node.IsZero() {
		d.record.Node, d.record.NodeName, d.newPin = node, resolve.NodeName(d.Context, d.client, node), true
	}
	return nil
}

// isMissing reports whether the project must create the volume.
func (d *composeDeployer) isMissing(volume string) bool {
	_, exists := d.volumes[volume]
	return !exists && (d.result.Volumes[volume] == nil || !d.result.Volumes[volume].External)
}

// checkPinnedNode fails if the node with the project's host paths is unavailable. If the user requests
// another node, it forgets the recorded one.
func (d *composeDeployer) checkPinnedNode(requested cluster.ID) error {
	switch {
	case d.record.Node.IsZero():
		return nil
	case !requested.IsZero() && requested != d.record.Node:
		d.record.Node = cluster.ID{}
		if d.dryRun {
			return nil
		}
		return d.ask(fmt.Sprintf("The data in the project's host paths stays on node %s unless you have copied it. Use node %s from now on?", d.record.NodeName, resolve.NodeName(d.Context, d.client, requested)))
	}
	node, _, err := d.client.Node(d.Ctx(), d.record.Node, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeNotFound || err == nil && !node.Alive() {
		return cluster.Errorf(cluster.CodeUnavailable, "node %s has the data in the host paths of project %q and is down, so nothing was changed: "+
			"start it, or restore the data on another node and pass --node NAME", d.record.NodeName, d.name)
	}
	return nil // without permission to read the node, the plan fails instead
}

// nodeWithData returns the node that has the group's existing volumes and host paths, or zero.
func (d *composeDeployer) nodeWithData(group composeplan.NodeGroup) (node cluster.ID, err error) {
	holder := ""
	if group.HostPaths {
		node, holder = d.record.Node, "the host paths"
	}
	for _, name := range group.Volumes {
		v, exists := d.volumes[name]
		switch {
		case !exists || v.NodeID == node:
		case node.IsZero():
			node, holder = v.NodeID, fmt.Sprintf("volume %q", name)
		default:
			there := resolve.NodeName(d.Context, d.client, node)
			return node, fmt.Errorf("place project %q: volume %q is on node %s, but its services also need %s on node %s: run `cluster volume move %s -to %s`",
				d.name, name, resolve.NodeName(d.Context, d.client, v.NodeID), holder, there, cli.ShellQuote(name), cli.ShellQuote(there))
		}
	}
	return node, nil
}

// findNode returns a node that can run all of the jobs. For host paths it prefers the node of the agent
// that the command talks to, where the user is most likely to have them.
func (d *composeDeployer) findNode(jobs []*composeJob, hostPaths bool) (cluster.ID, error) {
	if hostPaths {
		if self, err := resolve.SelfNodeID(d.Context, d.client); err == nil {
			if fits, err := d.fitOn(jobs, self); fits || err != nil {
				return self, err
			}
		}
	}
	var excluded []cluster.Constraint
	for range maxNodeTrials {
		plan, err := d.dryRunJob(jobs[0], d.trialSpec(jobs[0], true, excluded...))
		if err != nil {
			return cluster.ID{}, err
		}
		if len(plan.Placements) == 0 {
			break
		}
		node := plan.Placements[0].NodeID
		if fits, err := d.fitOn(jobs, node); fits || err != nil {
			return node, err
		}
		excluded = append(excluded, nodeConstraint("!=", node))
	}
	if err := d.checkPlacements(); err != nil {
		return cluster.ID{}, err
	}
	var names []string
	for _, j := range jobs {
		names = append(names, j.Services...)
	}
	return cluster.ID{}, fmt.Errorf("place project %q: %s must run on the node that has their data, but no single node can run all their containers: "+
		"check their ports, replicas and placement, or see why a node does not fit with --node NAME", d.name, strings.Join(names, ", "))
}

// fitOn reports whether the node can run each of the jobs.
func (d *composeDeployer) fitOn(jobs []*composeJob, node cluster.ID) (bool, error) {
	for _, j := range jobs {
		plan, err := d.dryRunJob(j, d.trialSpec(j, true, nodeConstraint("=", node)))
		if err != nil || d.isUnplaceable(plan) {
			return false, err
		}
	}
	return true, nil
}

func nodeConstraint(operator string, node cluster.ID) cluster.Constraint {
	return cluster.Constraint{LTarget: "${node.unique.id}", Operand: operator, RTarget: node.String()}
}

// trialSpec returns the job for a plan, without the volumes that do not exist yet. With mustPlace,
// it has at least one replica, and counts as changed.
func (d *composeDeployer) trialSpec(j *composeJob, mustPlace bool, constraints ...cluster.Constraint) *cluster.Job {
	job := *j.spec
	job.TaskGroups = slices.Clone(job.TaskGroups)
	g := &job.TaskGroups[0]
	g.Volumes, g.Tasks, g.Constraints = maps.Clone(g.Volumes), slices.Clone(g.Tasks), slices.Concat(g.Constraints, constraints)
	maps.DeleteFunc(g.Volumes, func(_ string, v *cluster.VolumeRequest) bool {
		return d.isMissing(v.SourceFor(max(g.Count-1, 0)))
	})
	for i := range g.Tasks {
		g.Tasks[i].VolumeMounts = slices.DeleteFunc(slices.Clone(g.Tasks[i].VolumeMounts), func(m cluster.VolumeMount) bool { return g.Volumes[m.Volume] == nil })
	}
	if mustPlace {
		g.Count, g.Meta = max(g.Count, 1), map[string]string{"trial": "true"}
	}
	return &job
}

// dryRunJob plans a variant of the job. It reports a refusal as a problem of the job's service.
func (d *composeDeployer) dryRunJob(j *composeJob, spec *cluster.Job) (*api.JobPlanResponse, error) {
	plan, err := d.client.PlanJob(d.Ctx(), spec, true)
	if code := cluster.CodeOf(err); err != nil && (code == cluster.CodeRejected || code == cluster.CodeInvalid) {
		text := strings.Replace(err.Error(), "(memory_hard_limit = -1)", "(mem_limit is not set)", 1)
		return nil, d.report([]compose.Problem{j.Problem("", text, true)})
	}
	return plan, err
}

// planJob updates the job's plan.
func (d *composeDeployer) planJob(j *composeJob) (err error) {
	var constraints []cluster.Constraint
	if i := slices.IndexFunc(j.Volumes, func(name string) bool { return !d.newVolumes[name].IsZero() }); i >= 0 {
		constraints = append(constraints, nodeConstraint("=", d.newVolumes[j.Volumes[i]]))
	}
	if j.plan, err = d.dryRunJob(j, d.trialSpec(j, false, constraints...)); err != nil {
		return err
	}
	for _, placement := range j.plan.Placements {
		d.nodes = append(d.nodes, placement.NodeID)
	}
	return nil
}

// checkPlacements reports what keeps any of the jobs from running.
func (d *composeDeployer) checkPlacements() error {
	var problems []compose.Problem
	for _, j := range d.jobs {
		if err := d.planJob(j); err != nil {
			return err
		}
		problems = append(problems, d.planProblems(j, j.plan)...)
	}
	return d.report(problems)
}

// isUnplaceable reports whether a plan has placement failures, other than for a port that another job
// of the project is about to release.
func (d *composeDeployer) isUnplaceable(plan *api.JobPlanResponse) bool {
	for _, failure := range plan.FailedTGAllocs {
		released := false
		for dimension, holder := range failure.PortHolders {
			released = released || d.releases(holder, dimension)
		}
		if !released {
			return true
		}
	}
	return false
}

// releases reports whether the holder of a port, as a placement failure describes both, is a job that
// this run removes or changes not to have that port.
func (d *composeDeployer) releases(holder, dimension string) bool {
	holds := func(id string) bool { return strings.HasPrefix(holder, fmt.Sprintf("job %q", id)) }
	return slices.ContainsFunc(d.remove, holds) || slices.ContainsFunc(d.jobs, func(j *composeJob) bool {
		return holds(j.ID) &&
			!slices.ContainsFunc(j.spec.TaskGroups[0].PortRequests(), func(p cluster.PortRequest) bool { return fmt.Sprint(p.Value) == portInDimension(dimension) })
	})
}

// portInDimension returns the port number that ends the name of an exhausted dimension.
func portInDimension(dimension string) string {
	return dimension[strings.LastIndexByte(dimension, '=')+1:]
}

// planProblems converts a plan's warnings and placement failures to problems of the project.
func (d *composeDeployer) planProblems(j *composeJob, plan *api.JobPlanResponse) (problems []compose.Problem) {
	unplaceable := d.isUnplaceable(plan) || len(display.GroupsWithoutNodes(j.spec, plan.Annotations.DesiredTGUpdates)) > 0
	explained := false
	for i, line := range strings.Split(plan.Warnings, "\n") {
		at := cluster.PathOf(line)
		text := strings.TrimPrefix(line, string(at)+": ")
		if line == "" || line == cluster.RefusalNote || strings.Contains(text, fmt.Sprintf("%q", j.Variable)) { // `up` stores the variable
			continue
		}
		_, option, unrunnable := strings.Cut(text, "no node can run this, so the group will wait for one that can: ")
		if unrunnable {
			_, option, _ = strings.Cut(option, ": ")
			text, explained = "no node can run this: "+option, true
		}
		problem := j.Problem(at, text, i < plan.Refused || unrunnable && unplaceable)
		if last := &problem.Key[len(problem.Key)-1]; *last == "labels" && strings.HasPrefix(text, "ingress.") {
			*last = "x-cluster"
		}
		problems = append(problems, problem)
	}
	if !unplaceable {
		return problems
	}
	failure := plan.FailedTGAllocs[j.Services[0]]
	if j.DockerSocket != "" && slices.ContainsFunc(slices.Collect(maps.Keys(failure.ConstraintFiltered)), func(c string) bool { return strings.Contains(c, "driver.docker.version") }) {
		text := "the Docker socket needs a node with Docker Engine, and no suitable node has it: install Docker on one, or remove the mount"
		if compose.IsDockerTraefik(d.source.Services[j.DockerSocket]) {
			text += ". To replace Traefik with the ingress, which reads the same labels, pass --use-ingress"
		}
		return append(problems, compose.Problem{Key: []string{"services", j.DockerSocket, "volumes", "/docker.sock"}, Text: text, Fatal: true})
	}
	if explained {
		return problems
	}
	for _, dimension := range slices.Sorted(maps.Keys(failure.PortHolders)) {
		problems = append(problems, j.Problem(cluster.Path("").Field("port"), fmt.Sprintf(
			"port %s is in use by %s, and no other node can run the service: publish another port, or route a host name to it with x-cluster: { host: … }",
			portInDimension(dimension), failure.PortHolders[dimension]), true))
	}
	if len(failure.PortHolders) > 0 {
		return problems
	}
	return append(problems, j.Problem("", "no node can run it: "+cmp.Or(strings.Join(failure.Reasons(d.namespace), "; "), "none meets its requirements"), true))
}

// printHostPaths says which services are tied to the node with the host paths.
func (d *composeDeployer) printHostPaths() {
	var services, paths []string
	for _, j := range d.jobs {
		if len(j.HostPaths) > 0 {
			services = append(services, j.Services...)
		}
		for _, source := range j.HostPaths {
			paths = appendUnique(paths, source)
		}
	}
	if len(paths) == 0 {
		return
	}
	d.Out.Line("Host paths on node %s: %s", d.record.NodeName, strings.Join(paths, ", "))
	d.Out.Line("  No failover for %s: they always run on that node.", strings.Join(services, ", "))
	if d.newPin {
		d.Out.Line("  --node NAME chooses another node. --paths-as-volumes makes the paths volumes, which can be backed up and moved.")
	}
}

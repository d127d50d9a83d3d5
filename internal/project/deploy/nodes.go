// This file chooses the nodes for a project's data.

package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/colocate"
	"github.com/cluster/cluster/server/api"
)

// chooseNodes chooses one node for each group of services that share data, if the group needs new
// volumes, is the first to use host paths, or starts several writers of a shared volume. Services that
// need a particular host decide for the groups that they belong to.
func (p *planner) chooseNodes(ctx context.Context) error {
	if err := p.releasePins(ctx); err != nil {
		return err
	}
	for _, related := range project.LocalityGroups(p.allJobs()) {
		pinned, err := p.pinGroup(ctx, related)
		if err != nil {
			return err
		}
		for _, group := range project.NodeGroups(related.Jobs) {
			if err := p.chooseNode(ctx, group, cmp.Or(pinned, p.request.Node)); err != nil {
				return err
			}
		}
	}
	return nil
}

// allJobs returns the bundle's jobs, including the one-off job.
func (p *planner) allJobs() []*project.Job {
	all := slices.Clone(p.bundle.Jobs)
	if p.bundle.OneOff != nil {
		all = append(all, p.bundle.OneOff)
	}
	return all
}

func (p *planner) selectedIn(group project.NodeGroup) []*selectedJob {
	return slices.DeleteFunc(slices.Clone(p.selected), func(j *selectedJob) bool { return !slices.Contains(group.Jobs, j.Job) })
}

// missingVolumes returns the volumes that must be created on the node of the jobs.
func (p *planner) missingVolumes(jobs []*selectedJob) (missing []string) {
	for _, j := range jobs {
		for _, name := range j.BoundVolumes() {
			if p.isMissing(name) {
				missing = lists.AppendUnique(missing, name)
			}
		}
	}
	return missing
}

// describeDistantData says that the group's volumes keep it from the requested node.
func (p *planner) describeDistantData(ctx context.Context, group project.NodeGroup, node cluster.ID) string {
	var commands []string
	target := p.nodeName(ctx, p.request.Node)
	for _, name := range group.Volumes {
		if v := p.volumes[name]; v.NodeID == node && v.Share == nil {
			commands = append(commands, fmt.Sprintf("`cluster volume move%s %s -to %s`",
				p.namespaceArgument(), cluster.ShellWord(name), cluster.ShellWord(target)))
		}
	}
	stop := ""
	if group.HostPaths || !p.pinnedNode(group).IsZero() { // a volume cannot move away from a job's constraint
		stop = "stop the services that use it and "
	}
	return fmt.Sprintf("service %q cannot run on node %s, because its data is on node %s: to move that, first %srun %s",
		group.Jobs[0].Services[0], target, p.nodeName(ctx, node), stop, strings.Join(commands, " and "))
}

func (p *planner) chooseNode(ctx context.Context, group project.NodeGroup, requested cluster.ID) error {
	jobs := p.selectedIn(group)
	if len(jobs) == 0 {
		return nil
	}
	if group.HostPaths {
		if err := p.checkPinnedNode(ctx, requested); err != nil {
			return err
		}
	}
	node, err := p.nodeWithData(ctx, group)
	if err != nil {
		return err
	}
	if !node.IsZero() && !p.request.Node.IsZero() && node != p.request.Node {
		p.warn(warning("%s", p.describeDistantData(ctx, group, node)))
	}
	missing, writers := p.missingVolumes(jobs), p.startingWriters(group, jobs)
	if node = cmp.Or(node, requested); node.IsZero() && (len(missing)+len(writers) > 0 || group.HostPaths) {
		local := group.HostPaths || slices.ContainsFunc(missing, p.replacesPathInPlace)
		if node, err = p.findNode(ctx, jobs, missing, local); err != nil {
			return err
		}
	}
	for _, name := range missing {
		p.newVolumes[name] = node
	}
	for _, id := range writers {
		p.plan.Record.WriterNodes[id] = node
	}
	if group.HostPaths && p.plan.Record.Node.IsZero() {
		p.plan.Record.Node, p.plan.Record.NodeName, p.plan.NewNode = node, p.nodeName(ctx, node), true
	}
	return nil
}

func (p *planner) replacesPathInPlace(volume string) bool {
	v := p.bundle.Volumes[volume]
	return v != nil && p.plan.Record.Paths[v.Path].WasInPlace
}

// startingWriters returns the group's jobs that write to a shared volume, if the first allocation to
// start will decide the node for others. While one of them runs, the scheduler keeps them together.
func (p *planner) startingWriters(group project.NodeGroup, selected []*selectedJob) (ids []string) {
	several := slices.ContainsFunc(selected, func(j *selectedJob) bool {
		return slices.ContainsFunc(j.spec.TaskGroups, func(g cluster.TaskGroup) bool { return g.Count > 1 })
	})
	services := slices.DeleteFunc(slices.Clone(group.Jobs), func(j *project.Job) bool { return j == p.bundle.OneOff })
	for _, j := range services {
		if !slices.ContainsFunc(j.BoundVolumes(), p.isShared) {
			continue
		}
		if deployed, exists := p.jobs[j.ID]; exists && !deployed.Stop {
			return nil
		}
		ids = append(ids, j.ID)
	}
	if !several && len(services) < 2 {
		return nil
	}
	return ids
}

// checkPinnedNode fails if the node with the project's host paths is unavailable. If the user requests
// another node, it forgets the recorded one.
func (p *planner) checkPinnedNode(ctx context.Context, requested cluster.ID) error {
	switch {
	case p.plan.Record.Node.IsZero():
		return nil
	case !requested.IsZero() && requested != p.plan.Record.Node:
		earlier, name := p.record.NodeName, p.nodeName(ctx, requested)
		if earlier == name { // a replacement
			earlier, name = earlier+" ("+p.plan.Record.Node.Short()+")", name+" ("+requested.Short()+")"
		}
		p.plan.Record.Node = cluster.ID{}
		p.confirm(project.ConfirmNode, "The data in the project's host paths stays on node %s unless you have copied it. "+
			"Use node %s from now on?", earlier, name)
		return nil
	}
	node, _, err := p.client.Node(ctx, p.plan.Record.Node, api.Query{})
	if isNotFound(err) {
		return cluster.Errorf(cluster.CodeUnavailable, "the data in the host paths of project %q was on node %s (%s), which was removed from the cluster, "+
			"so nothing was changed: restore the data on another node and pass %s", p.config.Name, p.record.NodeName, p.plan.Record.Node.Short(), p.config.Terms.Node)
	}
	if err == nil && !node.Alive() {
		return cluster.Errorf(cluster.CodeUnavailable, "node %s has the data in the host paths of project %q "+
			"and is down, so nothing was changed: "+
			"start it, or restore the data on another node and pass %s", p.record.NodeName, p.config.Name, p.config.Terms.Node)
	}
	if err != nil && !isDenial(err) { // without permission to read the node, the dry run fails instead
		return fmt.Errorf("read node %s: %w", p.record.NodeName, err)
	}
	return nil
}

// nodeWithData returns the node that has the group's existing volumes and host paths, or zero.
func (p *planner) nodeWithData(ctx context.Context, group project.NodeGroup) (node cluster.ID, err error) {
	holder := ""
	if group.HostPaths {
		node, holder = p.plan.Record.Node, "the host paths"
	}
	for _, name := range group.Volumes {
		v, exists := p.volumes[name]
		switch {
		case !exists || v.Share != nil || v.NodeID == node:
		case node.IsZero():
			node, holder = v.NodeID, fmt.Sprintf("volume %q", name)
		default:
			there := p.nodeName(ctx, node)
			return node, fmt.Errorf("place project %q: volume %q is on node %s, but its services also need %s on node %s: "+
				"run `cluster volume move %s -to %s`",
				p.config.Name, name, p.nodeName(ctx, v.NodeID), holder, there, cluster.ShellWord(name), cluster.ShellWord(there))
		}
	}
	return node, nil
}

// findNode returns a node that can run all of the jobs, and hold the new volumes. If local is set,
// it prefers the node of the client's agent, where the user is most likely to have paths and devices.
func (p *planner) findNode(ctx context.Context, jobs []*selectedJob, volumes []string, local bool) (cluster.ID, error) {
	volumes = slices.DeleteFunc(slices.Clone(volumes), p.isShared)
	c := api.Colocation{Groups: map[string][]string{}, Volume: cmp.Or(volumes...), KeptPorts: p.keptPorts(), PlannedVolumes: p.plannedVolumes()}
	p.addReplication(&c, volumes)
	c.Prefer = p.plan.Record.WriterNodes[jobs[0].ID]
	if local {
		var err error
		if c.Prefer, err = p.agentNode(ctx); err != nil {
			return cluster.ID{}, err
		}
	}
	var specs []*cluster.Job
	var services []string
	for _, j := range jobs {
		specs, services, c.Groups[j.ID] = append(specs, p.trialSpec(j)), append(services, j.Services...), j.dataGroups()
	}
	node, secondary, err := p.colocateJobs(ctx, specs, c)
	for _, name := range volumes {
		p.secondaries[name] = secondary
	}
	if err == nil && !node.IsZero() || err != nil && !isRefusal(err) && !isDenial(err) {
		return node, err
	}
	if err := cmp.Or(p.checkPlacements(ctx), err); err != nil { // the former has positions and remedies
		return node, err
	}
	return node, fmt.Errorf("place project %q: %s must run on one node, because they share data or localhost, "+
		"but no single node can run all their containers: check their ports, replicas and placement, "+
		"or see why a node does not fit with %s",
		p.config.Name, strings.Join(services, ", "), p.config.Terms.Node)
}

// plannedVolumes returns api.Colocation.PlannedVolumes for the nodes that were chosen so far.
func (p *planner) plannedVolumes() []cluster.ID {
	return slices.DeleteFunc(lists.Sorted(maps.Values(p.newVolumes), cluster.ID.Compare), cluster.ID.IsZero)
}

// colocateJobs leaves the choice to the servers. If they are too old, or the request too large, it
// makes the same search with a request for each dry run.
func (e *Engine) colocateJobs(ctx context.Context, jobs []*cluster.Job, c api.Colocation) (node, secondary cluster.ID, err error) {
	node, secondary, err = e.client.ColocateJobsOnPair(ctx, jobs, c)
	if errors.Is(err, errors.ErrUnsupported) && c.Replication != nil {
		return node, secondary, api.ErrNoReplication
	}
	if !errors.Is(err, errors.ErrUnsupported) && cluster.CodeOf(err) != cluster.CodeTooLarge {
		return node, secondary, err
	}
	dryRun := func(job *cluster.Job) (*api.JobPlanResponse, error) { return e.client.PlanJob(ctx, job, false) }
	for node, err := range colocate.Candidates(jobs, c, dryRun) {
		return node, cluster.ID{}, err
	}
	return cluster.ID{}, cluster.ID{}, nil
}

// agentNode returns the node of the agent that the client talks to. It is zero if the agent runs no
// client, or the token may not read the agent.
func (e *Engine) agentNode(ctx context.Context) (id cluster.ID, _ error) {
	self, err := e.client.AgentSelf(ctx)
	if isDenial(err) {
		return id, nil
	}
	if err != nil {
		return id, fmt.Errorf("read the agent's node: %w", err)
	}
	id, _ = cluster.ParseID(self.Stats["client"]["node_id"])
	return id, nil
}

// This file chooses the nodes for services that need a particular host, such as for a device.

package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
)

// releasePins forgets the pins that contradict a node that the files now require of a peer.
func (p *planner) releasePins(ctx context.Context) error {
	pins := p.plan.Record.Pins
	for _, group := range project.LocalityGroups(p.allJobs()) {
		i := slices.IndexFunc(group.Jobs, func(j *project.Job) bool { return j.Locality.Node != "" })
		for _, j := range group.Jobs {
			if i >= 0 && pins[j.Locality.Service].NodeName != group.Jobs[i].Locality.Node {
				delete(pins, j.Locality.Service)
			}
		}
	}
	return p.retranslate()
}

// pinGroup chooses a node for a locality group, unless it has one or is deployed without one. It returns
// zero if it has chosen none.
func (p *planner) pinGroup(ctx context.Context, group project.NodeGroup) (node cluster.ID, err error) {
	jobs, requested := p.selectedIn(group), p.request.Node
	local := slices.DeleteFunc(slices.Clone(jobs), func(j *selectedJob) bool { return j.Locality.Service == "" })
	if len(local) == 0 {
		return node, nil
	}
	pinned := p.pinnedNode(group)
	if !slices.ContainsFunc(local, func(j *selectedJob) bool {
		return pinned.IsZero() || p.plan.Record.Pins[j.Locality.Service].Node != cmp.Or(requested, pinned)
	}) {
		p.setPins(ctx, group, pinned)
		return node, nil
	}
	running, established, err := p.deployedNodes(ctx, group, local)
	if err != nil {
		return node, err
	}
	if established && (requested.IsZero() || slices.Equal(running, []cluster.ID{requested})) {
		p.warnOfSeparatedPeers(local, running)
		return node, nil
	}
	if group.HostPaths {
		if err := p.checkPinnedNode(ctx, requested); err != nil {
			return node, err
		}
	}
	if node, err = p.nodeWithData(ctx, group); err != nil {
		return node, err
	}
	if !node.IsZero() && !requested.IsZero() && node != requested {
		if established || !slices.ContainsFunc(local, func(j *selectedJob) bool { return j.Locality.Requires(project.Pin{}) }) {
			return cluster.ID{}, nil // chooseNode warns of it
		}
		return node, fmt.Errorf("place project %q: %s", p.config.Name, p.describeDistantData(ctx, group, node))
	}
	if node = cmp.Or(node, requested, pinned, cmp.Or(running...)); node.IsZero() {
		if node, err = p.findNode(ctx, jobs, p.missingVolumes(jobs), true); err != nil {
			return node, err
		}
	}
	p.setPins(ctx, group, node)
	return node, nil
}

// pinnedNode returns the node to which a job of the group is pinned, or zero. Devices take precedence.
func (p *planner) pinnedNode(group project.NodeGroup) (node cluster.ID) {
	for _, j := range group.Jobs {
		if pin, pinned := p.plan.Record.Pins[j.Locality.Service]; pinned && (node.IsZero() || len(j.Locality.Devices) > 0) {
			node = pin.Node
		}
	}
	return node
}

// deployedNodes returns the nodes that run the group's jobs with a Locality, other than those that get
// a new device. established means that the selected ones are deployed without ever having had a pin, as
// releases up to 0.3.0 did. A pin could then only change services that work.
func (p *planner) deployedNodes(ctx context.Context, group project.NodeGroup, selected []*selectedJob) (
	nodes []cluster.ID, established bool, err error) {
	established = true
	for _, j := range group.Jobs {
		if j.Locality.Service == "" {
			continue
		}
		deployed, err := p.deployedJob(ctx, j.Locality.Service)
		if err != nil {
			return nil, false, err
		}
		if _, pinned := p.record.Pins[j.Locality.Service]; pinned {
			established = false
			continue
		}
		if deployed == nil || !hasDevices(deployed, j.Locality.Devices) {
			established = established && !slices.ContainsFunc(selected, func(s *selectedJob) bool { return s.Job == j })
			continue
		}
		allocs, _, err := p.client.JobAllocations(ctx, deployed.ID, false, p.query())
		if err != nil {
			return nil, false, err
		}
		for _, a := range allocs {
			if a.DesiredStatus == cluster.DesiredRun && !a.ClientStatus.Terminal() {
				nodes = lists.AppendUnique(nodes, a.NodeID)
			}
		}
	}
	return nodes, established, nil
}

// deployedJob returns the registered job of a service, or nil.
func (p *planner) deployedJob(ctx context.Context, service string) (*cluster.Job, error) {
	id := project.JobID(p.config.Name, service)
	if j := p.bundle.Job(service); j != nil {
		id = j.ID
	}
	if !p.owns(id) {
		return nil, nil
	}
	job, _, err := p.client.Job(ctx, id, p.query())
	if isNotFound(err) {
		return nil, nil
	}
	return job, err
}

// hasDevices reports whether the job's tasks have all of the host's devices.
func hasDevices(job *cluster.Job, paths []string) bool {
	missing := slices.Clone(paths)
	for _, g := range job.TaskGroups {
		for _, task := range g.Tasks {
			var devices []map[string]any
			text, _ := json.Marshal(task.Config["devices"]) // its Go type depends on how the job was decoded
			_ = json.Unmarshal(text, &devices)              // any other form is not that of a project's job
			for _, device := range devices {
				missing = slices.DeleteFunc(missing, func(path string) bool { return device["host_path"] == path })
			}
		}
	}
	return len(missing) == 0
}

func (p *planner) warnOfSeparatedPeers(jobs []*selectedJob, running []cluster.ID) {
	var services, shared []string
	for _, j := range jobs {
		if len(j.Locality.Peers) > 0 {
			services, shared = lists.AppendUnique(services, j.Locality.Service), lists.AppendUnique(shared, j.Locality.Shared())
		}
	}
	if len(running) > 1 && len(services) > 1 {
		p.warn(warning("%s run on different nodes, so they cannot reach each other through %s: to move them to one node, pass %s",
			strings.Join(services, ", "), strings.Join(shared, ", "), p.config.Terms.Node))
	}
}

// setPins pins those jobs of the group that are selected or have a pin.
func (p *planner) setPins(ctx context.Context, group project.NodeGroup, node cluster.ID) {
	for _, j := range group.Jobs {
		key := j.Locality.Service
		old, pinned := p.plan.Record.Pins[key]
		selected := slices.ContainsFunc(p.selected, func(s *selectedJob) bool { return s.Job == j })
		if key == "" || !pinned && !selected || pinned && j == p.bundle.OneOff && old.Node == node {
			continue
		}
		pin := project.Pin{Node: node, NodeName: old.NodeName, FailsOver: len(j.Locality.Peers) > 0 && p.failsOver(j)}
		if node != old.Node {
			pin.NodeName = p.nodeName(ctx, node)
		}
		if p.plan.Record.Pins[key] = pin; pin != old {
			p.plan.Pins = append(p.plan.Pins, project.PinStep{Locality: j.Locality, Pin: pin})
		}
	}
}

// failsOver reports whether the job has volumes, and all can follow it to another node.
func (p *planner) failsOver(j *project.Job) bool {
	return len(j.Volumes) > 0 && len(j.HostPaths) == 0 && !slices.ContainsFunc(j.Volumes, func(name string) bool {
		return !p.isShared(name) && p.volumes[name].Replication == nil && !p.replicationOf(p.bundle.Volumes[name]).Replicated()
	})
}

// pinNote explains why a job can only run on one node, or is "".
func (p *planner) pinNote(j *selectedJob) string {
	pin, pinned := p.plan.Record.Pins[j.Locality.Service]
	if !pinned || !j.Locality.Requires(pin) {
		return ""
	}
	return fmt.Sprintf(". It must run on node %s, because %s: choose another node with %s", pin.NodeName, j.Locality.Reason(), p.config.Terms.Node)
}

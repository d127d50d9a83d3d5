// This file spreads the volumes of a job's replicas over nodes.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/colocate"
	"github.com/cluster/cluster/server/api"
)

// chooseReplicaNodes chooses the nodes for the new volumes in Job.ReplicaVolumes.
func (p *planner) chooseReplicaNodes(ctx context.Context) error {
	for _, j := range p.selected {
		var used []cluster.ID
		for _, volumes := range j.ReplicaVolumes {
			node, err := p.nodeWithData(ctx, project.NodeGroup{Volumes: volumes})
			if err != nil {
				return err
			}
			for _, name := range volumes { // another job that mounts it has chosen its node
				node = cmp.Or(node, p.newVolumes[name])
			}
			used = append(used, node)
		}
		for i, volumes := range j.ReplicaVolumes {
			missing := slices.DeleteFunc(slices.Clone(volumes), func(name string) bool { return !p.isMissing(name) || p.isShared(name) })
			if len(missing) > 0 && used[i].IsZero() {
				node, err := p.findReplicaNode(ctx, j, missing, used)
				if err != nil {
					return err
				}
				used[i] = node
			}
			for _, name := range missing {
				p.newVolumes[name] = used[i]
			}
		}
	}
	return nil
}

// findReplicaNode returns a node for one replica of the job. It prefers the nodes that occur least
// often in used. The node of the request applies only to a single replica.
func (p *planner) findReplicaNode(ctx context.Context, j *selectedJob, volumes []string, used []cluster.ID) (cluster.ID, error) {
	replicas := map[cluster.ID]int{}
	for _, node := range used {
		if !node.IsZero() {
			replicas[node]++
		}
	}
	c := api.Colocation{Groups: map[string][]string{j.ID: j.dataGroups()}, Volume: volumes[0], KeptPorts: p.keptPorts(), PlannedVolumes: p.plannedVolumes()}
	p.addReplication(&c, volumes)
	var requested []cluster.Constraint
	if !p.request.Node.IsZero() && len(j.ReplicaVolumes) == 1 {
		requested = append(requested, colocate.NodeConstraint("=", p.request.Node))
	}
	for most := 0; ; most++ {
		var excluded []cluster.Constraint
		for _, node := range lists.Sorted(maps.Keys(replicas), cluster.ID.Compare) {
			if replicas[node] > most {
				excluded = append(excluded, colocate.NodeConstraint("!=", node))
			}
		}
		node, secondary, err := p.colocateJobs(ctx, []*cluster.Job{oneReplica(p.trialSpec(j, slices.Concat(requested, excluded)...))}, c)
		if err == nil && !node.IsZero() {
			for _, name := range volumes {
				p.secondaries[name] = secondary
			}
			return node, nil
		}
		if len(excluded) == 0 || err != nil && !isRefusal(err) {
			return node, cmp.Or(p.checkPlacements(ctx), err, fmt.Errorf("place volume %q: no node can run job %q and hold it", volumes[0], j.ID))
		}
	}
}

// oneReplica modifies a trialSpec so that each group has one allocation and no volumes.
func oneReplica(job *cluster.Job) *cluster.Job {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for k := range g.Tasks {
			t := &g.Tasks[k]
			t.VolumeMounts = slices.DeleteFunc(t.VolumeMounts, func(m cluster.VolumeMount) bool { return g.Volumes[m.Volume] != nil })
		}
		g.Count, g.Scaling, g.Volumes = 1, nil, nil
	}
	return job
}

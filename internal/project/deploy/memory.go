// This file decides which services reserve their whole memory limit.

package deploy

import (
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// quotaLeft returns what the namespace's quota has left, by the name of each resource that it limits.
func (p *planner) quotaLeft(ctx context.Context) (map[string]int, error) {
	usage, _, err := p.client.NamespaceUsage(ctx, p.config.Namespace, api.Query{})
	if isNotFound(err) { // the dry runs report a missing namespace
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the quota of namespace %q: %w", p.config.Namespace, err)
	}
	left := map[string]int{}
	for _, share := range usage.Resources {
		if share.Left != nil {
			left[share.Name] = *share.Left
		}
	}
	return left, nil
}

// planMemoryLimits updates Record.UnreservedLimits. A limit stays a reservation under a memory quota,
// which counts only reservations, and in a service that is deployed that way.
func (p *planner) planMemoryLimits(ctx context.Context) error {
	var services []string
	for _, j := range p.selected {
		services = append(services, j.MemoryLimits...)
	}
	if len(services) == 0 {
		return nil
	}
	left, err := p.quotaLeft(ctx)
	unknown := cluster.CodeOf(err) == cluster.CodeForbidden
	if err != nil && !unknown {
		return err
	}
	record := &p.plan.Record
	if _, limited := left["memory"]; limited {
		record.UnreservedLimits = slices.DeleteFunc(record.UnreservedLimits, func(name string) bool { return slices.Contains(services, name) })
		return nil
	}
	for _, name := range services {
		if unknown || slices.Contains(record.UnreservedLimits, name) {
			continue
		}
		deployed, err := p.deployedJob(ctx, name)
		if err != nil {
			return err
		}
		if !reservesLimit(deployed, name) {
			record.UnreservedLimits = append(record.UnreservedLimits, name)
		}
	}
	return nil
}

// reservesLimit reports whether the job, which can be nil, has the task, and limits it to its reservation.
func reservesLimit(job *cluster.Job, task string) bool {
	return job != nil && slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return g.Task(task) != nil && g.Task(task).Config["memory_hard_limit"] == nil
	})
}

// This file checks that a project's services fit together. The dry run of each job cannot tell.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/colocate"
)

// demand is capacity that a deployment takes in addition to what its jobs have.
type demand struct {
	job   *selectedJob
	group *cluster.TaskGroup
	count int
	each  cluster.Capacity
	grows bool // it enlarges allocations instead of adding them
}

// checkCapacity requires the dry runs of the jobs. If the deployment also releases capacity, a lack
// is only a warning, because the servers count that capacity as used.
func (p *planner) checkCapacity(ctx context.Context) error {
	if p.bundle.OneOff != nil || len(p.selected) < 2 {
		return nil
	}
	demands, releases, err := p.demands(ctx)
	if err != nil || len(demands) < 2 {
		return err
	}
	left, err := p.quotaLeft(ctx)
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden {
		return err
	}
	problems := quotaProblems(demands, left)
	if len(problems) == 0 {
		if problems, err = p.nodeCapacityProblems(ctx, demands); err != nil {
			return err
		}
	}
	for i := range problems {
		if problems[i].Fatal = problems[i].Fatal && !releases; releases {
			problems[i].Text += ". They can still fit once this deployment has released capacity"
		}
	}
	return p.reportExplained(problems)
}

// demands leaves out batch jobs, which release their capacity when they complete.
func (p *planner) demands(ctx context.Context) (all []demand, releases bool, err error) {
	releases = len(p.plan.Remove) > 0
	for _, j := range p.selected {
		for i := range j.spec.TaskGroups {
			g := &j.spec.TaskGroups[i]
			updates := j.dryRun.Annotations.DesiredTGUpdates[g.Name]
			if releases = releases || updates.Stop > 0; j.spec.IsBatch() {
				continue
			}
			if updates.Place > 0 && !p.isDegraded(j) {
				all = append(all, demand{j, g, int(updates.Place), g.Resources(), false})
			}
			if updates.DestructiveUpdate == 0 {
				continue
			}
			deployed, err := p.deployedJob(ctx, j.Services[0])
			if err != nil {
				return nil, false, err
			}
			if deployed == nil || deployed.Group(g.Name) == nil {
				continue
			}
			before := deployed.Group(g.Name).Resources()
			kept := before.Common(g.Resources())
			if releases = releases || kept != before; kept != g.Resources() {
				all = append(all, demand{j, g, int(updates.DestructiveUpdate), g.Resources().Minus(kept), true})
			}
		}
	}
	return all, releases, nil
}

// quotaProblems compares the demands with the result of quotaLeft.
func quotaProblems(demands []demand, left map[string]int) (problems []project.Problem) {
	var total cluster.QuotaUsage
	for _, d := range demands {
		for range d.count {
			total.Capacity = total.Capacity.Plus(d.each)
		}
		if !d.grows {
			total.Instances += d.count
		}
	}
	for _, amount := range total.Against(nil) {
		if rest, limited := left[amount.Name]; limited && amount.Used > rest {
			problems = append(problems, project.Problem{Fatal: true, Text: fmt.Sprintf("the services together need another %s, "+
				"and the namespace's quota has %d left: lower their resources or replicas, stop other jobs, or raise the quota", amount, rest)})
		}
	}
	return problems
}

// nodeCapacityProblems makes a dry run of one job for each node pool, with a group for each demand.
func (p *planner) nodeCapacityProblems(ctx context.Context, demands []demand) (problems []project.Problem, _ error) {
	byPool := map[string][]demand{}
	for _, d := range demands {
		byPool[d.job.spec.NodePool] = append(byPool[d.job.spec.NodePool], d)
	}
	for _, pool := range slices.Sorted(maps.Keys(byPool)) {
		demands := byPool[pool]
		if len(demands) < 2 {
			continue
		}
		job, err := p.capacityJob(pool, demands)
		if err != nil {
			return nil, err
		}
		plan, err := p.client.PlanJob(ctx, job, false)
		if code := cluster.CodeOf(err); isRefusal(err) || code == cluster.CodeForbidden || code == cluster.CodeTooLarge {
			p.warn(warning("cannot check that the services fit on the nodes together, so some may not start: %v", err))
			continue
		}
		if err != nil {
			return nil, err
		}
		if problem, found := capacityProblem(job, demands, plan.FailedTGAllocs); found {
			problems = append(problems, problem)
		}
	}
	return problems, nil
}

// capacityJobTemplate has the least resources that a task can have.
const capacityJobTemplate = `{"ID": "template", "TaskGroups": [{"Name": "template", "EphemeralDisk": {"SizeMB": 10}, "Tasks": [{
	"Name": "capacity", "Driver": "docker", "Config": {"image": "capacity"}, "Resources": {"CPU": 1, "MemoryMB": 10},
	"LogConfig": {"MaxFiles": 1, "MaxFileSizeMB": 1}}]}]}`

// capacityJob returns a job that only reserves capacity, and sorts the demands like its groups: those
// with the fewest choices come first.
func (p *planner) capacityJob(pool string, demands []demand) (*cluster.Job, error) {
	job, err := cluster.DecodeJob([]byte(capacityJobTemplate))
	if err != nil {
		return nil, fmt.Errorf("check the capacity for project %q: %w", p.config.Name, err)
	}
	template := job.TaskGroups[0]
	job.ID, job.Namespace, job.NodePool = project.JobID(p.config.Name, "capacity.check"), p.config.Namespace, pool
	job.Name, job.TaskGroups, job.Meta = job.ID, nil, map[string]string{project.MetaProject: p.config.Name}
	lists.SortStable(demands, func(a, b demand) int {
		return cmp.Or(cmp.Compare(min(len(p.demandConstraints(b)), 1), min(len(p.demandConstraints(a)), 1)),
			cmp.Compare(b.each.MemoryMB, a.each.MemoryMB))
	})
	for i, d := range demands {
		g, task := template, template.Tasks[0]
		task.Resources.CPU, task.Resources.MemoryMB = max(d.each.CPU, task.Resources.CPU), max(d.each.MemoryMB, task.Resources.MemoryMB)
		g.Name, g.Count, g.Constraints, g.Tasks = fmt.Sprintf("demand-%04d", i), d.count, p.demandConstraints(d), []cluster.Task{task}
		g.EphemeralDisk.SizeMB = max(d.each.DiskMB, g.EphemeralDisk.SizeMB)
		job.TaskGroups = append(job.TaskGroups, g)
	}
	return job, nil
}

// demandConstraints returns the group's constraints, and those that its volumes and job type imply.
func (p *planner) demandConstraints(d demand) []cluster.Constraint {
	constraints := slices.Concat(d.job.spec.Constraints, d.group.Constraints)
	if d.job.spec.IsSystem() {
		constraints = append(constraints, cluster.Constraint{Operand: "distinct_hosts", RTarget: "true"})
	}
	for _, name := range d.job.BoundVolumes() {
		if node := cmp.Or(p.newVolumes[name], p.volumes[name].NodeID); !node.IsZero() && !p.isShared(name) {
			return append(constraints, colocate.NodeConstraint("=", node))
		}
	}
	return constraints
}

// capacityProblem describes the groups of a capacityJob for which the nodes lack a resource.
func capacityProblem(job *cluster.Job, demands []demand, failures map[string]cluster.AllocMetric) (_ project.Problem, found bool) {
	var all, unplaced, resources []string
	for i, d := range demands {
		all = lists.AppendUnique(all, d.job.Services[0])
		for _, r := range failures[job.TaskGroups[i].Name].Exhausted() {
			if r.Code == cluster.PlacementExhausted {
				unplaced, resources = lists.AppendUnique(unplaced, d.job.Services[0]), lists.AppendUnique(resources, r.Detail)
			}
		}
	}
	return project.Problem{Fatal: true, Text: fmt.Sprintf("the reservations of %s do not fit on the nodes together, which leaves no %s for %s: "+
		"lower the reservations or replicas, stop other jobs, or add a node",
		strings.Join(all, ", "), strings.Join(resources, " or "), strings.Join(unplaced, ", "))}, len(unplaced) > 0
}

package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// QuotaSpec limits the total resources of all namespaces that refer to it.
type QuotaSpec struct {
	Name        string       `hcl:"name"` // 1 to 128 letters, digits and dashes
	Description string       `hcl:"description"`
	Limits      []QuotaLimit `hcl:"limit,block"` // at most one, because there is one region
	CreateIndex uint64
	ModifyIndex uint64
}

// QuotaLimit is a quota's limit in one region.
type QuotaLimit struct {
	Region      string          `hcl:"region"` // GlobalRegion
	RegionLimit *QuotaResources `hcl:"region_limit,block"`
	Hash        []byte          // identifies the limit in usage reports; set by the servers
}

// QuotaResources holds resource amounts. As a limit, nil and 0 mean unlimited, and a negative value
// allows nothing.
type QuotaResources struct {
	CPU       *int `hcl:"cpu"` // MHz
	MemoryMB  *int `hcl:"memory"`
	DiskMB    *int `hcl:"disk"` // ephemeral disk
	Instances *int `hcl:"instances"`
}

// QuotaUsage is resource usage against a quota: what the scheduler reserves for some allocations.
type QuotaUsage struct {
	Capacity
	Instances int
}

// Plus returns the sum.
func (u QuotaUsage) Plus(d QuotaUsage) QuotaUsage {
	return QuotaUsage{u.Capacity.Plus(d.Capacity), u.Instances + d.Instances}
}

// Minus returns the difference, which can be negative.
func (u QuotaUsage) Minus(d QuotaUsage) QuotaUsage {
	return QuotaUsage{u.Capacity.Minus(d.Capacity), u.Instances - d.Instances}
}

// QuotaUsage returns the quota usage of that many allocations of the group.
func (g *TaskGroup) QuotaUsage(instances int) QuotaUsage {
	one := g.Resources()
	return QuotaUsage{Capacity{one.CPU * instances, one.MemoryMB * instances, one.DiskMB * instances}, instances}
}

// Amounts converts the usage to the API form.
func (u QuotaUsage) Amounts() *QuotaResources {
	return &QuotaResources{CPU: &u.CPU, MemoryMB: &u.MemoryMB, DiskMB: &u.DiskMB, Instances: &u.Instances}
}

// Usage converts the amounts to a [QuotaUsage]. nil counts as 0.
func (r *QuotaResources) Usage() QuotaUsage {
	if r == nil {
		return QuotaUsage{}
	}
	of := func(n *int) int {
		if n == nil {
			return 0
		}
		return *n
	}
	return QuotaUsage{Capacity{of(r.CPU), of(r.MemoryMB), of(r.DiskMB)}, of(r.Instances)}
}

// Amount is the usage and the limit of one resource.
type Amount struct {
	Name  string // cpu, memory, disk or instances
	Unit  string // MHz, MB, or "" for allocations
	Used  int
	Limit int // negative: unlimited
}

// String formats the usage for display: "500 MHz of cpu".
func (a Amount) String() string {
	if a.Unit == "" {
		return pluralize(a.Used, "allocation", "allocations")
	}
	return fmt.Sprintf("%d %s of %s", a.Used, a.Unit, a.Name)
}

// more describes an increase by n: "500 MHz more cpu".
func (a Amount) more(n int) string {
	if a.Unit == "" {
		return pluralize(n, "more allocation", "more allocations")
	}
	return fmt.Sprintf("%d %s more %s", n, a.Unit, a.Name)
}

// Against pairs the usage with the quota's limits, in a fixed order. A nil quota has no limits.
func (u QuotaUsage) Against(q *QuotaSpec) []Amount {
	limit := QuotaResources{}
	if q != nil && len(q.Limits) > 0 && q.Limits[0].RegionLimit != nil {
		limit = *q.Limits[0].RegionLimit
	}
	return []Amount{
		{"cpu", "MHz", u.CPU, effectiveLimit(limit.CPU)},
		{"memory", "MB", u.MemoryMB, effectiveLimit(limit.MemoryMB)},
		{"disk", "MB", u.DiskMB, effectiveLimit(limit.DiskMB)},
		{"instances", "", u.Instances, effectiveLimit(limit.Instances)},
	}
}

// effectiveLimit returns the most that a limit allows, or -1 if it is unlimited.
func effectiveLimit(limit *int) int {
	switch {
	case limit == nil || *limit == 0:
		return -1
	case *limit < 0:
		return 0
	}
	return *limit
}

// Allows returns a CodeRejected error if growing a job from has to wants would exceed the quota.
// used includes has. A job may always keep its size or shrink.
func (q *QuotaSpec) Allows(job string, used, has, wants QuotaUsage) error {
	var over []string
	before, after, now := has.Against(q), wants.Against(q), used.Against(q)
	for i, a := range after {
		more := a.Used - before[i].Used
		if a.Limit < 0 || more <= 0 || now[i].Used+more <= a.Limit {
			continue
		}
		over = append(over, fmt.Sprintf("%s (limit %d, %d used, %d left)", a.more(more), a.Limit, now[i].Used, max(a.Limit-now[i].Used, 0)))
	}
	if len(over) == 0 {
		return nil
	}
	return Errorf(CodeRejected, "job %q exceeds quota %q: it requests %s: reduce its resources, stop or scale down other jobs, or raise the quota", job, q.Name, strings.Join(over, "; "))
}

// Exceeded returns the resources whose usage is over the limit.
func (q *QuotaSpec) Exceeded(used QuotaUsage) []Amount {
	return slices.DeleteFunc(used.Against(q), func(a Amount) bool { return a.Limit < 0 || a.Used <= a.Limit })
}

// AllowsDatacenter reports whether the job may run in the datacenter.
func (j *Job) AllowsDatacenter(datacenter string) bool { return anyMatches(j.Datacenters, datacenter) }

// MayRun returns a function that reports whether the group could currently be placed on a node,
// ignoring capacity. Reuse it for many nodes.
func (j *Job) MayRun(g *TaskGroup) func(*Node) bool {
	var tests []func(*Node) bool
	add := func(constraints []Constraint) {
		for _, c := range constraints {
			tests = append(tests, c.Matcher())
		}
	}
	add(j.Constraints)
	add(g.Constraints)
	for i := range g.Tasks {
		add(g.Tasks[i].Constraints)
	}
	return func(n *Node) bool {
		if !n.Ready() || n.Impediment != "" || j.NodePool != AllNodePool && j.NodePool != n.NodePool || !j.AllowsDatacenter(n.Datacenter) {
			return false
		}
		for i := range g.Tasks {
			if d := n.Drivers[g.Tasks[i].Driver]; !d.Detected || !d.Healthy {
				return false
			}
		}
		return !slices.ContainsFunc(tests, func(test func(*Node) bool) bool { return !test(n) })
	}
}

package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// QuotaSpec bounds what the jobs of all namespaces that name it claim together.
type QuotaSpec struct {
	Name        string       `hcl:"name"` // 1 to 128 letters, digits and dashes
	Description string       `hcl:"description"`
	Limits      []QuotaLimit `hcl:"limit,block"` // one at most: there is one region
	CreateIndex uint64
	ModifyIndex uint64
}

// QuotaLimit is what a quota bounds in a region.
type QuotaLimit struct {
	Region      string          `hcl:"region"` // GlobalRegion
	RegionLimit *QuotaResources `hcl:"region_limit,block"`
	Hash        []byte          // by which usage names the limit; the servers write it
}

// QuotaResources are amounts. As a limit nil and 0 are none, and less than 0 allows nothing.
type QuotaResources struct {
	CPU       *int `hcl:"cpu"` // MHz
	MemoryMB  *int `hcl:"memory"`
	DiskMB    *int `hcl:"disk"` // of the instances' directories
	Instances *int `hcl:"instances"`
}

// Claim is what instances take of the cluster: what the scheduler reserves for them.
type Claim struct {
	Capacity
	Instances int
}

// Plus is the sum.
func (c Claim) Plus(d Claim) Claim {
	return Claim{c.Capacity.Plus(d.Capacity), c.Instances + d.Instances}
}

// Minus is the difference; it may be negative.
func (c Claim) Minus(d Claim) Claim {
	return Claim{c.Capacity.Minus(d.Capacity), c.Instances - d.Instances}
}

// Claim is what so many instances of the group take.
func (g *TaskGroup) Claim(instances int) Claim {
	one := g.Resources()
	return Claim{Capacity{one.CPU * instances, one.MemoryMB * instances, one.DiskMB * instances}, instances}
}

// Amounts is the claim in the form of quotas.
func (c Claim) Amounts() *QuotaResources {
	return &QuotaResources{CPU: &c.CPU, MemoryMB: &c.MemoryMB, DiskMB: &c.DiskMB, Instances: &c.Instances}
}

// Claim is the amounts as a claim; nil is 0.
func (r *QuotaResources) Claim() Claim {
	if r == nil {
		return Claim{}
	}
	of := func(n *int) int {
		if n == nil {
			return 0
		}
		return *n
	}
	return Claim{Capacity{of(r.CPU), of(r.MemoryMB), of(r.DiskMB)}, of(r.Instances)}
}

// Amount is a part of a claim with its bound.
type Amount struct {
	Name  string // cpu, memory, disk or instances
	Unit  string // MHz, MB or "" for instances
	Used  int
	Limit int // less than 0: there is none
}

// String is the amount for people: "500 MHz of cpu".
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

// Against is the claim beside the quota's bounds, always in the same order. A nil quota has none.
func (c Claim) Against(q *QuotaSpec) []Amount {
	limit := QuotaResources{}
	if q != nil && len(q.Limits) > 0 && q.Limits[0].RegionLimit != nil {
		limit = *q.Limits[0].RegionLimit
	}
	return []Amount{
		{"cpu", "MHz", c.CPU, effectiveLimit(limit.CPU)},
		{"memory", "MB", c.MemoryMB, effectiveLimit(limit.MemoryMB)},
		{"disk", "MB", c.DiskMB, effectiveLimit(limit.DiskMB)},
		{"instances", "", c.Instances, effectiveLimit(limit.Instances)},
	}
}

// effectiveLimit is the most that a limit allows, -1 if it allows everything.
func effectiveLimit(limit *int) int {
	switch {
	case limit == nil || *limit == 0:
		return -1
	case *limit < 0:
		return 0
	}
	return *limit
}

// Allows is an error of CodeRejected if a job, which has a share of what is used, would with its next version take more of something than the quota
// has left. A job may always stay as large as it is, or become smaller.
func (q *QuotaSpec) Allows(job string, used, has, wants Claim) error {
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

// Exceeded lists what is used beyond the quota's bounds.
func (q *QuotaSpec) Exceeded(used Claim) []Amount {
	return slices.DeleteFunc(used.Against(q), func(a Amount) bool { return a.Limit < 0 || a.Used <= a.Limit })
}

// LooksIn reports whether the job may run in the data center.
func (j *Job) LooksIn(datacenter string) bool { return anyMatches(j.Datacenters, datacenter) }

// MayRun tells which nodes an instance of the group could be placed on now, as far as others leave room. It is for many nodes.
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
		if !n.Ready() || n.Impediment != "" || j.NodePool != AllNodePool && j.NodePool != n.NodePool || !j.LooksIn(n.Datacenter) {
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

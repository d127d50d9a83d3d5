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

	Storage *QuotaStorage `hcl:"storage,block" json:",omitempty"`
}

// QuotaStorage holds amounts of persistent storage, with limits as in QuotaResources.
type QuotaStorage struct {
	HostVolumesMB SizeMB `hcl:"host_volumes"` // see Volume.QuotaMB
}

// SizeMB is a size in units of 1024² bytes. In HCL it can also be a text such as "100 GiB".
type SizeMB int

// volumesMB returns the amount for volumes. r can be nil.
func (r *QuotaResources) volumesMB() int {
	if r == nil || r.Storage == nil {
		return 0
	}
	return int(r.Storage.HostVolumesMB)
}

// QuotaUsage is resource usage against a quota: what the scheduler reserves for some allocations,
// and the capacity of volumes.
type QuotaUsage struct {
	Capacity
	Instances int
	VolumesMB int // what volumes reserve
}

// Plus returns the sum.
func (u QuotaUsage) Plus(d QuotaUsage) QuotaUsage {
	return QuotaUsage{u.Capacity.Plus(d.Capacity), u.Instances + d.Instances, u.VolumesMB + d.VolumesMB}
}

// Minus returns the difference, which can be negative.
func (u QuotaUsage) Minus(d QuotaUsage) QuotaUsage {
	return QuotaUsage{u.Capacity.Minus(d.Capacity), u.Instances - d.Instances, u.VolumesMB - d.VolumesMB}
}

// QuotaUsage returns the quota usage of that many allocations of the group.
func (g *TaskGroup) QuotaUsage(instances int) QuotaUsage {
	one := g.Resources()
	return QuotaUsage{Capacity{one.CPU * instances, one.MemoryMB * instances, one.DiskMB * instances}, instances, 0}
}

// QuotaMB returns the volume's quota usage: its requested capacity, once for each replica. v can be nil.
func (v *Volume) QuotaMB() int {
	if v == nil || v.RequestedCapacityMinBytes <= 0 {
		return 0
	}
	size := int((v.RequestedCapacityMinBytes-1)>>20) + 1
	if v.Replication != nil {
		return 2 * size
	}
	return size
}

// Amounts converts the usage to the API form.
func (u QuotaUsage) Amounts() *QuotaResources {
	amounts := &QuotaResources{CPU: &u.CPU, MemoryMB: &u.MemoryMB, DiskMB: &u.DiskMB, Instances: &u.Instances}
	if u.VolumesMB != 0 {
		amounts.Storage = &QuotaStorage{SizeMB(u.VolumesMB)}
	}
	return amounts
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
	return QuotaUsage{Capacity{of(r.CPU), of(r.MemoryMB), of(r.DiskMB)}, of(r.Instances), r.volumesMB()}
}

// Amount is the usage and the limit of one resource.
type Amount struct {
	Name  string // cpu, memory, disk, instances or volumes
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
// Volumes come last, and only if the quota limits them.
func (u QuotaUsage) Against(q *QuotaSpec) []Amount {
	limit := QuotaResources{}
	if q != nil && len(q.Limits) > 0 && q.Limits[0].RegionLimit != nil {
		limit = *q.Limits[0].RegionLimit
	}
	amounts := []Amount{
		{"cpu", "MHz", u.CPU, effectiveLimit(limit.CPU)},
		{"memory", "MB", u.MemoryMB, effectiveLimit(limit.MemoryMB)},
		{"disk", "MB", u.DiskMB, effectiveLimit(limit.DiskMB)},
		{"instances", "", u.Instances, effectiveLimit(limit.Instances)},
	}
	if q.LimitsVolumes() {
		amounts = append(amounts, Amount{"volumes", "MB", u.VolumesMB, q.volumeLimit()})
	}
	return amounts
}

// LimitsVolumes reports whether the quota, which can be nil, limits the capacity of volumes.
func (q *QuotaSpec) LimitsVolumes() bool { return q.volumeLimit() >= 0 }

func (q *QuotaSpec) volumeLimit() int {
	if q == nil || len(q.Limits) == 0 {
		return -1
	}
	return effectiveLimit(new(q.Limits[0].RegionLimit.volumesMB()))
}

// AllowsVolume returns a CodeRejected error if changing a volume from old to next would exceed the
// quota, which can be nil. old is nil for a new volume, and otherwise included in used.
func (q *QuotaSpec) AllowsVolume(used QuotaUsage, old, next *Volume) error {
	more, limit := next.QuotaMB()-old.QuotaMB(), q.volumeLimit()
	if limit < 0 || more <= 0 || used.VolumesMB+more <= limit {
		return nil
	}
	replicas := ""
	if next.Replication != nil {
		replicas = " for its two replicas"
	}
	return Errorf(CodeRejected, "it exceeds quota %q: it requests %d MB more%s (limit %d, %d used, %d left): "+
		"request less capacity, delete other volumes, or raise the quota", q.Name, more, replicas, limit, used.VolumesMB, max(limit-used.VolumesMB, 0))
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

package cluster

// Capacity is an amount of each countable resource.
type Capacity struct {
	CPU      int // MHz
	MemoryMB int
	DiskMB   int
}

// Plus returns the sum.
func (c Capacity) Plus(d Capacity) Capacity {
	return Capacity{c.CPU + d.CPU, c.MemoryMB + d.MemoryMB, c.DiskMB + d.DiskMB}
}

// Minus returns the difference, which can be negative.
func (c Capacity) Minus(d Capacity) Capacity {
	return Capacity{c.CPU - d.CPU, c.MemoryMB - d.MemoryMB, c.DiskMB - d.DiskMB}
}

// Common returns the minimum in each dimension.
func (c Capacity) Common(d Capacity) Capacity {
	return Capacity{min(c.CPU, d.CPU), min(c.MemoryMB, d.MemoryMB), min(c.DiskMB, d.DiskMB)}
}

// Lacking returns the first dimension ("cpu", "memory", "disk") in which c is smaller than want, or
// "" if want fits.
func (c Capacity) Lacking(want Capacity) string {
	switch {
	case want.CPU > c.CPU:
		return "cpu"
	case want.MemoryMB > c.MemoryMB:
		return "memory"
	case want.DiskMB > c.DiskMB:
		return "disk"
	}
	return ""
}

// Schedulable returns the node's total resources minus the reserved ones.
func (n *Node) Schedulable() Capacity {
	has, reserved := &n.NodeResources, &n.ReservedResources
	return Capacity{
		CPU:      has.Cpu.CpuShares - reserved.Cpu.CpuShares,
		MemoryMB: has.Memory.MemoryMB - reserved.Memory.MemoryMB,
		DiskMB:   has.Disk.DiskMB - reserved.Disk.DiskMB,
	}
}

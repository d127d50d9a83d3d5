package cluster

// HostStats is a host's resource usage, in bytes and percent.
type HostStats struct {
	Memory           HostMemory
	CPU              []HostCPU
	DiskStats        []HostDisk
	AllocDirStats    *HostDisk // nil if it could not be measured
	DeviceStats      []struct{}
	Uptime           uint64  // seconds
	CPUTicksConsumed float64 // MHz
}

// HostMemory is a host's memory in bytes.
type HostMemory struct{ Total, Available, Used, Free uint64 }

// HostCPU is the usage of one processor in percent.
type HostCPU struct {
	CPU                string
	User, System, Idle float64
}

// HostDisk is the usage of one file system, in bytes and percent.
type HostDisk struct {
	Device, Mountpoint             string
	Size, Used, Available          uint64
	UsedPercent, InodesUsedPercent float64
}

// AllocResourceUsage is the resource usage of an allocation, in total and by task.
type AllocResourceUsage struct {
	ResourceUsage ResourceUsage
	Tasks         map[string]TaskResourceUsage // running tasks only
	Timestamp     int64                        // unix nanoseconds
}

// TaskResourceUsage is the resource usage of one task.
type TaskResourceUsage struct {
	ResourceUsage ResourceUsage
	Timestamp     int64 // unix nanoseconds
	Pids          map[string]ResourceUsage
}

// ResourceUsage is memory, CPU, disk and network usage.
type ResourceUsage struct {
	MemoryStats MemoryStats
	CpuStats    CPUStats
	DeviceStats []struct{}
	Disk        *Traffic `json:",omitempty"` // bytes read and written; nil if unavailable
	Network     *Traffic `json:",omitempty"` // also nil for a task on the host's network
}

// Traffic counts bytes in and out since a task started. The share of exited processes can be
// missing.
type Traffic struct{ In, Out uint64 }

// MemoryStats is memory usage in bytes. Measured lists the fields that the driver provides.
type MemoryStats struct {
	RSS, Cache, Swap, Usage, MaxUsage, KernelUsage, KernelMaxUsage uint64
	Measured                                                       []string
}

// CPUStats is CPU usage: Percent of one core, TotalTicks in MHz, and ThrottledTime in nanoseconds.
// Measured lists the fields that the driver provides.
type CPUStats struct {
	SystemMode, UserMode, TotalTicks float64
	ThrottledPeriods, ThrottledTime  uint64
	Percent                          float64
	Measured                         []string
}

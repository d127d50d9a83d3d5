// Package buildjob defines the batch job that an image build runs as. Servers create the job, and
// the build driver of a node runs its task.
package buildjob

import "time"

// Driver is the name of the task driver that builds images.
const Driver = "build"

// MemoryLimitAttribute is "1" on the nodes whose driver accepts [TaskConfig.MemoryLimitMB].
const MemoryLimitAttribute = "driver.build.memory_limit"

// The defaults and limits of a build.
const (
	DefaultTimeout     = time.Hour
	MaxTimeout         = 24 * time.Hour
	DefaultDiskLimitMB = 20 << 10
)

// The network modes of RUN steps. "" is the allocation's own network.
const NetworkNone, NetworkHost = "none", "host"

// TaskConfig is the config block of a build task.
type TaskConfig struct {
	NetworkMode    string `config:"network_mode"`
	TimeoutSeconds int    `config:"timeout_seconds"` // 0 means DefaultTimeout
	DiskLimitMB    int    `config:"disk_limit"`      // what the build may write; 0 means DefaultDiskLimitMB
	CPULimit       int    `config:"cpu_limit"`       // percent of one core; 0 means no hard limit
	// MemoryBurst lets a step use up to half of the node's memory, if that is more than the task
	// reserves. Otherwise the reservation is the limit.
	MemoryBurst bool `config:"memory_burst"`
	// MemoryLimitMB raises the limit of a step above the reservation.
	MemoryLimitMB int `config:"memory_limit"`
}

// This file applies resource limits and device permissions to tasks, with cgroups.

package supervise

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/driver/container"
)

// MissingControllers returns the cgroup controllers that limits need and this host lacks. It needs no
// supervisor.
func MissingControllers() []string { return cgroup.Missing(cgroup.HostControllers()) }

// MemoryLimit returns the memory limit of the cgroup in which the supervisor with that PID runs, in bytes,
// or 0 if it has none. The agent's own cgroup can be another one.
func MemoryLimit(pid int) int64 { return cgroup.MemoryLimit(pid) }

// defaultCPUPeriod is the period of a CPU limit that is given in percent, in microseconds.
const defaultCPUPeriod = 100_000

// cgroupLimits returns the task's resource limits.
func (s Spec) cgroupLimits() cgroup.Limits {
	quota, period := s.CPUQuota, s.CPUPeriod
	if quota <= 0 || period <= 0 {
		quota, period = s.CPUHardLimit*defaultCPUPeriod/100, defaultCPUPeriod
	}
	return cgroup.Limits{CPUShares: s.CPUShares, CPUQuota: quota, CPUPeriod: period, MemoryLimit: s.MemoryLimit, MemoryLow: s.MemoryLow, PidsLimit: s.PidsLimit}
}

// inCgroup creates the cgroup with its limits, and makes the process fork into it. The caller
// closes the descriptor, which may be -1, after the fork.
func (a *spawnAttr) inCgroup(g *cgroup.Group, limits cgroup.Limits) (int, error) {
	if err := g.Create(limits); err != nil {
		return -1, err
	}
	fd, err := g.SetCloneTarget(a.attr.Sys)
	if err == nil {
		a.beforeFork, a.afterFork = g.EnterThread, g.LeaveThread
	}
	return fd, err
}

// restrictDevices limits a container to its own devices, regardless of who owns the device files, and
// reports whether the host can do that. The filter lasts as long as the cgroup, and also applies to
// its children.
func (s *supervisor) restrictDevices(g *cgroup.Group, box *container.Spec) (bool, error) {
	if box == nil || box.AllDevices {
		return false, nil
	}
	rules, err := box.DeviceRules()
	if err != nil {
		return false, containerError(err)
	}
	err = g.AllowDevices(rules)
	if err != nil && slices.ContainsFunc(box.Devices, func(d container.Device) bool { return d.Access != "" }) {
		return false, &unrunnableError{fmt.Errorf(`restrict the container's device access: %w: set cgroup_permissions = "rwm" to allow full access`, err)}
	}
	if err != nil {
		s.noDeviceFilter.Do(func() {
			s.log.Info("containers have no device filter, so only the standard devices and those in their devices option work", "why", err)
		})
	}
	return err == nil, nil
}

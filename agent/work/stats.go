// This file computes current CPU, memory and disk stats for the HTTP API.

package work

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"
	"github.com/shirou/gopsutil/v4/host"
	"github.com/shirou/gopsutil/v4/mem"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// lastUsage holds the previous CPU samples, because utilization is the difference between two.
type lastUsage struct {
	mu    sync.Mutex
	host  []cpu.TimesStat
	tasks map[string]cpuSample // by the task's ID at the driver
}

// cpuSample is a task's cumulative CPU time at one moment.
type cpuSample struct {
	at   time.Time
	used time.Duration
}

// HostStats returns the host's resource usage. CPU utilization covers the time since the previous
// call, or since boot.
func (n *Node) HostStats() cluster.HostStats {
	s := cluster.HostStats{CPU: []cluster.HostCPU{}, DiskStats: []cluster.HostDisk{}, DeviceStats: []struct{}{}}
	if m, err := mem.VirtualMemory(); err == nil {
		s.Memory = cluster.HostMemory{Total: m.Total, Available: m.Available, Used: m.Used, Free: m.Free}
	}
	s.Uptime, _ = host.Uptime()
	if d, err := n.allocDirUsage(); err == nil {
		s.AllocDirStats = &cluster.HostDisk{Mountpoint: d.Path, Size: d.Total, Used: d.Used, Available: d.Free,
			UsedPercent: d.UsedPercent, InodesUsedPercent: d.InodesUsedPercent}
		s.DiskStats = append(s.DiskStats, *s.AllocDirStats)
	}
	times, err := cpu.Times(true)
	if err != nil {
		return s
	}
	n.lastUsage.mu.Lock()
	before := n.lastUsage.host
	n.lastUsage.host = times
	n.lastUsage.mu.Unlock()
	for i, t := range times {
		if i < len(before) {
			t = cpuTimesSince(t, before[i])
		}
		all := t.User + t.Nice + t.System + t.Irq + t.Softirq + t.Steal + t.Iowait + t.Idle
		if all <= 0 {
			continue
		}
		one := cluster.HostCPU{CPU: times[i].CPU, User: 100 * (t.User + t.Nice) / all,
			System: 100 * (t.System + t.Irq + t.Softirq + t.Steal) / all, Idle: 100 * (t.Idle + t.Iowait) / all}
		s.CPU = append(s.CPU, one)
		s.CPUTicksConsumed += (100 - one.Idle) / 100 * n.coreMHz()
	}
	return s
}

func cpuTimesSince(t, before cpu.TimesStat) cpu.TimesStat {
	t.User -= before.User
	t.Nice -= before.Nice
	t.System -= before.System
	t.Irq -= before.Irq
	t.Softirq -= before.Softirq
	t.Steal -= before.Steal
	t.Iowait -= before.Iowait
	t.Idle -= before.Idle
	return t
}

// coreMHz returns the CPU capacity of one core.
func (n *Node) coreMHz() float64 {
	has := n.self.Load().NodeResources.Cpu
	return float64(has.CpuShares) / float64(max(has.TotalCpuCores, 1))
}

// allocStats returns the usage of the allocation's running tasks, or of the named one.
func (n *Node) allocStats(ctx context.Context, r *allocRunner, only string) (cluster.AllocResourceUsage, error) {
	rec := r.record()
	u := cluster.AllocResourceUsage{Tasks: map[string]cluster.TaskResourceUsage{}, Timestamp: now()}
	if only != "" && rec.group().Task(only) == nil {
		return u, cluster.Errorf(cluster.CodeNotFound, "get task stats: unknown task name %q", only)
	}
	u.ResourceUsage.DeviceStats = []struct{}{}
	for i := range rec.Tasks {
		t := &rec.Tasks[i]
		if t.Stage != stageRunning || only != "" && only != t.Name {
			continue
		}
		d := n.config.Drivers[rec.spec(i).Driver]
		if d == nil {
			continue
		}
		id := taskID(rec.Alloc.ID, t.Name, t.Attempt)
		stats, err := d.Stats(ctx, id)
		if errors.Is(err, driver.ErrUnknown) {
			continue
		}
		if err != nil {
			return u, err
		}
		one := n.taskUsage(id, time.Unix(0, t.Since), stats)
		u.Tasks[t.Name] = one
		sum := &u.ResourceUsage
		sum.MemoryStats.RSS += one.ResourceUsage.MemoryStats.RSS
		sum.MemoryStats.Usage += one.ResourceUsage.MemoryStats.Usage
		sum.MemoryStats.Measured = one.ResourceUsage.MemoryStats.Measured
		sum.CpuStats.Percent += one.ResourceUsage.CpuStats.Percent
		sum.CpuStats.TotalTicks += one.ResourceUsage.CpuStats.TotalTicks
		sum.CpuStats.ThrottledPeriods += one.ResourceUsage.CpuStats.ThrottledPeriods
		sum.CpuStats.ThrottledTime += one.ResourceUsage.CpuStats.ThrottledTime
		sum.CpuStats.Measured = one.ResourceUsage.CpuStats.Measured
	}
	return u, nil
}

// taskUsage converts driver stats to the API format. CPU utilization covers the time since the
// previous call, or since the task started.
func (n *Node) taskUsage(id string, start time.Time, s driver.Stats) cluster.TaskResourceUsage {
	at := time.Now()
	n.lastUsage.mu.Lock()
	if n.lastUsage.tasks == nil || len(n.lastUsage.tasks) > 10_000 { // entries of old attempts are never removed otherwise
		n.lastUsage.tasks = map[string]cpuSample{}
	}
	before, ok := n.lastUsage.tasks[id]
	n.lastUsage.tasks[id] = cpuSample{at, s.CPUTime}
	n.lastUsage.mu.Unlock()
	if !ok || !at.After(before.at) {
		before = cpuSample{at: start}
	}
	percent := 0.0
	if elapsed := at.Sub(before.at); elapsed > 0 {
		percent = 100 * float64(max(s.CPUTime-before.used, 0)) / float64(elapsed)
	}
	return cluster.TaskResourceUsage{Timestamp: at.UnixNano(), Pids: map[string]cluster.ResourceUsage{}, ResourceUsage: cluster.ResourceUsage{
		DeviceStats: []struct{}{}, Disk: s.Disk, Network: s.Network,
		MemoryStats: cluster.MemoryStats{RSS: s.MemoryBytes, Usage: s.MemoryBytes, Measured: []string{"RSS", "Usage"}},
		CpuStats: cluster.CPUStats{Percent: percent, TotalTicks: percent / 100 * n.coreMHz(), ThrottledPeriods: s.ThrottledPeriods,
			ThrottledTime: uint64(s.ThrottledTime), Measured: []string{"Percent", "TotalTicks", "Throttled Periods", "Throttled Time"}},
	}}
}

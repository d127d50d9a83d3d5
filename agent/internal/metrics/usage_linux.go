// This file has the resource usage metrics of hosts and tasks.

package metrics

import (
	"cmp"
	"maps"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
)

// withLabel returns a copy of labels with one more label.
func withLabel(labels map[string]string, name, value string) map[string]string {
	labels = maps.Clone(labels)
	labels[name] = value
	return labels
}

// Host returns the CPU, memory, disk and traffic metrics of the host.
func Host(s cluster.HostStats, traffic map[cluster.Metric]float64, self *cluster.Node) (all []figure.Sample) {
	labels := nodeLabels(self)
	add := func(labels map[string]string, name, help string, value float64) {
		all = append(all, figure.Sample{Name: "nomad_client_" + name, Help: help, Value: value, Labels: labels})
	}
	add(labels, "uptime", "Host uptime in seconds.", float64(s.Uptime))
	add(labels, "host_memory_total", "Total host memory in bytes.", float64(s.Memory.Total))
	add(labels, "host_memory_available", "Memory available to processes, in bytes.", float64(s.Memory.Available))
	add(labels, "host_memory_used", "Used memory in bytes.", float64(s.Memory.Used))
	add(labels, "host_memory_free", "Free memory in bytes.", float64(s.Memory.Free))
	for _, c := range s.CPU {
		core := withLabel(labels, "cpu", c.CPU)
		add(core, "host_cpu_user", "CPU time in user space, in percent of a core.", c.User)
		add(core, "host_cpu_system", "CPU time in the kernel, in percent of a core.", c.System)
		add(core, "host_cpu_idle", "Idle CPU time, in percent of a core.", c.Idle)
		add(core, "host_cpu_total", "CPU utilization, in percent of a core.", 100-c.Idle)
		add(core, "host_cpu_total_percent", "CPU utilization, in percent of a core.", 100-c.Idle)
	}
	for _, d := range s.DiskStats {
		disk := withLabel(labels, "disk", cmp.Or(d.Device, d.Mountpoint))
		add(disk, "host_disk_size", "Disk size in bytes.", float64(d.Size))
		add(disk, "host_disk_used", "Used disk space in bytes.", float64(d.Used))
		add(disk, "host_disk_available", "Available disk space in bytes.", float64(d.Available))
		add(disk, "host_disk_used_percent", "Used disk space in percent.", d.UsedPercent)
		add(disk, "host_disk_inodes_percent", "Used inodes in percent.", d.InodesUsedPercent)
	}
	for name, value := range traffic {
		all = append(all, figure.Sample{
			Name: "cluster_client_host_" + string(name) + "_bytes_total", Help: "Bytes transferred since the host booted.", Total: true, Value: value, Labels: labels,
		})
	}
	return all
}

// Tasks returns the resource usage of tasks and the status of health checks.
func Tasks(tasks []work.TaskSample, allocChecks map[*cluster.Allocation][]cluster.CheckStatus, self *cluster.Node) (all []figure.Sample) {
	taskLabels := func(a *cluster.Allocation, task string) map[string]string {
		return map[string]string{"namespace": a.Namespace(), "job": a.JobID(), "task_group": a.TaskGroup, "task": task, "alloc_id": a.ID.String(),
			"host": self.Name, "node_id": self.ID.String()}
	}
	for _, t := range tasks {
		labels := taskLabels(t.Alloc, t.Task.Name)
		add := func(name, help string, total bool, value float64) {
			all = append(all, figure.Sample{Name: name, Help: help, Total: total, Value: value, Labels: labels})
		}
		const nomadPrefix, clusterPrefix = "nomad_client_allocs_", "cluster_client_allocs_"
		add(nomadPrefix+"cpu_total_percent", "Task CPU usage in percent of a core, averaged over 30 seconds.", false, t.CPU)
		add(nomadPrefix+"cpu_total_ticks", "Task CPU usage in MHz, averaged over 30 seconds.", false, t.CPU/100*float64(self.NodeResources.Cpu.CpuShares)/float64(max(self.NodeResources.Cpu.TotalCpuCores, 1)))
		add(nomadPrefix+"cpu_allocated", "CPU reserved for the task, in MHz.", false, float64(t.Task.Resources.CPU))
		add(nomadPrefix+"cpu_throttled_periods", "CPU periods in which the task was throttled.", false, float64(t.ThrottledPeriods))
		add(nomadPrefix+"cpu_throttled_time", "Time for which the task was throttled, in nanoseconds.", false, float64(t.ThrottledTime))
		add(nomadPrefix+"memory_usage", "Task memory usage in bytes.", false, float64(t.MemoryBytes))
		add(nomadPrefix+"memory_rss", "Task memory usage in bytes.", false, float64(t.MemoryBytes))
		add(nomadPrefix+"memory_cache", "Page cache charged to the task, in bytes.", false, float64(t.CacheBytes))
		add(nomadPrefix+"restart", "Number of task restarts.", true, float64(t.Restarts))
		add(nomadPrefix+"memory_allocated", "Memory reserved for the task, in bytes.", false, float64(t.Task.Resources.MemoryMB)*(1<<20))
		add(clusterPrefix+"cpu_seconds_total", "CPU time used since the task started, in seconds.", true, t.CPUTime.Seconds())
		add(clusterPrefix+"restarts_total", "Number of task restarts.", true, float64(t.Restarts))
		if t.Disk != nil {
			add(clusterPrefix+"read_bytes_total", "Bytes read from disk since the task started.", true, float64(t.Disk.In))
			add(clusterPrefix+"written_bytes_total", "Bytes written to disk since the task started.", true, float64(t.Disk.Out))
		}
		if t.Network != nil {
			add(clusterPrefix+"received_bytes_total", "Network bytes received since the task started.", true, float64(t.Network.In))
			add(clusterPrefix+"sent_bytes_total", "Network bytes sent since the task started.", true, float64(t.Network.Out))
		}
	}
	for a, checks := range allocChecks {
		type name struct{ task, service, check string }
		passes := map[name]float64{}
		for _, c := range checks { // several checks can have the same name
			key, passed := name{c.Task, c.Service, c.Check}, 0.0
			if c.Status == cluster.CheckSuccess {
				passed = 1
			}
			if before, known := passes[key]; known {
				passed = min(passed, before)
			}
			passes[key] = passed
		}
		for key, value := range passes {
			labels := withLabel(withLabel(taskLabels(a, key.task), "service", key.service), "check", key.check)
			all = append(all, figure.Sample{
				Name: "cluster_client_allocs_check", Help: "1 if the health check is passing, otherwise 0.", Value: value, Labels: labels,
			})
		}
	}
	return all
}

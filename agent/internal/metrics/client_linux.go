// This file has the metrics of a client: its allocations, their reservations and its failures.

package metrics

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
)

// Client returns all metrics of a node that runs allocations. status and eligibility are the node's
// according to the servers; status is "" while none responds.
func Client(n *work.Node, status, eligibility string) []figure.Sample {
	self := *n.Self()
	self.Status, self.SchedulingEligibility = cmp.Or(status, cluster.NodeStatusInitializing), eligibility
	return slices.Concat(
		Host(n.HostStats(), n.HostTraffic(), &self), Tasks(n.TaskSamples(), n.Checks(), &self),
		allocations(n.AllocCounts(), &self), counters(n.Counters()),
	)
}

// nodeLabels returns the labels of the metrics that describe a whole node.
func nodeLabels(self *cluster.Node) map[string]string {
	return map[string]string{
		"host": self.Name, "node_id": self.ID.String(), "datacenter": self.Datacenter, "node_class": self.NodeClass, "node_pool": self.NodePool,
		"node_status": self.Status, "node_scheduling_eligibility": self.SchedulingEligibility,
	}
}

func allocations(c work.AllocCounts, self *cluster.Node) (all []figure.Sample) {
	labels, free := nodeLabels(self), self.Schedulable().Minus(c.Reserved)
	add := func(name, help string, value int) {
		all = append(all, figure.Sample{Name: "nomad_client_" + name, Help: help, Value: float64(value), Labels: labels})
	}
	add("allocated_cpu", "CPU reserved by allocations, in MHz.", c.Reserved.CPU)
	add("allocated_memory", "Memory reserved by allocations, in MiB.", c.Reserved.MemoryMB)
	add("allocated_disk", "Disk space reserved by allocations, in MiB.", c.Reserved.DiskMB)
	add("unallocated_cpu", "CPU left for new allocations, in MHz.", free.CPU)
	add("unallocated_memory", "Memory left for new allocations, in MiB.", free.MemoryMB)
	add("unallocated_disk", "Disk space left for new allocations, in MiB.", free.DiskMB)
	add("allocations_pending", "Allocations that are preparing or starting their tasks.", c.Pending)
	add("allocations_blocked", "Allocations waiting for a previous allocation or a volume.", c.Blocked)
	add("allocations_migrating", "Allocations waiting for the ephemeral disk of a previous allocation.", c.Migrating)
	add("allocations_running", "Running allocations.", c.Running)
	add("allocations_terminal", "Complete and failed allocations that are still on the node's disk.", c.Terminal)
	add("tasks_pending", "Tasks that are waiting to start or restart.", c.Tasks[cluster.TaskPending])
	add("tasks_running", "Running tasks.", c.Tasks[cluster.TaskRunning])
	add("tasks_dead", "Finished tasks of the allocations on the node's disk.", c.Tasks[cluster.TaskDead])
	return all
}

func counters(c work.Counters) []figure.Sample {
	total := func(name, help string, value uint64) figure.Sample {
		return figure.Sample{Name: "cluster_client_" + name + "_failures_total", Help: help, Total: true, Value: float64(value)}
	}
	return []figure.Sample{
		{Name: "cluster_client_allocations", Help: "Allocations on this node's disk.", Value: float64(c.Allocations)},
		{Name: "cluster_client_allocations_living", Help: "Allocations on this node with tasks that have not finished.", Value: float64(c.Living)},
		total("lease", "Registrations and heartbeats that failed and were retried.", c.LeaseFailures),
		total("follow", "Allocation queries that failed and were retried.", c.FollowFailures),
		total("report", "Status reports that failed and were retried.", c.ReportFailures),
		total("journal", "Journal writes that failed and were retried.", c.JournalFailures),
		total("driver", "Driver calls (start, signal, wait, destroy) that failed.", c.DriverFailures),
	}
}

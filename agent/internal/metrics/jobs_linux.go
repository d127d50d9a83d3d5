// This file has the metrics of jobs and evaluations, which only the leader reports.

package metrics

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server/state"
)

// Jobs returns the summary of each job's groups, and the number of jobs, evaluations and live nodes.
func Jobs(sn *state.Snapshot, now time.Time, host string) (all []figure.Sample) {
	byStatus := map[string]int{}
	for job := range sn.Jobs(cluster.AllNamespaces, "") {
		byStatus[job.Status]++
		if summary := sn.JobSummary(job.Namespace, job.ID); summary != nil {
			all = append(all, JobSummary(job, summary, host)...)
		}
	}
	var ready, waiting, blocked, nodes int
	for eval := range sn.PendingEvals() {
		if eval.WaitUntil > now.UnixNano() {
			waiting++
		} else {
			ready++
		}
	}
	for range sn.BlockedEvals() {
		blocked++
	}
	for node := range sn.Nodes() {
		if node.Alive() {
			nodes++
		}
	}
	add := func(name, help string, value int) {
		all = append(all, figure.Sample{Name: "nomad_nomad_" + name, Help: help, Value: float64(value), Labels: hostLabel(host)})
	}
	add("job_status_pending", "Jobs with the status pending.", byStatus[cluster.JobStatusPending])
	add("job_status_running", "Jobs with the status running.", byStatus[cluster.JobStatusRunning])
	add("job_status_dead", "Jobs with the status dead.", byStatus[cluster.JobStatusDead])
	add("blocked_evals_total_blocked", "Evaluations blocked waiting for capacity.", blocked)
	add("broker_total_ready", "Evaluations that are due to be scheduled.", ready)
	add("broker_total_waiting", "Evaluations that are delayed, for example by a reschedule policy.", waiting)
	add("heartbeat_active", "Nodes that send heartbeats.", nodes)
	return all
}

// JobSummary returns the allocation counts of each group of a job, and what its queued allocations
// request.
func JobSummary(job *cluster.Job, summary *cluster.JobSummary, host string) (all []figure.Sample) {
	jobLabels := map[string]string{"host": host, "namespace": job.Namespace, "job": job.ID}
	var queued cluster.Capacity
	for _, name := range slices.Sorted(maps.Keys(summary.Summary)) {
		counts, labels := summary.Summary[name], withLabel(jobLabels, "task_group", name)
		if job.ParentID != "" {
			kind, id, _ := strings.Cut(strings.TrimPrefix(job.ID, job.ParentID+"/"), "-")
			if kind == "periodic" || kind == "dispatch" {
				labels["parent_id"], labels[kind+"_id"] = job.ParentID, id
			}
		}
		add := func(name, help string, value int) {
			all = append(all, figure.Sample{Name: "nomad_nomad_job_summary_" + name, Help: help, Value: float64(value), Labels: labels})
		}
		add("queued", "Allocations that could not be placed yet.", counts.Queued)
		add("starting", "Allocations that are placed but not running yet.", counts.Starting)
		add("running", "Running allocations.", counts.Running)
		add("complete", "Complete allocations.", counts.Complete)
		add("failed", "Failed allocations.", counts.Failed)
		add("lost", "Allocations that were lost with their node.", counts.Lost)
		add("unknown", "Allocations on a disconnected node.", counts.Unknown)
		if group := job.Group(name); group != nil {
			each := group.Resources()
			queued = queued.Plus(cluster.Capacity{CPU: counts.Queued * each.CPU, MemoryMB: counts.Queued * each.MemoryMB})
		}
	}
	if queued == (cluster.Capacity{}) {
		return all
	}
	return append(all,
		figure.Sample{Name: "nomad_nomad_blocked_evals_job_cpu", Help: "CPU that a job's queued allocations request, in MHz.", Value: float64(queued.CPU), Labels: jobLabels},
		figure.Sample{Name: "nomad_nomad_blocked_evals_job_memory", Help: "Memory that a job's queued allocations request, in MiB.", Value: float64(queued.MemoryMB), Labels: jobLabels},
	)
}

package metrics

import (
	"strconv"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster/figure"
)

// Client returns the resource usage of the host and its tasks, and the counters of the client.
func Client(n *work.Node) []figure.Sample {
	c := n.Counters()
	total := func(name, help string, value uint64) figure.Sample {
		return figure.Sample{Name: "cluster_client_" + name + "_failures_total", Help: help, Total: true, Value: float64(value)}
	}
	return append(usage(n),
		figure.Sample{
			Name: "cluster_client_allocations", Help: "Allocations on this node's disk.", Value: float64(c.Allocations),
		},
		figure.Sample{
			Name: "cluster_client_allocations_living", Help: "Allocations on this node with tasks that have not finished.", Value: float64(c.Living),
		},
		total("lease", "Registrations and heartbeats that failed and were retried.", c.LeaseFailures),
		total("follow", "Allocation queries that failed and were retried.", c.FollowFailures),
		total("report", "Status reports that failed and were retried.", c.ReportFailures),
		total("journal", "Journal writes that failed and were retried.", c.JournalFailures),
		total("driver", "Driver calls (start, signal, wait, destroy) that failed.", c.DriverFailures),
	)
}

// Raft returns selected Raft statistics as metrics. Missing and non-numeric values are omitted.
func Raft(stats map[string]string) []figure.Sample {
	var samples []figure.Sample
	for _, stat := range []struct{ key, help string }{
		{"term", "Current Raft term."},
		{"num_peers", "Number of other Raft voters."},
		{"last_log_index", "Index of the latest entry in this server's Raft log."},
		{"commit_index", "Index of the latest committed entry known to this server."},
		{"applied_index", "Index of the latest entry passed to the state machine."},
		{"fsm_pending", "Committed entries waiting to be applied to the state machine."},
		{"last_snapshot_index", "Index of the latest snapshot on this server's disk."},
	} {
		if value, err := strconv.ParseFloat(stats[stat.key], 64); err == nil {
			samples = append(samples, figure.Sample{Name: "cluster_raft_" + stat.key, Help: stat.help, Value: value})
		}
	}
	return samples
}

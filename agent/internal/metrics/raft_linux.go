// This file has the metrics of Raft and autopilot.

package metrics

import (
	"strconv"

	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server/api"
)

// hostLabel returns the label that all of Nomad's metrics have.
func hostLabel(host string) map[string]string { return map[string]string{"host": host} }

// Raft returns selected Raft statistics as metrics. Missing and non-numeric values are omitted.
func Raft(stats map[string]string, host string) []figure.Sample {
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
	for _, stat := range []struct{ key, name, help string }{
		{"applied_index", "appliedIndex", "Index of the latest entry passed to the state machine."},
		{"last_log_index", "lastIndex", "Index of the latest entry in this server's Raft log."},
	} {
		if value, err := strconv.ParseFloat(stats[stat.key], 64); err == nil {
			samples = append(samples, figure.Sample{Name: "nomad_raft_" + stat.name, Help: stat.help, Value: value, Labels: hostLabel(host)})
		}
	}
	return samples
}

// Autopilot returns the leader's view of the servers' health.
func Autopilot(health *api.AutopilotHealth, host string) []figure.Sample {
	healthy := 0.0
	if health.Healthy {
		healthy = 1
	}
	labels := hostLabel(host)
	return []figure.Sample{
		{Name: "nomad_nomad_autopilot_healthy", Help: "1 if all servers are healthy, otherwise 0.", Value: healthy, Labels: labels},
		{Name: "nomad_nomad_autopilot_failure_tolerance", Help: "Voters that can fail without a loss of quorum.", Value: float64(health.FailureTolerance), Labels: labels},
		{Name: "nomad_raft_peers", Help: "Servers in the Raft configuration.", Value: float64(len(health.Servers)), Labels: labels},
	}
}

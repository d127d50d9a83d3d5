package volumestatus

import (
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// healthyPair has its primary on node 2.
func healthyPair() *cluster.Replication {
	r := &cluster.Replication{Formatted: true, Primary: cluster.ID{2}}
	for _, node := range []cluster.ID{{1}, {2}} {
		r.Replicas = append(r.Replicas, cluster.Replica{NodeID: node, State: cluster.ReplicaCurrent, Status: cluster.ReplicaStatus{
			DRBDState: cluster.DRBDState{Disk: cluster.DiskUpToDate, PeerDisk: cluster.DiskUpToDate, Connection: cluster.ConnectionConnected},
		}})
	}
	return r
}

func TestSummary(t *testing.T) {
	for i, c := range []struct {
		want   string
		change func(*cluster.Replication)
	}{
		{"in sync", func(*cluster.Replication) {}},
		{"degraded", func(r *cluster.Replication) { r.Replicas[0].State = cluster.ReplicaExcluded }},
		{"degraded", func(r *cluster.Replication) { r.Replicas[0].Status.PeerDisk = "" }},
		{"degraded", func(r *cluster.Replication) { r.Replicas[1].Status.Disk = cluster.DiskDetached }},
		{"degraded", func(r *cluster.Replication) { r.Replicas = r.Replicas[1:] }},
		{"degraded", func(r *cluster.Replication) { r.Replicas[1].Status.DiskHung = true }},
		{"degraded", func(r *cluster.Replication) { r.Replicas[0].NodeDown = true }},
		{"suspended", func(r *cluster.Replication) { r.Replicas[1].Status.Suspended = true }},
		{"failing over", func(r *cluster.Replication) { r.Target, r.Failover = cluster.ID{1}, true }},
		{"waiting for both nodes", func(r *cluster.Replication) { r.Replicas[0].State = cluster.ReplicaUnreported }},
		{"replicas differ", func(r *cluster.Replication) {
			r.Replicas[0].Status.VerifiedAt, r.Replicas[0].Status.MismatchBytes = 1, 4096
		}},
	} {
		r := healthyPair()
		c.change(r)
		if got, condition := Summary(r); got != c.want || (condition == cluster.ConditionHealthy) != (i == 0) {
			t.Errorf("case %d: summary = %q (%v), want %q", i, got, condition, c.want)
		}
	}
}

func TestRowsIgnoreTheReportOfADownNode(t *testing.T) {
	r := healthyPair()
	r.Replicas[0].Device, r.Replicas[0].Status.Fault = "/dev/sdb", "old"
	want := []Row{
		{cluster.ID{2}, "primary", "current", "connected", "file", ""},
		{cluster.ID{1}, "secondary", "current", "node is down", "/dev/sdb", ""},
	}
	if got := Rows(r, func(node cluster.ID) bool { return node == cluster.ID{1} }); !slices.Equal(got, want) {
		t.Errorf("rows = %v, want %v", got, want)
	}
}

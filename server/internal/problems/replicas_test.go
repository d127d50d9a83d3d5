package problems

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/diagnosis"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
)

func TestReplicaProblems(t *testing.T) {
	type world = *replicastest.Cluster
	report := func(w world, edit func(*cluster.ReplicaStatus)) {
		w.Edit("data", nodeA, func(r *cluster.Replica) { edit(&r.Status) })
	}
	for name, test := range map[string]struct {
		prepare    func(world)
		want, text string // the problems; a part of the last one
	}{
		"secondary down": {func(w world) { w.Down(nodeB); w.Exclude("data") }, "node-down,  volume-degraded warning", "rebuilt after 10m"},
		"no spare node": {func(w world) {
			w.Register(nodeC, func(n *cluster.Node) { n.NodeResources.Disk.DiskMB = 1 })
			w.Exclude("data")
		}, "volume-degraded", "node c has 1 MiB free"},
		"a former replica blocks the rebuild": {func(w world) {
			w.Register(nodeC, func(n *cluster.Node) { n.NodeResources.Disk.DiskMB = 1 })
			v := w.Volume("data")
			w.Register(nodeB, func(n *cluster.Node) { *n = *n.WithVolumeCopies([]cluster.Volume{*v}) })
			v.Replication.Replicas = v.Replication.Replicas[:1]
			w.Save(v)
		}, "volume-degraded", "provide another node cluster volume delete "},
		"primary lost during a rebuild": {func(w world) {
			v := w.Volume("data")
			r := v.Replication
			r.Retired, r.Replicas[1] = []cluster.Replica{r.Replicas[1]}, cluster.Replica{ID: w.NewID(), NodeID: nodeC, State: cluster.ReplicaNew}
			w.Down(nodeA)
			w.Save(v)
		}, "node-down,  volume-unavailable", "Node b still has the replica"},
		"failing over":   {func(w world) { w.Down(nodeA) }, "node-down,  volume-degraded", "node a is down"},
		"both down":      {func(w world) { w.Down(nodeA); w.Down(nodeB); w.Save(w.Volume("data")) }, "node-down,  volume-unavailable,node-down", ""},
		"stale survivor": {func(w world) { w.Exclude("data"); w.Down(nodeA) }, "node-down,  volume-unconfirmed critical", "cluster volume promote -node b data"},
		"pinned":         {func(w world) { w.Start(w.Submit("db", "a", "data"), nodeA, cluster.ClientRunning) }, "volume-no-failover warning", "cannot run on node b"},
		"suspended":      {func(w world) { report(w, func(s *cluster.ReplicaStatus) { s.Suspended = true }) }, "volume-suspended", "node a"},
		"split brain":    {func(w world) { report(w, func(s *cluster.ReplicaStatus) { s.SplitBrain = true }) }, "volume-split-brain", "promote"},
		"mismatch":       {func(w world) { report(w, func(s *cluster.ReplicaStatus) { s.VerifiedAt, s.MismatchBytes = 1, 4096 }) }, "volume-mismatch", "4 KiB"},
		"nearly full":    {func(w world) { report(w, func(s *cluster.ReplicaStatus) { s.UsedBytes, s.FreeBytes = 95, 5 }) }, "disk-filling warning", "grow"},
		"mount fails":    {func(w world) { report(w, func(s *cluster.ReplicaStatus) { s.MountPath, s.Fault = "", "bad block" }) }, "volume-unavailable", "bad block"},
	} {
		t.Run(name, func(t *testing.T) {
			w := replicastest.New(t)
			w.Add("data", nodeA, nodeB)
			c := &testCluster{t: t, Input: Input{Snapshot: w.Snapshot(), Now: w.Now}}
			c.expect()
			test.prepare(w)
			c.Snapshot = w.Snapshot()
			found := c.expect(strings.Split(test.want, ",")...)
			if got := fmt.Sprint(found[len(found)-1]); !strings.Contains(got, test.text) {
				t.Errorf("problem = %s, want %q in it", got, test.text)
			}
		})
	}
}

func TestNewReplicasDoNotConnect(t *testing.T) {
	w := replicastest.New(t)
	w.Add("data", nodeA, nodeB)
	v := w.Volume("data")
	v.State, v.Replication.Formatted = cluster.VolumePending, false
	for i := range v.Replication.Replicas {
		replica := &v.Replication.Replicas[i]
		replica.State, replica.Since, replica.Status = cluster.ReplicaJoining, w.Now.UnixNano(), cluster.ReplicaStatus{}
	}
	w.Save(v)
	c := &testCluster{t: t, Input: Input{Snapshot: w.Snapshot(), Now: w.Now.Add(59 * time.Second)}}
	c.expect()
	c.Now = w.Now.Add(time.Minute)
	if p := c.expect("volume-unavailable")[0]; !strings.Contains(p.Remedy, "UDP port") {
		t.Errorf("remedy = %q, want one about the tunnel's port", p.Remedy)
	}
	w.Edit("data", nodeA, func(r *cluster.Replica) { r.Status.Connection = cluster.ConnectionConnected })
	c.Snapshot = w.Snapshot()
	c.expect()
}

func TestDiagnosisOffersPromotion(t *testing.T) {
	w := replicastest.New(t)
	w.Add("data", nodeA, nodeB)
	job := w.Submit("db", "ab", "data")
	w.Start(job, nodeA, cluster.ClientRunning)
	w.Exclude("data")
	w.Down(nodeA)
	in := diagnosis.Collect(w.Snapshot(), job, slices.Collect(w.Snapshot().Nodes()), w.Now)
	in.ReplicaAdvice = ReplicaAdvice(w.Snapshot(), job)
	if got := in.Diagnose().Causes[0].Remedies[0]; got.Command != "cluster volume promote -node b data" || !strings.Contains(got.Text, "loses") {
		t.Errorf("first remedy = %+v, want the promotion and its risk", got)
	}
}

func TestReplicatedVolumeRunsOutOfInodes(t *testing.T) {
	w := replicastest.New(t)
	w.Add("data", nodeA, nodeB)
	faults := []cluster.NodeFault{{Kind: cluster.FaultDiskSpace, Volume: w.Volume("data").ID}}
	c := &testCluster{t: t, Input: Input{Snapshot: w.Snapshot(), Now: w.Now}}
	c.Members = map[cluster.ID]cluster.Member{}
	c.setFaults(nodeB, faults...) // not the primary
	c.expect()
	c.setFaults(nodeA, faults...)
	c.expect("disk-filling warning: Volume data is running out of inodes")
	w.Edit("data", nodeA, func(r *cluster.Replica) { r.Status.UsedBytes, r.Status.FreeBytes = 99, 1 })
	c.Snapshot = w.Snapshot()
	c.expect("disk-filling critical: Volume data is nearly full")
}

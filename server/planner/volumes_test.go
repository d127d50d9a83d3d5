package planner

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// Of two jobs that share a single-writer volume, one runs. The other is blocked, with a message
// that names the holder, until the first has stopped completely.
func TestSingleWriterVolumeAdmitsOneJob(t *testing.T) {
	l := newTestState(t)
	node := newNode(nodeID, "one")
	node.Attributes = map[string]string{"driver.raw_exec.host_volumes": "1"}
	cluster.HostVolume{Name: "data", Path: "/srv/data"}.SetAttribute(node.Attributes)
	l.apply(&state.RegisterNode{At: 1, Node: node})
	l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
	for _, name := range []string{"first", "second"} {
		job := newJob(name, 1, 100)
		job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Name: "data", Type: "host", Source: "data", AccessMode: "single-node-writer"}}
		job.TaskGroups[0].Tasks[0].VolumeMounts = []cluster.VolumeMount{{Volume: "data", Destination: "/data"}}
		l.register(job)
	}
	p, _ := l.planner()
	blocked := blockedEvals{}
	plan := func() string {
		due, _ := p.dueEvals(l.Snapshot(), &blocked, time.Now().Add(time.Hour))
		for _, eval := range due {
			if err := p.planOne(t.Context(), eval.ID, &blocked); err != nil {
				t.Fatal(err)
			}
		}
		var explanation strings.Builder
		for _, name := range []string{"first", "second"} {
			for a := range l.Snapshot().AllocsByJob("default", name) {
				explanation.WriteString(name + " " + string(a.ClientStatus.String()) + "\n")
			}
		}
		for eval := range l.Snapshot().BlockedEvals() {
			for reason := range maps.Keys(eval.FailedTGAllocs["app"].ConstraintFiltered) {
				explanation.WriteString(eval.JobID + " waits: " + reason + "\n")
			}
		}
		return explanation.String()
	}
	if got, want := plan(), "first pending\nsecond waits: one instance at a time may have host volume \"data\": first.app[0] has it\n"; got != want {
		t.Fatalf("%s\nwant %s", got, want)
	}
	for a := range l.Snapshot().AllocsByJob("default", "first") {
		l.apply(&state.ReportAllocs{At: 1, Updates: []cluster.AllocUpdate{{ID: a.ID, ClientStatus: cluster.ClientComplete}}})
	}
	eval := l.Snapshot().Job("default", "first").NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobDeregister, time.Now())
	l.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: "first", Eval: &eval})
	if got, want := plan(), "first complete\nsecond pending\n"; got != want {
		t.Fatalf("%s\nwant %s", got, want)
	}
}

// An in-flight plan already holds its volumes.
func TestConcurrentPlansDoNotShareSingleWriterVolume(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	plans := map[string]cluster.Plan{}
	for _, name := range []string{"first", "second", "reader"} {
		job := newJob(name, 1, 100)
		job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Name: "data", Type: "host", Source: "data", AccessMode: "single-node-writer", ReadOnly: name == "reader"}}
		l.register(job)
		for eval := range l.Snapshot().EvalsByJob("default", name) {
			plans[name] = cluster.Plan{Namespace: "default", JobID: name, Eval: *eval, Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app"}}}
		}
	}
	p, _ := l.planner()
	for _, row := range []struct {
		job  string
		want bool
	}{{"first", true}, {"second", false}, {"reader", true}} {
		plan := plans[row.job]
		if got := p.overlay.admit(l.Snapshot(), &plan); got != row.want {
			t.Errorf("%s: %v, want %v", row.job, got, row.want)
		}
	}
	if who := p.overlay.volumeHolder(l.Snapshot(), cluster.JobKey{Namespace: "default", ID: "second"})(nodeID, "data", true); who != "first.app[0]" {
		t.Errorf("volume holder = %q, want first.app[0]", who)
	}
}

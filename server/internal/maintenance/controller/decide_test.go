package controller

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/replicas/replicastest"
	"github.com/cluster/cluster/server/state"
)

var a, b, c = replicastest.A, replicastest.B, replicastest.C

// testCluster has the three servers a, b and c, of which a leads. Tests act for the scheduler and the hosts.
type testCluster struct {
	*replicastest.Cluster
	leader   cluster.ID
	voters   []cluster.ID
	hosts    map[cluster.ID]*api.HostBoot // those that are on
	lagging  cluster.ID                   // a server that is not healthy
	removed  cluster.ID
	yielding cluster.ID // a node that does not take the virtual IP
	refusal  error      // of the next reboot
	refused  map[cluster.ID]error
	rebooted []string
	evals    int  // calls of nodeEvals
	draining bool // the scheduler can move something
}

func newTestCluster(t *testing.T) *testCluster {
	return &testCluster{Cluster: replicastest.New(t), leader: a, voters: []cluster.ID{a, b, c},
		hosts: map[cluster.ID]*api.HostBoot{a: {ID: "1"}, b: {ID: "1"}, c: {ID: "1"}}}
}

func (w *testCluster) CanDrain(*state.Snapshot, cluster.JobKey) bool                { return w.draining }
func (w *testCluster) IsHandingOver(*state.Snapshot, *cluster.Node, time.Time) bool { return false }
func (w *testCluster) Return(*state.Snapshot, cluster.JobKey, cluster.ID) *cluster.Evaluation {
	return nil
}

func (w *testCluster) observe() observation {
	o := observation{now: w.Now, sn: w.Snapshot(), members: map[cluster.ID]cluster.Member{}, boots: w.hosts, refused: w.refused, planner: w,
		removed:   func(id cluster.ID) bool { return id == w.removed },
		nodeEvals: func(*state.Snapshot, *cluster.Node, time.Time) []cluster.Evaluation { w.evals++; return nil }}
	for id := range w.hosts {
		o.members[id] = cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{YieldsVirtualIP: map[cluster.ID]string{w.yielding: "mac"}[id]}}
	}
	for _, id := range w.voters {
		o.servers = append(o.servers, api.ServerHealth{ID: id, Voter: true, Leader: id == w.leader, Healthy: w.hosts[id] != nil && id != w.lagging})
	}
	return o
}

// settle lets the time pass, and then takes steps until nothing changes.
func (w *testCluster) settle(elapsed time.Duration) {
	w.T.Helper()
	w.Now = w.Now.Add(elapsed)
	for range 20 {
		s := decide(w.observe())
		for _, command := range s.commands {
			w.Commit(command)
		}
		changed := w.store(s)
		switch w.refused = nil; {
		case !s.successor.IsZero():
			w.leader = s.successor
		case s.reboot != nil && w.refusal != nil:
			w.refused = map[cluster.ID]error{s.reboot.NodeID: w.refusal}
		case s.reboot != nil:
			w.hosts[s.reboot.NodeID].Rebooting, w.rebooted = true, append(w.rebooted, s.reboot.Node)
		case !changed && len(s.commands) == 0:
			return
		}
	}
	w.T.Fatal("the controller does not settle")
}

func (w *testCluster) store(s *step) bool {
	swaps, changed := maintenance.Swap(s.sn, s.records)
	if changed {
		w.Commit(&state.SwapMeta{Swaps: swaps})
	}
	return changed
}

func (w *testCluster) request(change func(*step) error) error {
	w.T.Helper()
	s := newStep(w.observe())
	err := change(s)
	if err == nil {
		w.store(s)
		w.settle(0)
	}
	return err
}

func (w *testCluster) maintain(node cluster.ID, force bool) error {
	return w.request(func(s *step) error { return s.requestMaintenance(node, api.MaintenanceRequest{Force: force}, nil) })
}

func (w *testCluster) reboot(req api.RebootRequest) error {
	return w.request(func(s *step) error { return s.requestReboot(w.NewID(), req, nil) })
}

func (w *testCluster) powerOff(node cluster.ID) {
	delete(w.hosts, node)
	w.Down(node)
	w.settle(0)
}

// powerOn starts the host after it was off for that long.
func (w *testCluster) powerOn(node cluster.ID, after time.Duration) {
	w.hosts[node] = &api.HostBoot{ID: w.NewID().String()}
	w.Commit(&state.NodeStatus{ID: node, Status: cluster.NodeStatusReady})
	w.settle(after)
}

// report has an allocation's task running and healthy, or else pending.
func (w *testCluster) report(id cluster.ID, running bool) {
	task := cluster.TaskState{Name: "main", State: cluster.TaskPending, StartedAt: w.Now.UnixNano()}
	if running {
		task.State = cluster.TaskRunning
	}
	w.Commit(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: id, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy,
		TaskStates: []cluster.TaskState{task}}}})
}

func (w *testCluster) run(job string, node cluster.ID, volumes ...string) cluster.ID {
	id := w.Start(w.Submit(job, "abc", volumes...), node, cluster.ClientRunning)
	w.report(id, true)
	return id
}

// expect compares the records with a description such as "a ready; reboot running: b pending".
func (w *testCluster) expect(want string) {
	w.T.Helper()
	status := maintenance.Read(w.Snapshot())
	var parts []string
	withWaiting := func(text string, o api.Obstacle) {
		if o.Text != "" {
			text += " (" + o.Text + ")"
		}
		parts = append(parts, text)
	}
	for _, m := range status.Nodes {
		withWaiting(m.Node+" "+string(m.Phase)+map[bool]string{true: " expired"}[m.Expired], m.Waiting)
	}
	if r := status.Reboot; r != nil {
		text := "reboot " + string(r.Status) + ":"
		for _, host := range r.Hosts {
			text += fmt.Sprintf(" %s %s", host.Node, host.Status)
		}
		withWaiting(text, r.Waiting)
	}
	if got := strings.Join(parts, "; "); got != want {
		w.T.Fatalf("got  %s\nwant %s", got, want)
	}
}

func (w *testCluster) expectError(err error, want string) {
	w.T.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		w.T.Fatalf("got %v, want an error with %q", err, want)
	}
}

func TestMaintenanceHandsOverAndEndsAfterTheReboot(t *testing.T) {
	w := newTestCluster(t)
	db := w.run("db", a)
	w.draining = true
	w.Must(w.maintain(a, false))
	w.expect(`a draining (job "db" to move)`)
	if drain := w.Snapshot().Node(a).DrainStrategy; w.leader == a || drain == nil || drain.Deadline != 0 || !drain.IgnoreSystemJobs {
		t.Fatalf("the leader is %s, and the drain is %+v; want another leader, and a drain that stops nothing", w.leader, drain)
	}
	w.draining = false
	w.settle(time.Second)
	w.expect("a ready")

	w.powerOff(a)
	w.hosts[a] = &api.HostBoot{ID: "1"} // only its agent has restarted
	w.settle(time.Second)
	w.expect("a ready")

	w.lagging = a
	w.powerOn(a, time.Minute)
	w.expect("a recovering (the server to catch up)")
	w.lagging, w.yielding = cluster.ID{}, a
	w.settle(0)
	w.expect("a recovering (the ingress to be ready for the virtual IP)")
	w.yielding = cluster.ID{}
	w.settle(0)
	w.expect(`a recovering (job "db" to become healthy)`) // its last report predates the reboot
	w.report(db, true)
	w.settle(0)
	w.expect("")
	if n := w.Snapshot().Node(a); !n.Ready() || n.DrainStrategy != nil {
		t.Errorf("the node is %s, with the drain %+v; want it eligible", n.SchedulingEligibility, n.DrainStrategy)
	}
}

func TestIneligibleNodeStaysIneligible(t *testing.T) {
	w := newTestCluster(t)
	w.run("db", b)
	w.Commit(&state.NodeEligibility{ID: b, Eligibility: cluster.NodeIneligible})
	w.Must(w.maintain(b, false))
	if w.Snapshot().Node(b).DrainStrategy == nil {
		t.Error("the node is not draining")
	}
	w.Must(w.request(func(s *step) error { return s.requestEnd(b) }))
	w.expect("")
	if n := w.Snapshot().Node(b); n.Ready() || n.DrainStrategy != nil {
		t.Errorf("the node is %s, with the drain %+v; want it only ineligible", n.SchedulingEligibility, n.DrainStrategy)
	}
}

func TestExpiryEndsOnlyTheWait(t *testing.T) {
	w := newTestCluster(t)
	w.Must(w.maintain(b, false))
	w.powerOff(b)
	w.settle(api.DefaultMaintenanceTimeout - time.Second)
	w.expect("b ready")
	w.settle(time.Second)
	w.settle(time.Hour)
	if w.expect("b ready expired"); w.evals != 1 {
		t.Errorf("the node's jobs were evaluated %d times, want once", w.evals)
	}
	w.Must(w.maintain(b, false))
	w.expect("b ready")
	s := newStep(w.observe())
	w.Must(s.requestEnd(b))
	if w.store(s); maintenance.IsAwaited(w.Snapshot(), b) {
		t.Error("allocations still wait for the node, although its maintenance has ended")
	}
	w.settle(0)
	w.expect("")
}

func TestMaintenanceWaitsForAnAllocationsHealth(t *testing.T) {
	w := newTestCluster(t)
	web := w.Start(w.Submit("web", "abc"), b, cluster.ClientRunning)
	w.Must(w.maintain(b, false))
	w.expect(`b draining (job "web" to move)`)
	w.report(web, true)
	w.settle(0)
	w.expect("b ready")
}

func TestLeadershipGoesToAServerThatStays(t *testing.T) {
	for _, prepare := range []func(*testCluster){
		func(w *testCluster) { w.Must(w.maintain(b, false)) },
		func(w *testCluster) { w.lagging = b },
	} {
		w := newTestCluster(t)
		prepare(w)
		if w.Must(w.maintain(a, true)); w.leader != c {
			t.Errorf("the leader is %s, want c", w.leader)
		}
	}
}

func TestQuorumNeedsAConfirmation(t *testing.T) {
	w := newTestCluster(t)
	w.Must(w.maintain(b, false))
	err := w.maintain(c, false)
	if w.expectError(err, "1 of 3 servers would work"); cluster.ReasonOf(err) != cluster.ErrorConfirmationRequired {
		t.Errorf("the reason is %q", cluster.ReasonOf(err))
	}
	w.expect("b ready")
	w.Must(w.maintain(c, true))
	w.expect("b ready; c ready")

	w = newTestCluster(t)
	w.voters = []cluster.ID{a}
	w.expectError(w.maintain(a, false), "the only server")
	w.Must(w.maintain(b, false))
	w.Must(w.maintain(a, true))
	w.expect("b ready; a ready")
}

func TestOnlyCurrentReplicaNeedsAConfirmation(t *testing.T) {
	w := newTestCluster(t)
	w.voters = []cluster.ID{a}
	w.Add("data", b, c)
	w.Must(w.maintain(c, false))
	w.expectError(w.maintain(b, false), `the only current, available replica of volume "data"`)
	w.Must(w.request(func(s *step) error { return s.requestEnd(c) }))
	w.Exclude("data")
	w.expectError(w.maintain(b, false), `the only current, available replica of volume "data"`)
	w.Must(w.maintain(c, false))
}

func TestMaintenanceWaitsForTheSwitchoverAndTheResynchronization(t *testing.T) {
	w := newTestCluster(t)
	w.Add("data", b, c)
	w.Must(w.maintain(b, false))
	w.expect(`b draining (volume "data" to switch over)`)
	set := replicas.Sets(w.Snapshot())[0]
	(&replicas.Round{Now: w.Now}).Decide(set)
	w.Save(set.Volumes...)
	w.settle(0)
	w.expect(`b draining (volume "data" to switch over)`)
	w.Propose("data", b, arbiter.HandOver)
	w.Expect("data cb")
	w.settle(0)
	w.expect("b ready")

	w.powerOff(b)
	w.Exclude("data")
	w.powerOn(b, time.Minute)
	w.expect(`b recovering (volume "data" to synchronize)`)
	w.settle(api.DefaultMaintenanceTimeout)
	w.expect("")
}

func TestRollingRebootTakesOneHostAtATime(t *testing.T) {
	w := newTestCluster(t)
	db := w.run("db", b)
	w.Must(w.reboot(api.RebootRequest{All: true}))
	w.expect("b rebooting (the host to shut down); reboot running: b running c pending a pending")
	w.settle(2 * time.Second)
	w.powerOff(b)
	w.powerOn(b, 30*time.Second)
	w.report(db, false)
	w.settle(5 * time.Second)
	w.expect(`b recovering (job "db" to become healthy); reboot running: b running c pending a pending`)
	w.report(db, true)
	w.settle(3 * time.Second)
	w.expect("c rebooting (the host to shut down); reboot running: b complete c running a pending")
	w.powerOn(c, time.Second) // so fast that it was never down
	if w.leader == a {
		t.Error("the leader reboots without a handover")
	}
	w.powerOn(a, time.Second)
	w.expect("reboot complete: b complete c complete a complete")
	want := []api.ServiceDowntime{{Namespace: "default", JobID: "db", TaskGroup: "app", Name: "db", Downtime: 40 * time.Second}}
	if got := maintenance.Read(w.Snapshot()).Reboot.Services; !slices.Equal(got, want) || !slices.Equal(w.rebooted, []string{"b", "c", "a"}) {
		t.Errorf("rebooted %v with the downtimes %+v, want b, c and a with %+v", w.rebooted, got, want)
	}
}

func TestRollingRebootStopsAtAHostThatStaysOff(t *testing.T) {
	w := newTestCluster(t)
	w.Must(w.reboot(api.RebootRequest{All: true, Timeout: time.Minute}))
	w.powerOff(b)
	w.settle(time.Minute)
	w.expect("b rebooting expired (the host to return); reboot failed: b failed c pending a pending (the host to return)")
	w.powerOn(b, time.Hour)
	w.expect("reboot failed: b failed c pending a pending (the host to return)")
	if !slices.Equal(w.rebooted, []string{"b"}) || !w.Snapshot().Node(b).Ready() {
		t.Errorf("rebooted %v, want only b, and that eligible again", w.rebooted)
	}
}

func TestRollingRebootStopsAtAServiceThatStaysDown(t *testing.T) {
	w := newTestCluster(t)
	w.run("db", b)
	w.Must(w.reboot(api.RebootRequest{Nodes: []cluster.ID{b, c, b}, Timeout: time.Minute}))
	w.powerOn(b, time.Second)
	w.settle(minRecoveryTime)
	w.expect(`reboot failed: b failed c pending (job "db" to become healthy)`)
}

func TestRollingRebootWaitsForARiskThatWasNotConfirmed(t *testing.T) {
	w := newTestCluster(t)
	w.run("db", b)
	w.draining = true
	w.Must(w.reboot(api.RebootRequest{Nodes: []cluster.ID{b}, Force: true}))
	w.powerOff(c)
	w.draining = false
	w.settle(time.Second)
	w.expect("b draining (enough other servers to keep the quorum); reboot running: b running")
	w.settle(api.DefaultRebootTimeout)
	w.expect("reboot failed: b failed (enough other servers to keep the quorum)")

	w.expectError(w.reboot(api.RebootRequest{All: true}), "no quorum")
	w.Must(w.reboot(api.RebootRequest{All: true, Force: true}))
	w.expect("b rebooting (the host to shut down); reboot running: b running c skipped a pending")
}

func TestOldRebootDoesNotResume(t *testing.T) {
	w := newTestCluster(t)
	s := newStep(w.observe())
	w.Must(s.requestReboot(w.NewID(), api.RebootRequest{Nodes: []cluster.ID{b}}, nil))
	w.store(s)
	w.settle(24 * time.Hour)
	w.expect("reboot failed: b failed")

	s = newStep(w.observe())
	w.Must(s.requestReboot(w.NewID(), api.RebootRequest{Nodes: []cluster.ID{b}}, nil))
	s.advanceReboot()
	s.finishDraining(s.records.Of(b))
	w.Commit(&state.DrainNode{ID: b, Spec: &cluster.DrainSpec{}})
	w.store(s)
	if w.settle(24 * time.Hour); w.rebooted != nil {
		t.Errorf("rebooted %v a day after the request", w.rebooted)
	}
}

func TestNextHostIsNotTouchedWhileItHasARisk(t *testing.T) {
	w := newTestCluster(t)
	w.Must(w.reboot(api.RebootRequest{Nodes: []cluster.ID{b, c}}))
	w.lagging = a
	w.powerOn(b, time.Minute)
	w.expect("reboot running: b complete c pending (enough other servers to keep the quorum)")
}

func TestRebootChecksAllHostsFirst(t *testing.T) {
	w := newTestCluster(t)
	w.hosts[a].Refusal, w.hosts[c].Refusal = "it is not a service", "it is not a service"
	w.expectError(w.reboot(api.RebootRequest{All: true}), "no host was rebooted: c, a: it is not a service")
	w.expectError(w.reboot(api.RebootRequest{Nodes: []cluster.ID{{9}}}), "not found")
	w.expectError(w.reboot(api.RebootRequest{}), "either Nodes or All")
	w.expectError(w.reboot(api.RebootRequest{All: true, Timeout: -1}), "positive duration")
	w.Commit(&state.DrainNode{ID: a, Spec: &cluster.DrainSpec{Deadline: time.Hour}})
	w.expectError(w.reboot(api.RebootRequest{Nodes: []cluster.ID{b, a}}), "node a is draining")
	w.expectError(w.maintain(a, true), "node a is draining")
	w.expect("")

	w.hosts[b].Required = true
	w.Must(w.reboot(api.RebootRequest{All: true, IfRequired: true}))
	w.expect("b rebooting (the host to shut down); reboot running: b running c skipped a skipped")
	w.expectError(w.reboot(api.RebootRequest{All: true}), "another reboot is in progress")
	w.expectError(w.maintain(b, true), "is being rebooted")
}

func TestRefusedRebootEndsTheMaintenance(t *testing.T) {
	w := newTestCluster(t)
	w.refusal = errors.New("operation inhibited")
	w.Must(w.reboot(api.RebootRequest{All: true}))
	w.expect("reboot failed: b failed c pending a pending")
	if got := maintenance.Read(w.Snapshot()).Reboot.Error; !strings.Contains(got, "inhibited") || !w.Snapshot().Node(b).Ready() {
		t.Errorf("the error is %q, want the agent's, and the node eligible", got)
	}
}

func TestCancelEndsTheMaintenanceUnlessTheHostIsRebooting(t *testing.T) {
	w := newTestCluster(t)
	w.run("db", b)
	w.draining = true
	w.Must(w.reboot(api.RebootRequest{Nodes: []cluster.ID{b, c}}))
	w.Must(w.request((*step).requestCancel))
	w.expect("reboot canceled: b canceled c pending")
	w.expectError(w.request((*step).requestCancel), "no reboot is in progress")

	w.Must(w.reboot(api.RebootRequest{Nodes: []cluster.ID{c, a}}))
	w.Must(w.request((*step).requestCancel))
	w.expect("c rebooting (the host to shut down); reboot canceled: c canceled a pending")
	w.powerOn(c, time.Minute)
	if w.expect("reboot canceled: c canceled a pending"); !slices.Equal(w.rebooted, []string{"c"}) {
		t.Errorf("rebooted %v, want only c", w.rebooted)
	}
}

func TestRemovedNodeLeavesNoRecord(t *testing.T) {
	w := newTestCluster(t)
	w.Must(w.reboot(api.RebootRequest{Nodes: []cluster.ID{b, c}}))
	w.removed = b
	w.powerOff(b)
	w.expect("reboot failed: b failed c pending")
}

func TestHostIsNotRebootedAfterTheLeaderHasFailed(t *testing.T) {
	w := newTestCluster(t)
	s := newStep(w.observe())
	w.Must(s.requestReboot(w.NewID(), api.RebootRequest{Nodes: []cluster.ID{b}}, nil))
	s.advanceReboot()
	s.finishDraining(s.records.Of(b))
	w.Commit(&state.DrainNode{ID: b, Spec: &cluster.DrainSpec{}})
	w.store(s)

	w.leader = c // before a could request the reboot
	if w.powerOff(a); w.rebooted != nil {
		t.Fatalf("rebooted %v, which leaves one of three servers", w.rebooted)
	}
	w.expect("b rebooting (enough other servers to keep the quorum); reboot running: b running")
	if w.powerOn(a, time.Minute); !slices.Equal(w.rebooted, []string{"b"}) {
		t.Errorf("rebooted %v after the server returned, want b", w.rebooted)
	}
}

func TestLongTimeoutDoesNotOutlastTheReboot(t *testing.T) {
	w := newTestCluster(t)
	w.run("db", b)
	w.Must(w.request(func(s *step) error {
		return s.requestMaintenance(b, api.MaintenanceRequest{Timeout: api.MaxMaintenanceTimeout}, nil)
	}))
	w.powerOn(b, time.Minute)
	w.settle(api.DefaultMaintenanceTimeout - time.Second)
	w.expect(`b recovering (job "db" to become healthy)`)
	w.settle(time.Second)
	w.expect("")
}

func TestNodeThatLeftOrWasPurgedLeavesNoRecord(t *testing.T) {
	w := newTestCluster(t)
	w.voters = []cluster.ID{a}
	w.Must(w.maintain(b, false))
	w.powerOff(b)
	w.expect("b ready")
	w.Commit(&state.DeleteNode{ID: b})
	w.settle(0)
	w.expect("")
}

func TestServerThatAutopilotHasDroppedStaysInMaintenance(t *testing.T) {
	w := newTestCluster(t)
	w.Commit(&state.DeleteNode{ID: b}) // it has no client
	w.Must(w.maintain(b, false))
	w.voters = []cluster.ID{a, c}
	o := w.observe()
	o.members[b] = cluster.Member{State: cluster.MemberDead, Record: cluster.Record{Server: true}}
	if decide(o).records.Of(b) == nil {
		t.Error("the maintenance has ended, although the server can return")
	}
}

func TestAllocationsStopWaitingForANodeThatFailsAfterTheEnd(t *testing.T) {
	w := newTestCluster(t)
	w.Must(w.maintain(b, false))
	w.lagging = b
	w.Must(w.request(func(s *step) error { return s.requestEnd(b) }))
	w.expect("b recovering (the server to catch up)")
	w.evals = 0
	w.powerOff(b)
	if w.expect(""); w.evals != 1 {
		t.Errorf("the node's jobs were evaluated %d times, want once", w.evals)
	}
}

func TestRestartedMaintenanceWaitsForNewServices(t *testing.T) {
	w := newTestCluster(t)
	w.run("db", b)
	w.Must(w.maintain(b, false))
	w.lagging = b
	w.Must(w.request(func(s *step) error { return s.requestEnd(b) }))
	w.Start(w.Submit("web", "abc"), b, cluster.ClientRunning)
	w.Must(w.maintain(b, false))
	w.expect(`b draining (job "web" to move)`)
	if db := maintenance.Of(w.Snapshot(), b).Services[0]; len(db.Indexes) != 1 {
		t.Errorf("the indexes of %s are %v, want one", db.Name, db.Indexes)
	}
}

func TestMaintenanceIsNotReadyWithARiskThatWasNotConfirmed(t *testing.T) {
	w := newTestCluster(t)
	w.run("db", b)
	w.draining = true
	w.Must(w.maintain(b, false))
	w.draining, w.lagging = false, c
	w.settle(time.Second)
	w.expect("b draining (enough other servers to keep the quorum)")
	w.expectError(w.maintain(b, false), "1 of 3 servers would work")
	w.Must(w.maintain(b, true))
	w.expect("b ready")
	w.Must(w.maintain(b, false))

	w.Must(w.request(func(s *step) error { return s.requestEnd(b) }))
	w.expectError(w.maintain(b, false), "1 of 3 servers would work")
}

func TestHostThatStaysUpCausesNoDowntime(t *testing.T) {
	for want, refusal := range map[string]error{"did not shut down in time": nil, "inhibited": errors.New("operation inhibited")} {
		w := newTestCluster(t)
		w.run("db", b)
		w.refusal = refusal
		w.Must(w.reboot(api.RebootRequest{Nodes: []cluster.ID{b}, Timeout: time.Minute}))
		w.settle(time.Minute)
		r := maintenance.Read(w.Snapshot()).Reboot
		if db := r.Services[0]; !strings.Contains(r.Error, want) || db.Downtime != 0 || !db.DownSince.IsZero() {
			t.Errorf("got the error %q and %+v, want %q and no downtime", r.Error, db, want)
		}
	}
}

func TestExpiryEvaluatesTheJobsOfAHostThatIsUp(t *testing.T) {
	w := newTestCluster(t)
	w.Must(w.maintain(b, false))
	if w.settle(api.DefaultMaintenanceTimeout); w.evals != 1 {
		t.Errorf("the node's jobs were evaluated %d times, want once", w.evals)
	}
}

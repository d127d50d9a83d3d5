package planner

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

func TestPortHolderIsNamed(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	job := newJob("web", 1, 100)
	eval := job.NewEval(cluster.ID{1}, cluster.TriggerJobRegister, time.Now())
	l.apply(&state.RegisterJob{At: 1, Job: job, Eval: &eval})
	alloc := l.place("web", eval, cluster.AllocatedPort{Label: "http", Value: 20000})
	keeper := newNode(cluster.ID{77}, "keeper")
	keeper.ReservedResources.Networks.ReservedHostPorts = "7-9"
	l.apply(&state.RegisterNode{At: 1, Node: keeper})
	for _, c := range []struct {
		node cluster.ID
		port int
		want string
	}{
		{nodeID, 20000, `job "web" on node one (allocation ` + alloc.ID.Short() + ")"},
		{nodeID, 9, "an allocation just placed on node one: a static port can be used only once per node"},
		{keeper.ID, 9, "node keeper, which reserves it in its configuration"},
	} {
		if got := portHolder(l.Snapshot(), c.node, c.port); got != c.want {
			t.Errorf("port %d is held by %s, want %s", c.port, got, c.want)
		}
	}
}

func TestPortHolderIsNotTheAllocationThatItWaitsFor(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	var allocs []*cluster.Allocation
	for i, name := range []string{"old", "new"} {
		job := newJob(name, 1, 100)
		eval := job.NewEval(cluster.ID{byte(i + 1)}, cluster.TriggerJobRegister, time.Now())
		l.apply(&state.RegisterJob{At: 1, Job: job, Eval: &eval})
		allocs = append(allocs, l.place(name, eval, cluster.AllocatedPort{Label: "http", Value: 80}))
	}
	l.apply(&state.StopAllocs{At: 1, Stops: []cluster.Stop{{ID: allocs[0].ID}}})
	if got, want := portHolder(l.Snapshot(), nodeID, 80), `job "new" on node one (allocation `+allocs[1].ID.Short()+")"; got != want {
		t.Errorf("the port is held by %s, want %s", got, want)
	}
}

func TestDynamicPortsAvoidNodePorts(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	node := *l.Snapshot().Node(nodeID)
	node.NodeResources.MinDynamicPort, node.NodeResources.MaxDynamicPort = 30000, 30003
	l.apply(&state.RegisterNode{At: 1, Node: &node})
	service, web := newJob("service", 0, 100), newJob("web", 2, 100)
	service.TaskGroups[0].Networks = []cluster.Network{{Mode: cluster.NetworkBridge, Attachments: []cluster.NetworkAttachment{{Name: "shop"}}}}
	service.TaskGroups[0].Aliases = []cluster.Alias{{Name: "shop", Ports: []cluster.AliasPort{{Port: 80, NodePorts: []int{30000, 30001, 30003}}}}}
	web.TaskGroups[0].Networks = []cluster.Network{{DynamicPorts: []cluster.Port{{Label: "http"}}}}
	l.apply(&state.RegisterJob{At: 1, Job: service})
	l.register(web)
	p, _ := l.planner()
	due, _ := p.dueEvals(l.Snapshot(), &blockedEvals{}, time.Now())
	if err := p.planOne(t.Context(), due[0].ID, &blockedEvals{}); err != nil {
		t.Fatal(err)
	}
	var got []int32
	for alloc := range l.Snapshot().AllocsByJob("default", "web") {
		got = append(got, alloc.Ports[0].Value)
	}
	if want := []int32{30002}; !slices.Equal(got, want) {
		t.Errorf("the allocations have the ports %v, want %v", got, want)
	}
}

func TestFailedBlockedRetryWritesNothing(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	p, _ := l.planner()
	plan := func(blocked *blockedEvals) {
		due, _ := p.dueEvals(l.Snapshot(), blocked, time.Now())
		for _, eval := range due {
			if err := p.planOne(t.Context(), eval.ID, blocked); err != nil {
				t.Fatal(err)
			}
		}
	}
	l.register(newJob("big", 1, 3600))
	l.register(newJob("small", 1, 200))
	l.register(newJob("huge", 1, 8000))
	before := blockedEvals{}
	plan(&before)
	eval := l.Snapshot().Job("default", "small").NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobDeregister, time.Now())
	l.apply(&state.DeregisterJob{At: time.Now().UnixNano(), Namespace: "default", ID: "small", Eval: &eval})
	plan(&before)
	for alloc := range l.Snapshot().AllocsByJob("default", "small") {
		l.apply(&state.ReportAllocs{At: 1, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientComplete}}})
	}
	if _, all := p.overlay.capacityIndexes(l.Snapshot()); all != l.Snapshot().Index() {
		t.Fatalf("small stopped at index %d, but freed capacity at %d", l.Snapshot().Index(), all)
	}
	blocked := blockedEvals{}
	due, _ := p.dueEvals(l.Snapshot(), &blocked, time.Now())
	if len(due) != 1 || due[0].JobID != "huge" {
		t.Fatalf("due after capacity appeared: %v, want only huge", due)
	}
	index := l.Snapshot().Index()
	plan(&blocked)
	if after := l.Snapshot().Index(); after != index {
		t.Errorf("a failed retry wrote entries %d to %d", index+1, after)
	}
	if due, _ := p.dueEvals(l.Snapshot(), &blocked, time.Now().Add(time.Hour)); len(due) != 0 {
		t.Errorf("the evaluation is retried although nothing changed")
	}
}

func TestSchedulerPanicFailsOnlyOneEval(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	l.register(newJob("poison", 1, 100))
	l.register(newJob("web", 1, 100))
	p, log := l.planner()
	plan := p.scheduleFn
	p.scheduleFn = func(in scheduler.Input) cluster.Plan {
		if in.Eval.JobID == "poison" {
			panic("poisoned")
		}
		return plan(in)
	}
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		p.Run(ctx)
	}()
	limited, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for sn := l.Snapshot(); limited.Err() == nil && len(slices.Collect(sn.PendingEvals())) > 0; sn = l.Snapshot() {
		l.store.Wait(limited, sn.Index(), state.TableKey(state.Evals))
	}
	end()
	<-ended
	if n := len(slices.Collect(l.Snapshot().AllocsByJob("default", "web"))); n != 1 {
		t.Errorf("%d allocations of the other job, want 1", n)
	}
	for eval := range l.Snapshot().EvalsByJob("default", "poison") {
		if eval.Status != cluster.EvalFailed || !strings.Contains(eval.StatusDescription, "bug") {
			t.Errorf("the evaluation is %s: %s, want failed with \"bug\"", eval.Status, eval.StatusDescription)
		}
	}
	if !strings.Contains(log.String(), "level=ERROR") {
		t.Error("no error was logged")
	}
}

// A full node has capacity for the new versions of two jobs at once, because each waits for its own
// old allocation to stop.
func TestStandbyAllocSharesCapacity(t *testing.T) {
	l := newTestState(t)
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributeStandby] = "1"
	l.apply(&state.RegisterNode{At: 1, Node: node})
	l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
	p, _ := l.planner()
	plan := func(want int) {
		t.Helper()
		due, _ := p.dueEvals(l.Snapshot(), new(blockedEvals), time.Now())
		for _, eval := range due {
			if err := p.planOne(t.Context(), eval.ID, new(blockedEvals)); err != nil {
				t.Fatal(err)
			}
		}
		if got := len(slices.Collect(l.Snapshot().AllocsByNode(nodeID))); got != want {
			t.Fatalf("got %d allocations, want %d", got, want)
		}
	}
	l.register(newJob("a", 1, 2000))
	l.register(newJob("b", 1, 1900))
	plan(2)
	for alloc := range l.Snapshot().AllocsByNode(nodeID) {
		l.apply(&state.ReportAllocs{At: 1, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy, HealthTime: 1}}})
	}
	for _, next := range []*cluster.Job{newJob("a", 1, 1900), newJob("b", 1, 2000)} {
		next.TaskGroups[0].Tasks[0].Config = map[string]any{"command": "/bin/false"}
		l.register(next)
	}
	plan(4)
	l.register(newJob("c", 1, 100))
	plan(4)
	if used := p.overlay.nodes(l.Snapshot(), cluster.JobKey{})[0].Used.CPU; used != 4000 {
		t.Errorf("%d MHz are taken, want 4000", used)
	}
}

// The postponed plan does not block others.
func TestPlanIsPostponedForOlderServers(t *testing.T) {
	w := newTestState(t)
	w.readyNode()
	job, now := newJob("web", 1, 100), time.Now()
	eval := job.NewEval(cluster.ID{1}, cluster.TriggerJobRegister, now)
	w.apply(&state.RegisterJob{At: now.UnixNano(), Job: job, Eval: &eval})
	p, _ := w.planner()
	older := cluster.Errorf(cluster.CodeUnavailable, "server b is of an older version")
	p.config.Understood = func(state.Kind) error { return older }
	p.config.Apply = func(ctx context.Context, c state.Command) (state.Result, error) {
		if _, plan := c.(*state.CommitPlan); plan {
			return state.Result{}, older
		}
		return w.Apply(ctx, c)
	}
	if err := p.planOne(t.Context(), eval.ID, &blockedEvals{}); err != nil {
		t.Error(err)
	}
	if got := w.Snapshot().Eval(eval.ID); got.Status != cluster.EvalPending || got.WaitUntil <= now.UnixNano() || got.StatusDescription != older.Error() {
		t.Errorf("got %+v, want it pending and postponed because of the older server", got)
	}
}

func TestRetryIgnoresTypedReasonsThatWereNotStored(t *testing.T) {
	metric := cluster.AllocMetric{DimensionExhausted: map[string]int{"cpu": 1}}
	stored := cluster.Evaluation{Status: cluster.EvalBlocked, FailedTGAllocs: map[string]cluster.AllocMetric{"web": metric}}
	metric.PlacementReasons = map[string]cluster.PlacementReason{"cpu": {Code: cluster.PlacementExhausted, Detail: "cpu"}}
	plan := cluster.Plan{Eval: stored}
	plan.Eval.FailedTGAllocs = map[string]cluster.AllocMetric{"web": metric}
	if !isNoopRetry(&plan, &stored) {
		t.Error("isNoopRetry = false, want true")
	}
}

func TestSchedulerSeesLowMemoryFromGossip(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	p, _ := l.planner()
	for kind, want := range map[cluster.NodeFaultKind]bool{cluster.FaultLowMemory: true, cluster.FaultDiskSpace: false} {
		p.config.Members = func() map[cluster.ID]cluster.Member {
			return map[cluster.ID]cluster.Member{nodeID: {Record: cluster.Record{Faults: []cluster.NodeFault{{Kind: kind}}}}}
		}
		if got := p.schedulerNodes(l.Snapshot(), cluster.JobKey{}, nil)[0].LowOnMemory; got != want {
			t.Errorf("with the fault %s, LowOnMemory = %v, want %v", kind, got, want)
		}
	}
}

// Gossip can be wrong about a node for a second or two, without any change of the node's status.
func TestNodeThatIsDeadInGossipLosesNoPlacement(t *testing.T) {
	for jobType, want := range map[string]struct{ allocs, blocked int }{
		cluster.JobTypeService: {0, 1}, cluster.JobTypeSystem: {1, 0}, cluster.JobTypeSysBatch: {1, 0},
	} {
		l := newTestState(t)
		l.readyNode()
		job := newJob("web", 1, 100)
		job.Type = jobType
		l.register(job)
		p, _ := l.planner()
		p.config.Members = func() map[cluster.ID]cluster.Member {
			return map[cluster.ID]cluster.Member{nodeID: {State: cluster.MemberDead}}
		}
		for eval := range l.Snapshot().PendingEvals() {
			if err := p.planOne(t.Context(), eval.ID, new(blockedEvals)); err != nil {
				t.Fatal(err)
			}
		}
		allocs, blocked := slices.Collect(l.Snapshot().AllocsByNode(nodeID)), slices.Collect(l.Snapshot().BlockedEvals())
		if len(allocs) != want.allocs || len(blocked) != want.blocked {
			t.Errorf("%s job: %d allocations and %d blocked evaluations, want %+v", jobType, len(allocs), len(blocked), want)
		}
	}
}

// newStateWithGossipDeadNode returns a ready node that gossip reports dead, and a job that needs its volume.
func newStateWithGossipDeadNode(t *testing.T) (*testState, *Planner, *cluster.Job) {
	l, node := newTestState(t), newNode(nodeID, "one")
	node.Attributes = map[string]string{"driver.raw_exec.host_volumes": "1", cluster.AttributeDynamicVolumes: "1"}
	l.apply(&state.RegisterNode{At: 1, Node: node})
	l.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusReady})
	l.apply(&state.SwapVolumes{Volumes: []*cluster.Volume{{ID: cluster.ID{7}, Namespace: "default", Name: "data", NodeID: nodeID, State: cluster.VolumeReady}}})
	job := newJob("db", 1, 100)
	job.TaskGroups[0].Volumes = map[string]*cluster.VolumeRequest{"data": {Name: "data", Type: "host", Source: "data"}}
	p, _ := l.planner()
	p.config.Members = func() map[cluster.ID]cluster.Member {
		return map[cluster.ID]cluster.Member{nodeID: {State: cluster.MemberDead}}
	}
	return l, p, job
}

func TestPreviewCountsAReadyNodeThatIsDeadInGossipUnlessItIsOfADrain(t *testing.T) {
	for trigger, want := range map[string]int{cluster.TriggerJobRegister: 1, cluster.TriggerNodeDrain: 0} {
		l, p, job := newStateWithGossipDeadNode(t)
		eval := job.NewEval(cluster.ID{1}, trigger, time.Now())
		if got := len(p.Preview(l.Snapshot(), job, &eval).Plan.Places); got != want {
			t.Errorf("%s: %d placements, want %d", trigger, got, want)
		}
	}
}

func TestNodeThatIsDeadInGossipIsNotReportedAsIneligible(t *testing.T) {
	l, p, job := newStateWithGossipDeadNode(t)
	l.register(job)
	for eval := range l.Snapshot().PendingEvals() {
		if err := p.planOne(t.Context(), eval.ID, new(blockedEvals)); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for eval := range l.Snapshot().BlockedEvals() {
		for _, r := range eval.FailedTGAllocs[job.TaskGroups[0].Name].Filtered() {
			got = append(got, r.Text()+": "+r.Advice("default"))
		}
	}
	const want = `host volume "data" is on node one, which is unreachable: it is waiting for that node: it does not respond to gossip`
	if len(got) != 1 || !strings.HasPrefix(got[0], want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

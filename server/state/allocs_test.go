package state

import (
	"bufio"
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func deadTaskStates(code int) []cluster.TaskState {
	return []cluster.TaskState{{Name: "server", State: cluster.TaskDead, FinishedAt: 9,
		Events: []cluster.TaskEvent{{Time: 9, Type: cluster.EventTerminated, Details: &cluster.EventDetails{ExitCode: code}}}}}
}

func TestClientStatusOnlyMovesForward(t *testing.T) {
	for _, c := range []struct {
		from, report, want cluster.ClientStatus
	}{
		{cluster.ClientPending, cluster.ClientRunning, cluster.ClientRunning},
		{cluster.ClientPending, cluster.ClientFailed, cluster.ClientFailed},
		{cluster.ClientRunning, cluster.ClientPending, cluster.ClientRunning},
		{cluster.ClientRunning, cluster.ClientComplete, cluster.ClientComplete},
		{cluster.ClientComplete, cluster.ClientFailed, cluster.ClientComplete},
		{cluster.ClientFailed, cluster.ClientComplete, cluster.ClientFailed},
		{cluster.ClientFailed, cluster.ClientRunning, cluster.ClientFailed},
	} {
		s, ids := storeWithAllocs(t)
		s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: c.from})
		s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: c.report})
		if got := s.Snapshot().Alloc(ids[0]).ClientStatus; got != c.want {
			t.Errorf("%d after a report of %d became %d, want %d", c.from, c.report, got, c.want)
		}
	}
}

func TestTerminalAllocOnlyUpdatesTaskStates(t *testing.T) {
	s, ids := storeWithAllocs(t)
	s.plan("web", cluster.Plan{Stops: []cluster.Stop{{ID: ids[0], Lost: true, Description: "node lost"}}})
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, TaskStates: []cluster.TaskState{{Name: "server"}}, Passing: 1})
	if a := s.Snapshot().Alloc(ids[0]); a.ClientStatus != cluster.ClientLost || a.TaskStates != nil || a.Passing != 0 {
		t.Fatalf("after a late report: %+v, want lost, without task states or passing services", a)
	}
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientComplete, TaskStates: deadTaskStates(143)})
	a := s.Snapshot().Alloc(ids[0])
	if a.ClientStatus != cluster.ClientLost || a.Task("server").Events[0].Details.ExitCode != 143 {
		t.Fatalf("after its final report: %+v, want lost with exit code 143", a)
	}
	index := a.ModifyIndex
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientComplete, TaskStates: deadTaskStates(143)})
	if s.Snapshot().Alloc(ids[0]).ModifyIndex != index {
		t.Fatal("an identical report changed the allocation")
	}
}

func TestProbeStateIsStored(t *testing.T) {
	s, ids := storeWithAllocs(t)
	for _, want := range []cluster.TaskState{{Starting: true, NotReady: true}, {NotReady: true}, {}} {
		want.Name, want.State = "server", cluster.TaskRunning
		s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, TaskStates: []cluster.TaskState{want}})
		if got := restored(t, s.Store).Snapshot().Alloc(ids[0]).Task("server"); got.Starting != want.Starting || got.NotReady != want.NotReady {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestClientReportKeepsAllocModifyIndex(t *testing.T) {
	s, ids := storeWithAllocs(t)
	placed := s.index
	r := s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, ClientDescription: "fine"},
		cluster.AllocUpdate{ID: id(77), ClientStatus: cluster.ClientRunning})
	if !slices.Equal(r.Unknown, []cluster.ID{id(77)}) {
		t.Fatalf("result: %+v, want only allocation 77 unknown", r)
	}
	sn := s.Snapshot()
	a := sn.Alloc(ids[0])
	if a.AllocModifyIndex != placed || a.ModifyIndex != s.index || a.Details().ClientDescription != "fine" {
		t.Fatalf("allocation: %+v, want the report applied and AllocModifyIndex unchanged", a)
	}
	if sn.KeyIndex(NodeAllocsKey(id(1))) != placed || sn.KeyIndex(JobAllocsKey("default", "web")) != s.index || sn.KeyIndex(AllocKey(ids[0])) != s.index {
		t.Fatal("a report must advance the job and allocation watch indexes, but not the node's")
	}
}

func TestStopAllocs(t *testing.T) {
	s, ids := storeWithAllocs(t)
	r := s.mustApply(&StopAllocs{At: s.now, Stops: []cluster.Stop{{ID: ids[0], Description: "asked"}, {ID: id(77)}},
		Evals: []cluster.Evaluation{*testEval(5, testJob("web"))}})[0]
	if !slices.Equal(r.Unknown, []cluster.ID{id(77)}) {
		t.Fatalf("result: %+v, want only allocation 77 unknown", r)
	}
	sn := s.Snapshot()
	a, b := sn.Alloc(ids[0]), sn.Alloc(ids[1])
	if a.DesiredStatus != cluster.DesiredStop || a.ClientStatus != cluster.ClientPending || !a.Occupies() || a.AllocModifyIndex != s.index {
		t.Fatalf("stopped: %+v, want desired stop, still pending and using resources", a)
	}
	if b.DesiredStatus != cluster.DesiredRun || sn.Eval(id(5)) == nil {
		t.Fatalf("other allocation = %+v, want desired run and the evaluation stored", b)
	}
}

func TestUsageAndSummaryTrackAllocs(t *testing.T) {
	s, ids := storeWithAllocs(t)
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning})
	// The replacement takes the port of the stopping allocation before that has exited.
	s.plan("web", cluster.Plan{Stops: []cluster.Stop{{ID: ids[0]}}, Places: []cluster.Placement{
		{NodeID: id(1), TaskGroup: "web", Previous: ids[0], Ports: []cluster.AllocatedPort{{Label: "http", Value: 20000}}}}})
	if u := s.Snapshot().Usage(id(1)); u.Capacity.CPU != 200 || u.Ports.String() != "20000" {
		t.Fatalf("both: %+v, want 200 MHz and port 20000", u)
	}
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientComplete}, cluster.AllocUpdate{ID: ids[1], ClientStatus: cluster.ClientFailed})
	if u := s.Snapshot().Usage(id(1)); u.Capacity.CPU != 100 || u.Ports.String() != "20000" {
		t.Fatalf("the replacement: %+v, want 100 MHz and port 20000", u)
	}
	if u := s.Snapshot().Usage(id(2)); u.Capacity != (cluster.Capacity{}) || len(u.Ports) != 0 {
		t.Fatalf("usage of node 2 = %+v, want none", u)
	}
	blocked := *testEval(6, testJob("web"))
	blocked.Status, blocked.QueuedAllocations = cluster.EvalBlocked, map[string]int{"web": 4, "gone": 1}
	s.mustApply(&UpsertEvals{At: s.now, Evals: []cluster.Evaluation{blocked}})
	summary := s.Snapshot().JobSummary("default", "web")
	if got := summary.Summary["web"]; got != (cluster.GroupSummary{Queued: 4, Complete: 1, Failed: 1, Starting: 1}) || len(summary.Summary) != 1 {
		t.Fatalf("summary: %+v, want 4 queued, 1 complete, 1 failed, 1 starting", summary)
	}
}

func TestJobStatusIsDerivedFromAllocsAndEvals(t *testing.T) {
	s, ids := storeWithAllocs(t)
	want := func(status string) {
		t.Helper()
		if got := s.Snapshot().Job("default", "web"); got.Status != status || got.JobModifyIndex != got.CreateIndex {
			t.Fatalf("job is %s, want %s", got.Status, status)
		}
	}
	want(cluster.JobStatusRunning)
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientComplete}, cluster.AllocUpdate{ID: ids[1], ClientStatus: cluster.ClientFailed})
	want(cluster.JobStatusDead)
	s.mustApply(&UpsertEvals{Evals: []cluster.Evaluation{*testEval(6, testJob("web"))}})
	want(cluster.JobStatusPending)
	s.place("web", 1)
	want(cluster.JobStatusRunning)
}

func TestServicesListOnlyRunningAllocs(t *testing.T) {
	s, ids := storeWithAllocs(t)
	endpoints := func() (names string) {
		for service := range s.Snapshot().Services("*") {
			for a, i := range service.Endpoints() {
				names += service.Namespace + "/" + service.Name + ":" + a.Group().AllServices()[i].Name + "@" + a.NodeName + " "
			}
		}
		return strings.TrimSpace(names)
	}
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientPending, Passing: 1})
	if got := endpoints(); got != "" {
		t.Fatalf("pending: %s, want no endpoints", got)
	}
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, Passing: 1}, cluster.AllocUpdate{ID: ids[1], ClientStatus: cluster.ClientRunning, Passing: 1})
	if got := endpoints(); got != "default/site:site@node default/site:site@node" {
		t.Fatalf("running: %s, want 2 endpoints", got)
	}
	task := func(phase cluster.TaskPhase) []cluster.TaskState {
		return []cluster.TaskState{{Name: "server", State: phase}}
	}
	old := s.Snapshot().Service("default", "site")
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, TaskStates: task(cluster.TaskRunning)})
	if got := s.Snapshot().Service("default", "site"); got.Index != s.index || got.endpoints.Len() != 2 {
		t.Fatalf("with failing checks: %+v, want 2 endpoints at the new index", got)
	}
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, TaskStates: task(cluster.TaskDead)})
	if got := s.Snapshot().Service("default", "site"); got.Index != s.index || got.endpoints.Len() != 1 || old.endpoints.Len() != 2 {
		t.Fatalf("after a task exit: %+v, before: %+v; want 1 and 2 endpoints", got, old)
	}
	s.mustApply(&StopAllocs{Stops: []cluster.Stop{{ID: ids[1]}}})
	if got := s.Snapshot().Service("default", "site"); endpoints() != "" || got.Index != s.index {
		t.Fatalf("service = %+v, want no endpoints at the new index", got)
	}
}

func TestLookupByIDPrefix(t *testing.T) {
	s, ids := storeWithAllocs(t)
	sn := s.Snapshot()
	for _, c := range []struct {
		text string
		want int
	}{
		{ids[0].String(), 1}, {ids[0].Short(), 1}, {strings.ToUpper(ids[0].Short()), 1}, {ids[0].String()[:9], 1}, {ids[0].String()[:23], 1},
		{ids[0].String() + "0", 0}, {ids[0].Short() + "-ffff", 0}, {"", 2}, {ids[1].Short()[:7], 1}, {"zz", 0}, {"0-", 0},
	} {
		if got := sn.AllocsByPrefix(c.text); len(got) != c.want {
			t.Errorf("allocations %q: %d, want %d", c.text, len(got), c.want)
		}
	}
	if n := sn.NodesByPrefix(id(1).String()[:10]); len(n) != 1 || n[0].ID != id(1) {
		t.Errorf("nodes: %v, want only node 1", n)
	}
	if n := sn.NodesByPrefix(""); len(n) != 2 {
		t.Errorf("all nodes: %v, want 2", n)
	}
	eval := slices.Collect(sn.Evals())[0]
	if e := sn.EvalsByPrefix(eval.ID.Short()[:3]); len(e) != 1 || e[0] != eval {
		t.Errorf("evaluations: %v, want only %s", e, eval.ID)
	}
	if d := sn.DeploymentsByPrefix("0"); len(d) != 0 {
		t.Errorf("deployments: %v, want none", d)
	}
}

func TestNodeReregistrationKeepsServerFields(t *testing.T) {
	s := newTestStore(t)
	fresh := testNode(1)
	fresh.Status = ""
	s.mustApply(&RegisterNode{At: 5e9, Node: fresh, Event: &cluster.NodeEvent{Message: "registered"}})
	n := s.Snapshot().Node(id(1))
	if n.Status != cluster.NodeStatusInitializing || n.SchedulingEligibility != cluster.NodeEligible || n.StatusUpdatedAt != 5 || n.Events[0].CreateIndex != s.index {
		t.Fatalf("node: %+v, want initializing and eligible, updated at 5", n)
	}
	s.mustApply(&NodeStatus{At: 6e9, ID: id(1), Status: cluster.NodeStatusReady})
	s.mustApply(&NodeEligibility{ID: id(1), Eligibility: cluster.NodeIneligible})
	again := testNode(1)
	again.Name, again.Status = "renamed", cluster.NodeStatusDown
	s.mustApply(&RegisterNode{At: 9e9, Node: again})
	n = s.Snapshot().Node(id(1))
	if n.Name != "renamed" || n.Status != cluster.NodeStatusReady || n.SchedulingEligibility != cluster.NodeIneligible ||
		n.CreateIndex != 10 || n.ModifyIndex != s.index || n.StatusUpdatedAt != 6 || len(n.Events) != 1 {
		t.Fatalf("node: %+v, want ready and ineligible, updated at 6", n)
	}
	changed := n.ModifyIndex
	s.mustApply(&RegisterNode{At: 10e9, Node: again}, &NodeStatus{ID: id(1), Status: cluster.NodeStatusReady}, &NodeEligibility{ID: id(1), Eligibility: cluster.NodeIneligible})
	if n = s.Snapshot().Node(id(1)); n.ModifyIndex != changed {
		t.Fatal("an update without changes modified the node")
	}
	s.wantError(cluster.CodeConflict, "update status of node "+id(1).String()+": it was modified concurrently", &NodeStatus{ID: id(1), ModifyIndex: changed - 1, Status: cluster.NodeStatusDown})
	if n = s.Snapshot().Node(id(1)); n.ModifyIndex != changed {
		t.Fatal("an update with a stale index was applied")
	}
	s.mustApply(&NodeStatus{ID: id(1), ModifyIndex: changed, Status: cluster.NodeStatusDown})
	if n = s.Snapshot().Node(id(1)); n.Status != cluster.NodeStatusDown {
		t.Fatal("an update with the current index was not applied")
	}
	s.mustApply(&DeleteNode{ID: id(1)})
	if s.Snapshot().Node(id(1)) != nil {
		t.Fatal("the deleted node still exists")
	}
	s.wantError(cluster.CodeNotFound, "delete node "+id(1).String()+": node not found", &DeleteNode{ID: id(1)})
	s.wantError(cluster.CodeNotFound, "update status of node "+id(1).String()+": node not found", &NodeStatus{ID: id(1)})
	s.wantError(cluster.CodeNotFound, "update eligibility of node "+id(1).String()+": node not found", &NodeEligibility{ID: id(1)})
}

func TestGCDeletesOnlyTerminalUnreferencedObjects(t *testing.T) {
	s, ids := storeWithAllocs(t)
	sn := s.Snapshot()
	eval := sn.Alloc(ids[0]).EvalID
	all := &GC{Allocs: ids, Evals: []cluster.ID{eval, id(99)}, Jobs: []cluster.JobKey{{Namespace: "default", ID: "web"}, {ID: "none"}},
		Nodes: []cluster.ID{id(1), id(99)}, Deployments: []cluster.ID{id(98)}}
	if r := s.mustApply(all)[0]; r.Reaped != 0 {
		t.Fatalf("GC deleted %d live objects, want 0", r.Reaped)
	}
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientComplete})
	if r := s.mustApply(all)[0]; r.Reaped != 1 || s.Snapshot().Alloc(ids[0]) != nil || s.Snapshot().Eval(eval) == nil {
		t.Fatalf("GC deleted %d objects, want only the first allocation", r.Reaped)
	}
	if sn := s.Snapshot(); sn.KeyIndex(AllocKey(ids[0])) != s.index || sn.KeyIndex(NodeAllocsKey(id(1))) != s.index || sn.AllocCount() != 1 {
		t.Fatal("a deletion must advance the allocation and node watch indexes and leave 1 allocation")
	}
	reused := s.place("web", 2)
	if reused[0].Slot() != ids[0].Slot() || reused[0] == ids[0] || s.Snapshot().Alloc(ids[0]) != nil {
		t.Fatalf("slot %d was not reused under a new ID", ids[0].Slot())
	}
	s.report(cluster.AllocUpdate{ID: ids[1], ClientStatus: cluster.ClientComplete}, cluster.AllocUpdate{ID: reused[0], ClientStatus: cluster.ClientComplete})
	s.mustApply(&NodeStatus{ID: id(1), Status: cluster.NodeStatusDown})
	all.Allocs = append(all.Allocs, reused...)
	for eval := range s.Snapshot().EvalsByJob("default", "web") {
		all.Evals = append(all.Evals, eval.ID)
	}
	if r := s.mustApply(all)[0]; r.Reaped != 2+2+1+1 {
		t.Fatalf("GC deleted %d objects, want 6", r.Reaped)
	}
	sn = s.Snapshot()
	if sn.AllocCount() != 0 || sn.Eval(eval) != nil || sn.Job("default", "web") != nil || sn.Node(id(1)) != nil || sn.Node(id(2)) == nil || sn.job("default", "web") != nil {
		t.Fatal("GC did not delete everything except node 2")
	}
}

// Release 8048afd treats a saved service without a passing endpoint as corruption. Such a service
// has the index of the services table, so that a restored state equals the saved one.
func TestServicesWithoutPassingEndpointAreNotSaved(t *testing.T) {
	s, ids := storeWithAllocs(t)
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, TaskStates: []cluster.TaskState{{Name: "server", State: cluster.TaskRunning}}})
	saved := func() bool {
		var b bytes.Buffer
		if err := s.Snapshot().Persist(&b); err != nil {
			t.Fatal(err)
		}
		again := New()
		if err := again.Restore(bytes.NewReader(b.Bytes())); err != nil {
			t.Fatal(err)
		}
		if got, want := again.Snapshot().Service("default", "site"), s.Snapshot().Service("default", "site"); got.Index != want.Index || got.endpoints.Len() != want.endpoints.Len() {
			t.Errorf("restored service = %+v, want %+v", got, want)
		}
		r, frame := bufio.NewReader(&b), new(bytes.Buffer)
		r.Discard(len(snapshotMagic) + 1)
		for {
			switch kind, err := readFrame(r, frame); {
			case err != nil:
				t.Fatal(err)
			case kind == frameServices:
				return true
			case kind == frameEnd:
				return false
			}
		}
	}
	if saved() {
		t.Error("a service without a passing endpoint was saved")
	}
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientRunning, Passing: 1})
	if !saved() {
		t.Error("a service with a passing endpoint was not saved")
	}
}

func TestSummaryExcludesPurgedJobAllocs(t *testing.T) {
	s, ids := storeWithAllocs(t)
	s.report(cluster.AllocUpdate{ID: ids[0], ClientStatus: cluster.ClientFailed}, cluster.AllocUpdate{ID: ids[1], ClientStatus: cluster.ClientRunning})
	s.mustApply(&DeregisterJob{Namespace: "default", ID: "web", Purge: true})
	s.register(testJob("web"))
	if got := s.Snapshot().JobSummary("default", "web").Summary["web"]; got != (cluster.GroupSummary{}) {
		t.Errorf("summary of a new job = %+v, want zero", got)
	}
	s.place("web", 1)
	if got := s.Snapshot().JobSummary("default", "web").Summary["web"]; got != (cluster.GroupSummary{Starting: 1}) {
		t.Errorf("summary with one allocation = %+v, want 1 starting", got)
	}
}

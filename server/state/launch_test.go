package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// templateJob returns an hourly periodic batch job.
func templateJob(name string) *cluster.Job {
	job := testJob(name)
	job.Type = cluster.JobTypeBatch
	job.Periodic = &cluster.PeriodicConfig{Enabled: true, Specs: []string{"@hourly"}, TimeZone: "UTC"}
	return job
}

// launch returns the command that launches the job for a slot and updates its launch history.
func (s *testStore) launch(parent string, slot int64) *LaunchJob {
	s.t.Helper()
	sn := s.Snapshot()
	job := sn.Job("default", parent)
	child := job.PeriodicLaunch(slot)
	after := *sn.Launches("default", parent)
	after.Last, after.Ran = slot, append(slices.Clone(after.Ran), cluster.SlotRange{From: slot, To: slot})
	return &LaunchJob{At: s.now, Namespace: "default", ParentID: parent, CreateIndex: job.CreateIndex, Job: child,
		Eval: testEval(uint32(5000+slot), child), Launches: &after}
}

func TestLaunchStoresChildJobAndHistory(t *testing.T) {
	s := newTestStore(t)
	r := s.mustApply(&RegisterJob{At: s.now, Job: templateJob("p")})[0]
	parent := s.Snapshot().Job("default", "p")
	if parent.Status != cluster.JobStatusRunning || !r.EvalID.IsZero() {
		t.Fatalf("parent: %+v, want running without an evaluation", parent)
	}
	started := s.Snapshot().Launches("default", "p")
	if started.Since != parent.SubmitTime || started.Index != s.index {
		t.Fatalf("launch history = %+v, want it to start at the submit time", started)
	}
	before := s.Snapshot().KeyIndex(JobKey("default", "p"))
	first := s.launch("p", 100)
	r = s.mustApply(first)[0]
	launch := s.Snapshot().Job("default", "p/periodic-100")
	if launch == nil || launch.ParentID != "p" || launch.Periodic != nil || launch.Status != cluster.JobStatusPending || launch.SubmitTime == 0 {
		t.Fatalf("launch: %+v, want a pending, non-periodic child of p", launch)
	}
	if r.LaunchID != launch.ID || !r.NewVersion || r.EvalID != id(5100) || r.JobModifyIndex != s.index || s.Snapshot().Eval(id(5100)) == nil {
		t.Fatalf("result: %+v, want the new child and its evaluation", r)
	}
	if l := s.Snapshot().Launches("default", "p"); l.Last != 100 || l.Index != s.index || s.Snapshot().KeyIndex(JobKey("default", "p")) <= before {
		t.Fatalf("launch history = %+v, want slot 100 at the current index", l)
	}
	// Repeating the command, as a leader does that missed the result, changes nothing.
	s.wantError(cluster.CodeConflict, `launch job "p": it was launched concurrently`, first)
	if children := slices.Collect(s.Snapshot().Launched("default", "p")); len(children) != 1 {
		t.Fatalf("launches: %v, want 1", children)
	}
	// A skipped slot is recorded too.
	skipped := s.launch("p", 200)
	skipped.Job, skipped.Eval = nil, nil
	if r := s.mustApply(skipped)[0]; r.LaunchID != "" || s.Snapshot().Launches("default", "p").Last != 200 {
		t.Fatalf("skipped: %+v, want no child and slot 200 recorded", r)
	}
	// An existing job for the slot counts as its launch.
	again := s.launch("p", 100)
	if r := s.mustApply(again)[0]; r.LaunchID != "p/periodic-100" || r.NewVersion || !r.EvalID.IsZero() || r.JobModifyIndex != launch.JobModifyIndex {
		t.Fatalf("existing child: %+v, want it unchanged without an evaluation", r)
	}
}

func TestInvalidLaunchesAreRejected(t *testing.T) {
	s := newTestStore(t)
	s.register(templateJob("p"))
	good := s.launch("p", 100)
	other := *good
	other.CreateIndex++
	s.wantError(cluster.CodeConflict, `launch job "p": it was stopped or replaced concurrently`, &other)
	other = *good
	other.ParentID = "q"
	s.wantError(cluster.CodeConflict, `launch job "q": it was stopped or replaced concurrently`, &other)
	for _, edit := range []func(*cluster.Job){func(j *cluster.Job) { j.Namespace = "other" }, func(j *cluster.Job) { j.ParentID = "q" }, func(j *cluster.Job) { j.ID = "elsewhere" }} {
		other, stray := *good, *good.Job
		edit(&stray)
		other.Job = &stray
		s.wantError(cluster.CodeRejected, fmt.Sprintf("launch job \"p\": job %q is not one of its child jobs", stray.ID), &other)
	}
	taken := *good
	taken.Launches = nil
	s.mustApply(&taken)
	s.wantError(cluster.CodeConflict, `launch job "p": job "p/periodic-100" already exists: try again`, &taken)
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "p"})
	s.wantError(cluster.CodeConflict, `launch job "p": it was stopped or replaced concurrently`, good)
}

func TestDispatchTokenIsIdempotent(t *testing.T) {
	s := newTestStore(t)
	job := testJob("p")
	job.Type, job.ParameterizedJob = cluster.JobTypeBatch, &cluster.ParameterizedJobConfig{}
	s.register(job)
	parent := s.Snapshot().Job("default", "p")
	dispatch := func(name, token, request string) Result {
		launch := parent.PeriodicLaunch(1)
		launch.ID, launch.Dispatched, launch.DispatchIdempotencyToken, launch.Payload = "p/"+name, true, token, []byte{0, 1}
		return s.mustApply(&LaunchJob{At: s.now, RequestID: request, Namespace: "default", ParentID: "p", CreateIndex: parent.CreateIndex, Job: launch, Eval: testEval(uint32(len(name)), launch)})[0]
	}
	first := dispatch("a", "once", "r")
	if again := dispatch("bb", "once", ""); again.LaunchID != "p/a" || !again.EvalID.IsZero() || again.NewVersion || again.JobModifyIndex != first.JobModifyIndex {
		t.Errorf("repeated token: %+v, want p/a unchanged", again)
	}
	if again := dispatch("ccc", "twice", "r"); again.LaunchID != "p/a" || !again.Repeated {
		t.Errorf("repeated request: %+v, want p/a, marked Repeated", again)
	}
	if other := dispatch("dddd", "twice", ""); other.LaunchID != "p/dddd" {
		t.Errorf("another token: %+v, want p/dddd", other)
	}
	if launch := s.Snapshot().Job("default", "p/a"); string(launch.Payload) != "\x00\x01" || launch.IsTemplate() || s.Snapshot().Launches("default", "p/a") != nil {
		t.Errorf("launch: %+v, want an ordinary job with the payload", launch)
	}
	s.Store = restored(t, s.Store)
	if again := dispatch("eeeee", "twice", ""); again.LaunchID != "p/dddd" {
		t.Errorf("the token after a restart: %+v, want p/dddd", again)
	}
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "p/dddd", Purge: true})
	if other := dispatch("ffffff", "twice", ""); other.LaunchID != "p/ffffff" {
		t.Errorf("token of a purged child: %+v, want p/ffffff", other)
	}
	changed := *s.Snapshot().Job("default", "p/a")
	changed.DispatchIdempotencyToken = ""
	s.register(&changed)
	if other := dispatch("ggggggg", "once", ""); other.LaunchID != "p/ggggggg" {
		t.Errorf("token removed from its child: %+v, want p/ggggggg", other)
	}
	if moved := restored(t, s.Store).w.launchOf; !maps.Equal(moved, s.w.launchOf) {
		t.Errorf("tokens after a restart = %v, want %v", moved, s.w.launchOf)
	}
}

func TestScheduleRestartsOnlyWhenChanged(t *testing.T) {
	s := newTestStore(t)
	since := func() int64 { return s.Snapshot().Launches("default", "p").Since }
	s.register(templateJob("p"))
	first := since()
	s.mustApply(s.launch("p", 100))
	changed := templateJob("p")
	changed.Meta = map[string]string{"a": "b"}
	if s.register(changed); since() != first || s.Snapshot().Job("default", "p").Version != 1 {
		t.Error("an unrelated change restarted the schedule")
	}
	changed = templateJob("p")
	changed.Periodic.Specs = []string{"@daily"}
	if s.register(changed); since() <= first || s.Snapshot().Launches("default", "p").Last != 100 {
		t.Error("a changed schedule did not restart, or lost its last launch")
	}
	resting := templateJob("p")
	resting.Periodic.Specs, resting.Periodic.Enabled = []string{"@daily"}, false
	s.register(resting)
	second := since()
	for range s.Snapshot().PeriodicJobs() {
		t.Error("a disabled job is scheduled")
	}
	if s.register(changed); since() <= second {
		t.Error("a re-enabled schedule did not restart")
	}
	third := since()
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "p"})
	if job := s.Snapshot().Job("default", "p"); job.Status != cluster.JobStatusDead {
		t.Errorf("stopped: %s, want dead", job.Status)
	}
	for range s.Snapshot().PeriodicJobs() {
		t.Error("a stopped job is scheduled")
	}
	if s.register(changed); since() <= third {
		t.Error("the schedule of a restarted job did not restart")
	}
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "p", Purge: true})
	if s.Snapshot().Launches("default", "p") != nil || s.Snapshot().Job("default", "p/periodic-100") == nil {
		t.Error("a purge deleted the child job or kept the launch history")
	}
}

func TestJobCannotChangeTemplateKind(t *testing.T) {
	s := newTestStore(t)
	plain := testJob("plain")
	plain.Type = cluster.JobTypeBatch
	s.register(plain)
	s.register(templateJob("p"))
	periodic := templateJob("plain")
	s.wantError(cluster.CodeRejected, "cannot update non-periodic job to being periodic: stop and purge it first, or give the new one another ID", &RegisterJob{Job: periodic})
	plain = testJob("p")
	plain.Type = cluster.JobTypeBatch
	s.wantError(cluster.CodeRejected, "cannot update periodic job to being non-periodic: stop and purge it first, or give the new one another ID", &RegisterJob{Job: plain})
	both := templateJob("p")
	both.ParameterizedJob = &cluster.ParameterizedJobConfig{}
	s.wantError(cluster.CodeRejected, "cannot update non-parameterized job to being parameterized: stop and purge it first, or give the new one another ID", &RegisterJob{Job: both})
}

func TestLaunchesUpdateParentSummary(t *testing.T) {
	s := newTestStore(t)
	s.register(templateJob("p"))
	s.register(templateJob("p/periodic-other")) // not a launch, despite its name
	s.mustApply(s.launch("p", 100), &UpsertNamespace{Namespace: &cluster.Namespace{Name: "other"}})
	s.mustApply(s.launch("p", 200))
	children := func() cluster.ChildrenSummary { return s.Snapshot().JobSummary("default", "p").Children }
	if got := children(); got != (cluster.ChildrenSummary{Pending: 2}) {
		t.Fatalf("launched: %+v, want 2 pending", got)
	}
	index := s.Snapshot().KeyIndex(JobKey("default", "p"))
	done := *testEval(5100, s.Snapshot().Job("default", "p/periodic-100"))
	done.Status = cluster.EvalComplete
	s.mustApply(&UpsertEvals{Evals: []cluster.Evaluation{done}})
	if got := children(); got != (cluster.ChildrenSummary{Pending: 1, Dead: 1}) {
		t.Fatalf("one done: %+v, want 1 pending and 1 dead", got)
	}
	if next := s.Snapshot().KeyIndex(JobKey("default", "p")); next <= index {
		t.Error("a finished child did not advance its parent's watch index")
	} else {
		index = next
	}
	s.mustApply(&DeregisterJob{Namespace: "default", ID: "p/periodic-100", Purge: true})
	if s.Snapshot().KeyIndex(JobKey("default", "p")) <= index || children() != (cluster.ChildrenSummary{Pending: 1}) {
		t.Errorf("one purged: %+v, want 1 pending at a newer index", children())
	}
	if summary := s.Snapshot().JobSummary("default", "p"); summary.Launches.Last != 200 {
		t.Errorf("summary: %+v, want last launch 200", summary)
	}
	restored(t, s.Store)
}

func TestNeedsReturnsRequiredKind(t *testing.T) {
	for _, c := range []struct {
		command Command
		want    Kind
	}{
		{&RegisterJob{Job: testJob("web")}, KindRegisterJob},
		{&RegisterJob{Job: templateJob("p")}, KindLaunchJob},
		{&LaunchJob{}, KindLaunchJob},
		{&SwapMeta{}, KindSwapMeta},
	} {
		if got := Needs(c.command); got != c.want {
			t.Errorf("%s needs %s, want %s", c.command.kind(), got, c.want)
		}
	}
}

// Snapshot format 2 and the commands that came with it must stay readable.
func TestLaunchesStayReadable(t *testing.T) {
	s := newTestStore(t)
	at := int64(1e18)
	child := templateJob("p").PeriodicLaunch(1e9)
	eval := testEval(700, child)
	launches := &cluster.Launches{Since: at, Ran: []cluster.SlotRange{{From: 1, To: 1e9}}, Last: 1e9, Missed: 2, LastMissed: cluster.SlotRange{From: 3, To: 4},
		Skipped: 5, LastSkipped: 6, Index: 10}
	var log []byte
	for _, c := range []Command{
		&RegisterJob{At: at, Job: templateJob("p")},
		&LaunchJob{At: at + 1, RequestID: "r", Namespace: "default", ParentID: "p", CreateIndex: 10, Job: child, Eval: eval, Launches: launches},
		&LaunchJob{At: at + 2, Namespace: "default", ParentID: "p", CreateIndex: 10},
	} {
		entry, err := Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		log = append(binary.AppendUvarint(log, uint64(len(entry))), entry...)
	}
	for log = golden(t, "v2.log", log); len(log) > 0; {
		length, n := binary.Uvarint(log)
		s.index++
		results, err := s.Apply(s.index, log[n:n+int(length)])
		if err != nil || results[0].Err != nil {
			t.Fatal(err, results)
		}
		log = log[n+int(length):]
	}
	description := fmt.Sprintf("%s%+v\n", describe(s.Snapshot()), *s.Snapshot().Launches("default", "p"))
	if want := string(golden(t, "v2.txt", []byte(description))); description != want {
		t.Errorf("the log leads to\n%s\nwant\n%s", description, want)
	}
	next := New()
	if err := next.Restore(bytes.NewReader(golden(t, "v2.snapshot", save(t, s.Store).Bytes()))); err != nil {
		t.Fatal(err)
	}
	if got, want := dump(t, next.Snapshot()), dump(t, s.Snapshot()); got != want {
		t.Errorf("the snapshot holds\n%s\nthe log led to\n%s", got, want)
	}
	if r := s.mustApply(&LaunchJob{At: at + 3, RequestID: "r"})[0]; !r.Repeated || r.LaunchID != "p/periodic-1000000000" {
		t.Errorf("repeated request: %+v, want the same child, marked Repeated", r)
	}
}

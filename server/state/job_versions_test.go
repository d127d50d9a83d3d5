package state

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// registerNextVersion registers the job's next version.
func (s *testStore) registerNextVersion(name string) *cluster.Job {
	s.t.Helper()
	job := testJob(name)
	job.Meta = map[string]string{"at": fmt.Sprint(s.index)}
	s.mustApply(&RegisterJob{At: s.now, Job: job, Source: &Submission{Source: fmt.Sprint("source ", s.index)}})
	return s.Snapshot().Job("default", name)
}

func (s *testStore) mark(version uint64, edit func(*MarkVersion)) Result {
	s.t.Helper()
	c := &MarkVersion{At: s.now, Version: JobVersion{"default", "web", s.Snapshot().Job("default", "web").CreateIndex, version}}
	edit(c)
	return s.tryApply(c)[0]
}

func (s *testStore) tag(version uint64, name string) Result {
	return s.mark(version, func(c *MarkVersion) { c.Tag = &cluster.JobVersionTag{Name: name, Description: "why"} })
}

func (s *testStore) scale(group string, event cluster.ScalingEvent, eval *cluster.Evaluation) Result {
	s.t.Helper()
	return s.tryApply(&ScaleJob{At: s.now, Namespace: "default", ID: "web", Group: group, Event: event, Eval: eval,
		JobModifyIndex: s.Snapshot().Job("default", "web").JobModifyIndex})[0]
}

// keptVersions returns the numbers of the retained versions, newest first.
func (s *testStore) keptVersions() []uint64 {
	var numbers []uint64
	for _, j := range s.Snapshot().JobVersions("default", "web") {
		numbers = append(numbers, j.Version)
	}
	return numbers
}

func (s *testStore) wantKept(want ...uint64) {
	s.t.Helper()
	if got := s.keptVersions(); !reflect.DeepEqual(got, want) {
		s.t.Errorf("versions %v are kept, want %v", got, want)
	}
}

func TestTrackedVersionsLimit(t *testing.T) {
	s := newTestStore(t)
	for range 10 {
		s.registerNextVersion("web")
	}
	s.wantKept(9, 8, 7, 6, 5, 4)
	s.mustApply(&SetMeta{Key: MetaTrackedVersions, Value: []byte("3")})
	s.registerNextVersion("web")
	s.wantKept(10, 9, 8)
	if s.Snapshot().Submission("default", "web", 7) != nil || s.Snapshot().Submission("default", "web", 8) == nil {
		t.Error("want the submission of version 7 deleted and that of version 8 kept")
	}
	moved := &testStore{Store: restored(t, s.Store), t: t, index: s.index, now: s.now}
	moved.registerNextVersion("web")
	moved.wantKept(11, 10, 9)
	s.mustApply(&SetMeta{Key: MetaTrackedVersions, Value: []byte("1")})
	s.registerNextVersion("web")
	s.wantKept(11)
	for _, nonsense := range []string{"", "-1", "0", "many"} {
		if n := parseTrackedVersions([]byte(nonsense)); n != DefaultTrackedVersions {
			t.Errorf("%q is read as %d, want the default", nonsense, n)
		}
	}
}

func TestTaggedAndNewestStableVersionsAreKept(t *testing.T) {
	s := newTestStore(t)
	for range 3 {
		s.registerNextVersion("web")
	}
	if r := s.tag(1, "good"); r.Err != nil {
		t.Fatal(r.Err)
	}
	s.mark(0, func(c *MarkVersion) { c.Stable = new(true) })
	for range 9 {
		s.registerNextVersion("web")
	}
	s.wantKept(11, 10, 9, 8, 7, 1, 0)
	s.mark(10, func(c *MarkVersion) { c.Stable = new(true) })
	s.registerNextVersion("web")
	s.wantKept(12, 11, 10, 9, 8, 7, 1)
	s.tag(12, "newest")
	s.registerNextVersion("web")
	s.wantKept(13, 12, 11, 10, 9, 8, 7, 1)
	s.mark(1, func(c *MarkVersion) { c.Untag = true })
	s.wantKept(13, 12, 11, 10, 9, 8, 7)
}

func TestVersionTagsAreUnique(t *testing.T) {
	s := newTestStore(t)
	s.registerNextVersion("web")
	s.registerNextVersion("web")
	if r := s.tag(7, "good"); cluster.CodeOf(r.Err) != cluster.CodeNotFound {
		t.Errorf("missing version: %v, want CodeNotFound", r.Err)
	}
	if r := s.tag(0, "good"); r.Err != nil {
		t.Fatal(r.Err)
	}
	if r := s.tag(1, "good"); cluster.CodeOf(r.Err) != cluster.CodeRejected {
		t.Errorf("duplicate tag: %v, want CodeRejected", r.Err)
	}
	s.tag(0, "better")
	v := s.Snapshot().JobVersion("default", "web", 0)
	if v.VersionTag == nil || v.VersionTag.Name != "better" || v.VersionTag.Description != "why" || v.VersionTag.TaggedTime == 0 || v.ModifyIndex != s.index {
		t.Errorf("tagged version: %+v, tag %+v; want \"better\" with a description and time", v, v.VersionTag)
	}
	s.tag(1, "now")
	if tag := s.registerNextVersion("web").VersionTag; tag != nil {
		t.Errorf("the next version has the tag %+v, want none", tag)
	}
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "web"})
	if job := s.Snapshot().Job("default", "web"); job.Version != 3 || job.VersionTag != nil {
		t.Errorf("the stopped version: %+v, want version 3 without a tag", job)
	}
	again := restored(t, s.Store).Snapshot()
	if tag := again.JobVersion("default", "web", 1).VersionTag; tag == nil || tag.Name != "now" {
		t.Errorf("after a restart the tag is %+v, want \"now\"", tag)
	}
	if dump(t, again) != dump(t, s.Snapshot()) {
		t.Error("a restart changes the state")
	}
}

func TestScalingChangesCountAndRecordsEvent(t *testing.T) {
	s := newTestStore(t)
	job := s.registerNextVersion("web")
	eval := testEval(300, job)
	r := s.scale("web", cluster.ScalingEvent{Count: new(int64(5)), Message: "busy"}, eval)
	if r.Err != nil || !r.NewVersion || r.EvalID != id(300) {
		t.Fatalf("scale: %+v, want a new version and an evaluation", r)
	}
	now := s.Snapshot().Job("default", "web")
	if now.Version != 1 || now.TaskGroups[0].Count != 5 || now.JobModifyIndex != s.index || job.TaskGroups[0].Count != 1 {
		t.Fatalf("scaled job: %+v, want version 1 with count 5", now)
	}
	if source := s.Snapshot().Submission("default", "web", 1); source == nil || source != s.Snapshot().Submission("default", "web", 0) {
		t.Errorf("submission = %+v, want that of version 0", source)
	}
	if got := s.Snapshot().Eval(id(300)).JobModifyIndex; got != s.index {
		t.Errorf("the evaluation is for index %d, want %d", got, s.index)
	}
	r = s.scale("web", cluster.ScalingEvent{Message: "nothing to do", Error: true}, nil)
	if r.Err != nil || r.NewVersion || !r.EvalID.IsZero() {
		t.Fatalf("event without a count: %+v, want no version or evaluation", r)
	}
	events := s.Snapshot().ScalingEvents("default", "web")["web"]
	if len(events) != 2 || events[0].Message != "nothing to do" || events[0].PreviousCount != 5 || events[0].EvalID != nil ||
		events[1].Message != "busy" || events[1].PreviousCount != 1 || *events[1].EvalID != id(300) || events[1].CreateIndex == 0 || events[1].Time == 0 {
		t.Errorf("events: %+v, want one without an evaluation, then \"busy\" from count 1", events)
	}
	if got := restored(t, s.Store).Snapshot().ScalingEvents("default", "web"); !reflect.DeepEqual(got["web"], events) {
		t.Errorf("after a restart: %+v, want %+v", got, events)
	}
	for range cluster.KeptScalingEvents {
		s.scale("web", cluster.ScalingEvent{Count: new(int64(5))}, nil)
	}
	if events := s.Snapshot().ScalingEvents("default", "web")["web"]; len(events) != cluster.KeptScalingEvents || events[19].Message != "" {
		t.Errorf("%d events are kept, want the newest %d", len(events), cluster.KeptScalingEvents)
	}
	s.wantKept(1, 0)
	s.mustApply(&DeregisterJob{At: s.now, Namespace: "default", ID: "web", Purge: true})
	s.registerNextVersion("web")
	if events := s.Snapshot().ScalingEvents("default", "web"); len(events) > 0 {
		t.Errorf("events after a purge = %v, want none", events)
	}
}

func TestScalingRejectsChangedJob(t *testing.T) {
	s := newTestStore(t)
	old := s.registerNextVersion("web")
	s.registerNextVersion("web")
	before := dump(t, s.Snapshot())
	for _, c := range []struct {
		command ScaleJob
		want    cluster.Code
	}{
		{ScaleJob{ID: "none", Group: "web"}, cluster.CodeNotFound},
		{ScaleJob{ID: "web", Group: "web", JobModifyIndex: old.JobModifyIndex}, cluster.CodeConflict},
		{ScaleJob{ID: "web", Group: "none", JobModifyIndex: s.index}, cluster.CodeInvalid},
	} {
		c.command.Namespace, c.command.Event.Count = "default", new(int64(3))
		if r := s.tryApply(&c.command)[0]; cluster.CodeOf(r.Err) != c.want {
			t.Errorf("%+v: %v, want code %q", c.command, r.Err, c.want)
		}
	}
	if after := dump(t, s.Snapshot()); after[10:] != before[10:] {
		t.Error("a refused command changed the state")
	}
}

func TestSnapshotUsesOldestSufficientFormat(t *testing.T) {
	s := newTestStore(t)
	s.registerNextVersion("web")
	s.tag(0, "good")
	if saved := save(t, s.Store).Bytes(); saved[len(snapshotMagic)] != 1 {
		t.Errorf("format = %d, want 1", saved[len(snapshotMagic)])
	}
	s.scale("web", cluster.ScalingEvent{Count: new(int64(2))}, nil)
	if saved := save(t, s.Store).Bytes(); saved[len(snapshotMagic)] != 3 {
		t.Errorf("format with scaling events = %d, want 3", saved[len(snapshotMagic)])
	}
}

// With autoscaling, versions submitted by users are retained however often the count changes.
func TestScalingDoesNotEvictVersions(t *testing.T) {
	s := newTestStore(t)
	s.registerNextVersion("web")
	s.registerNextVersion("web")
	scale := func(times int) {
		t.Helper()
		for range times {
			job := s.Snapshot().Job("default", "web")
			s.mustApply(&ScaleJob{Namespace: "default", ID: "web", Group: job.TaskGroups[0].Name, JobModifyIndex: job.JobModifyIndex,
				Event: cluster.ScalingEvent{Count: new(int64(job.TaskGroups[0].Count + 1))}})
		}
	}
	scale(2)
	s.wantKept(3, 2, 1, 0)
	s.mustApply(&SetMeta{Key: metakey.Autoscaling, Value: []byte("{}")})
	scale(30)
	s.wantKept(33, 0)
	s.registerNextVersion("web")
	scale(1)
	s.wantKept(35, 33, 0)
}

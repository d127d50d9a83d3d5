package scheduler

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// A rollback goes to the newest stable version, and never happens twice in a row without a user.
func TestAutoRevert(t *testing.T) {
	for _, c := range []struct {
		name     string
		versions string // newest first: one letter per specification, capital if stable
		status   string
		asked    bool
		want     int // the version, or -1 for none
		remark   string
	}{
		{"the previous version", "bA", cluster.DeploymentFailed, true, 0, " - rolling back to job version 0"},
		{"skips failed versions", "cbBA", cluster.DeploymentFailed, true, 1, " - rolling back to job version 1"},
		{"the bad version is resubmitted", "bAbA", cluster.DeploymentFailed, true, 2, " - rolling back to job version 2"},
		{"auto_revert disabled", "bA", cluster.DeploymentFailed, false, -1, ""},
		{"successful deployment", "bA", cluster.DeploymentSuccessful, true, -1, ""},
		{"superseded deployment", "bA", cluster.DeploymentCancelled, true, -1, ""},
		{"the first", "a", cluster.DeploymentFailed, true, -1, " - not rolling back: there is no earlier stable job version"},
		{"no stable version", "cba", cluster.DeploymentFailed, true, -1, " - not rolling back: there is no earlier stable job version"},
		{"already rolled back", "abA", cluster.DeploymentFailed, true, -1, " - not rolling back: the specification is the same as stable job version 0"},
		{"already rolled back, with a newer stable version", "abBA", cluster.DeploymentFailed, true, -1, " - not rolling back: the specification is the same as stable job version 0"},
	} {
		var versions []*cluster.Job
		for i, message := range c.versions {
			text := string(message | 0x20)
			versions = append(versions, &cluster.Job{ID: "web", Name: text, CreateIndex: 7, Version: uint64(len(c.versions) - 1 - i), Stable: string(message) != text})
		}
		d := &cluster.Deployment{JobVersion: versions[0].Version, JobCreateIndex: 7, Status: c.status,
			TaskGroups: map[string]cluster.DeploymentGroup{"a": {}, "b": {AutoRevert: c.asked}}}
		same := func(a, b *cluster.Job) bool { return a.Name == b.Name }
		to, remark := AutoRevertVersion(d, versions, nil, same, time.Unix(9000, 0))
		got := -1
		if to != nil {
			got = int(to.Version)
		}
		if got != c.want || remark != c.remark {
			t.Errorf("%s: to version %d%s, want %d%s", c.name, got, remark, c.want, c.remark)
		}
		d.StatusDescription = "why" + remark
		if carried := PendingRevertVersion(d, versions); carried != to {
			t.Errorf("%s: chose version %d, but PendingRevertVersion = %+v", c.name, got, carried)
		}
	}
	if to, _ := AutoRevertVersion(&cluster.Deployment{Status: cluster.DeploymentFailed, TaskGroups: map[string]cluster.DeploymentGroup{"a": {AutoRevert: true}}}, nil, nil, nil, time.Time{}); to != nil {
		t.Error("a purged job is rolled back")
	}
}

// A client can submit bad versions endlessly. A rollback that was decided is carried out however
// late.
func TestAutoRevertIsRateLimited(t *testing.T) {
	now := time.Unix(90_000, 0)
	versions := []*cluster.Job{{Name: "b", Version: 1}, {Name: "a", Stable: true}}
	d := &cluster.Deployment{JobVersion: 1, Status: cluster.DeploymentFailed, TaskGroups: map[string]cluster.DeploymentGroup{"a": {AutoRevert: true}}}
	var before []*cluster.Deployment
	for i := range maxAutoReverts {
		before = append(before, &cluster.Deployment{StatusDescription: "why" + cluster.RollingBack + "7", ModifyTime: now.Add(-time.Duration(i) * time.Minute).UnixNano()},
			&cluster.Deployment{StatusDescription: "why", ModifyTime: now.UnixNano()})
	}
	different := func(*cluster.Job, *cluster.Job) bool { return false }
	to, remark := AutoRevertVersion(d, versions, before, different, now)
	if to != nil || remark != " - not rolling back: the job was already rolled back automatically 5 times within an hour" {
		t.Errorf("rollback to %+v%s, want none because of the rate limit", to, remark)
	}
	d.StatusDescription = "why" + remark
	if to := PendingRevertVersion(d, versions); to != nil {
		t.Errorf("PendingRevertVersion = %+v, want nil", to)
	}
	if to, _ := AutoRevertVersion(d, versions, before, different, now.Add(time.Hour-maxAutoReverts*time.Minute+time.Minute)); to == nil {
		t.Error("the rate limit does not expire")
	}
}

// A failure after scaling is not caused by the job file.
func TestAutoRevertIgnoresScaling(t *testing.T) {
	version := func(number uint64, stable bool, count int) *cluster.Job {
		return &cluster.Job{Version: number, Stable: stable, TaskGroups: []cluster.TaskGroup{{Name: "a", Count: count}}}
	}
	d := &cluster.Deployment{JobVersion: 1, Status: cluster.DeploymentFailed, TaskGroups: map[string]cluster.DeploymentGroup{"a": {AutoRevert: true}}}
	same := func(a, b *cluster.Job) bool { return a.Group("a").Count == b.Group("a").Count }
	to, remark := AutoRevertVersion(d, []*cluster.Job{version(1, false, 5), version(0, true, 2)}, nil, same, time.Time{})
	if to != nil || remark != " - not rolling back: the specification is the same as stable job version 0" {
		t.Errorf("rollback to %+v%s, want none for the same specification", to, remark)
	}
}

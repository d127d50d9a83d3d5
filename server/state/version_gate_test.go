package state

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// Release 0.2.0 reads version 1 of these commands and snapshots up to format 9, and halts at others.
func TestGatedJobIsUnreadableForOlderServers(t *testing.T) {
	for _, gated := range []bool{false, true} {
		job := testJob("web")
		job.TaskGroups[0].Tasks[0].RestartPolicy.OnlyOnFailure = gated
		for _, c := range []Command{&RegisterJob{Job: job}, &LaunchJob{Job: job}, &WithAdmission{&RegisterJob{Job: job}}} {
			entry, err := Encode(c)
			if err != nil {
				t.Fatal(err)
			}
			if (entry[1] == 2) != gated || (Needs(c) == KindJobFeatures) != gated {
				t.Errorf("%s, gated %v: has version %d and needs %s; want 2 and JobFeatures only if gated", c.kind(), gated, entry[1], Needs(c))
			}
			if decoded, err := decodeEntry(entry, nil); err != nil || (storedJob(decoded[0]).GatedFeature() != "") != gated {
				t.Errorf("%s, gated %v: decoded as %+v, %v; want the same gating", c.kind(), gated, decoded, err)
			}
		}
		s := newTestStore(t)
		s.mustApply(&RegisterJob{At: s.now, Job: job})
		s.mustApply(&RegisterJob{At: s.now, Job: testJob("web")}) // an older version counts too
		if sn := s.Snapshot(); (sn.format() == 11) != gated || (sn.RestoreNeeds() == KindJobFeatures) != gated {
			t.Errorf("gated %v: the snapshot has format %d and needs %s, want 11 and JobFeatures only if gated", gated, sn.format(), sn.RestoreNeeds())
		}
		restored(t, s.Store)
	}
}

// Release 0.3.0 reads version 2 of these commands and snapshots up to format 12.
func TestHostAccessIsUnreadableForOlderServers(t *testing.T) {
	job := testJob("web")
	job.HostAccess = cluster.HostAccessRestricted
	for _, c := range []Command{&RegisterJob{Job: job}, &LaunchJob{Job: job}, &WithAdmission{&RegisterJob{Job: job}}} {
		entry, err := Encode(c)
		if err != nil || entry[1] != 3 || Needs(c) != KindHostAccess {
			t.Fatalf("%s: has version %d and needs %s: %v, want 3 and HostAccess", c.kind(), versionOf(c), Needs(c), err)
		}
		if decoded, err := decodeEntry(entry, nil); err != nil || storedJob(decoded[0]).HostAccess != job.HostAccess {
			t.Errorf("%s: decoded as %+v, %v; want the same HostAccess", c.kind(), decoded, err)
		}
	}
	s := newTestStore(t)
	s.mustApply(&RegisterJob{At: s.now, Job: job})
	if sn := s.Snapshot(); sn.format() != 13 || sn.RestoreNeeds() != KindTypedFields {
		t.Errorf("the snapshot has format %d and needs %s, want 13 and TypedFields", sn.format(), sn.RestoreNeeds())
	}
	restored(t, s.Store)
}

// Release 0.4.0 reads version 3 of these commands and snapshots up to format 13.
func TestRestartBackoffIsUnreadableForOlderServers(t *testing.T) {
	job := testJob("web")
	job.TaskGroups[0].Tasks[0].RestartPolicy.MaxDelay = time.Minute
	for _, c := range []Command{&RegisterJob{Job: job}, &LaunchJob{Job: job}, &WithAdmission{&RegisterJob{Job: job}}} {
		entry, err := Encode(c)
		if err != nil || entry[1] != 4 || Needs(c) != KindFields05 {
			t.Fatalf("%s: has version %d and needs %s: %v, want 4 and Fields05", c.kind(), versionOf(c), Needs(c), err)
		}
		if decoded, err := decodeEntry(entry, nil); err != nil || storedJob(decoded[0]).TaskGroups[0].Tasks[0].RestartPolicy.MaxDelay != time.Minute {
			t.Errorf("%s: decoded as %+v, %v; want the same MaxDelay", c.kind(), decoded, err)
		}
	}
	s := newTestStore(t)
	s.mustApply(&RegisterJob{At: s.now, Job: job})
	if sn := s.Snapshot(); sn.format() != 14 || sn.RestoreNeeds() != KindFields05 || sn.ReadNeeds() != KindFields05 {
		t.Errorf("the snapshot has format %d, and needs %s to restore and %s to read, want 14 and Fields05", sn.format(), sn.RestoreNeeds(), sn.ReadNeeds())
	}
	restored(t, s.Store)
}

func TestCalendarRetentionIsUnreadableForOlderServers(t *testing.T) {
	ofVolume := func(p cluster.BackupPolicy) Command {
		return &UpsertVolume{Volume: &cluster.Volume{ID: cluster.ID{1}, Namespace: "default", Name: "data", BackupPolicy: &p}}
	}
	ofCluster := func(text string) Command { return &SetMeta{Key: metakey.BackupPolicies, Value: []byte(text)} }
	for i, c := range []struct {
		command Command
		gated   bool
	}{
		{ofVolume(cluster.BackupPolicy{Keep: 3}), false},
		{ofVolume(cluster.BackupPolicy{KeepMonthly: 3}), true},
		{ofVolume(cluster.BackupPolicy{TestEvery: 1}), true},
		{ofCluster(`{"Volumes": {"Keep": 3}}`), false},
		{ofCluster(`{"Volumes": {"KeepDaily": 3}}`), true},
		{ofCluster(`{"Snapshots": {"KeepWeekly": 3}}`), true},
		{&SetMeta{Key: metakey.DestinationPrefix + "nas", Value: []byte(`{"Location": "/mnt"}`)}, false},
		{&SetMeta{Key: metakey.DestinationPrefix + "nas", Value: []byte(`{"Format": "restic"}`)}, true},
	} {
		s := newTestStore(t)
		s.mustApply(c.command)
		sn := s.Snapshot()
		if sn.format() == 14 != c.gated || sn.ReadNeeds() == KindFields05 != c.gated || sn.RestoreNeeds() == KindFields05 != c.gated {
			t.Errorf("case %d: format %d, needs %s to read and %s to restore; want gated = %v", i, sn.format(), sn.ReadNeeds(), sn.RestoreNeeds(), c.gated)
		}
		restored(t, s.Store)
	}
}

// Projects store digests of this text, so a field that a job does not set must not change it.
func TestSpecJSONOmitsUnsetBackoff(t *testing.T) {
	if text := string(SpecJSON(testJob("web"))); strings.Contains(text, "ResetAfter") || strings.Contains(text, `"MaxDelay":0,"Mode"`) {
		t.Errorf("the job's text has fields that release 0.4.0 lacks: %s", text)
	}
}

func TestEveryFeatureLevelHasGate(t *testing.T) {
	if got, want := len(featureGates)-1, cluster.NewestFeatureLevel(); got != want {
		t.Errorf("featureGates ends at level %d, want %d", got, want)
	}
}

package state

import "testing"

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
				t.Errorf("%s, gated %v: has version %d and needs %s", c.kind(), gated, entry[1], Needs(c))
			}
			if decoded, err := decodeEntry(entry, nil); err != nil || storesGatedJob(decoded[0]) != gated {
				t.Errorf("%s, gated %v: decoded as %+v, %v", c.kind(), gated, decoded, err)
			}
		}
		s := newTestStore(t)
		s.mustApply(&RegisterJob{At: s.now, Job: job})
		s.mustApply(&RegisterJob{At: s.now, Job: testJob("web")}) // an older version counts too
		if sn := s.Snapshot(); (sn.format() == 11) != gated || (sn.RestoreNeeds() == KindJobFeatures) != gated {
			t.Errorf("gated %v: the snapshot has format %d and needs %s", gated, sn.format(), sn.RestoreNeeds())
		}
		restored(t, s.Store)
	}
}

package state

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func always() bool { return true }

// reasonAlloc returns the ID of an allocation of grantLog.
func reasonAlloc(n uint32) cluster.ID { return cluster.IDFrom([16]byte{15: 1}, n).WithSlot(n) }

// reasonLog returns a log with every typed field that has a text form. text maps each such text.
func reasonLog(t testing.TB, text func(string) string) []Command {
	key := text(`missing host volume "data"`)
	eval := *testEval(102, testJob("web"))
	eval.StatusDescription, eval.StatusReason = text("somebody steered the deployment"), cluster.StatusManualStep
	eval.FailedTGAllocs = map[string]cluster.AllocMetric{"web": {
		ConstraintFiltered: map[string]int{key: 1},
		PlacementReasons:   map[string]cluster.PlacementReason{key: {Code: cluster.PlacementVolumeMissing, Volume: "data"}},
	}}
	event := cluster.TaskEvent{Type: cluster.EventDriverFailure, Time: 1e18,
		Details: &cluster.EventDetails{Cause: cluster.CausePortTaken}}
	return append(grantLog(t),
		&ReportAllocs{At: 1e18, Updates: []cluster.AllocUpdate{{ID: reasonAlloc(0),
			TaskStates: []cluster.TaskState{{Name: "web", Events: []cluster.TaskEvent{event}}}}}},
		&SkipShutdownDelay{&StopAllocs{At: 1e18, Stops: []cluster.Stop{{ID: reasonAlloc(0),
			Description: text("rescheduled by a user"), Transition: cluster.DesiredTransition{Reschedule: true}}}}},
		&StopAllocs{At: 1e18, Stops: []cluster.Stop{{ID: reasonAlloc(1),
			Description: text("count is now 1"), Transition: cluster.DesiredTransition{ScaleDown: true}}}},
		&UpsertEvals{At: 1e18, Evals: []cluster.Evaluation{eval}},
		&UpsertDeployments{At: 1e18, Deployments: []cluster.Deployment{{ID: id(200), Namespace: "default", JobID: "web",
			TaskGroups: map[string]cluster.DeploymentGroup{"web": {DesiredTotal: 2}},
			Status:     cluster.DeploymentFailed, StatusReason: cluster.StatusFailedByUser, RollbackTo: new(uint64(0)),
			StatusDescription: text("Deployment marked as failed - rolling back to job version 0")}}},
		&UpsertVolume{At: 1e18, Volume: &cluster.Volume{ID: id(300), Namespace: "default", Name: "data", NodeID: id(1),
			RestoreTarget: true, Parameters: map[string]string{"content": text("backup")}}},
	)
}

func releasedText(text string) string { return text }
func rewordedText(string) string      { return "reworded" }

// The files v7-text have the facts only as text, as release 0.3.0 writes them. The files v13 have them
// only as typed fields.
func TestReasonsAreReadFromTextAndFromTypedFields(t *testing.T) {
	for name, typed := range map[string]bool{"v7-text": false, "v13": true} {
		t.Run(name, func(t *testing.T) {
			text, format := releasedText, byte(7)
			if typed {
				text, format = rewordedText, typedFieldsFormat
			}
			commands := reasonLog(t, text)
			log := encodeLog(t, commands, typed)
			if want := golden(t, name+".log", log); !bytes.Equal(log, want) && !typed {
				t.Errorf("log = %q, want the encoding of 0.3.0, %q", log, want)
			}
			replayed, loaded := testGoldenLog(t, name, log)
			checkReasons(t, replayed.Snapshot(), format)
			checkReasons(t, loaded.Snapshot(), format)
			checkReasons(t, restored(t, replayed).Snapshot(), format)
		})
	}
}

func checkReasons(t *testing.T, sn *Snapshot, format byte) {
	t.Helper()
	first, eval, d := sn.Alloc(reasonAlloc(0)), sn.Eval(id(102)), sn.Deployment(id(200))
	for name, c := range map[string]struct{ got, want any }{
		"format":            {sn.format(), format},
		"event":             {*first.TaskStates[0].Events[0].Details, cluster.EventDetails{Cause: cluster.CausePortTaken}},
		"user's stop":       {first.Transition(), cluster.DesiredTransition{Reschedule: true, NoShutdownDelay: true}},
		"scale-down":        {sn.Alloc(reasonAlloc(1)).Transition(), cluster.DesiredTransition{ScaleDown: true}},
		"evaluation reason": {eval.Reason(), cluster.StatusManualStep},
		"placement code":    {eval.FailedTGAllocs["web"].Filtered()[0].Code, cluster.PlacementVolumeMissing},
		"deployment reason": {d.Reason(), cluster.StatusFailedByUser},
		"rollback version":  {d.RollbackVersion(), new(uint64(0))},
		"restore target":    {sn.Volume(id(300)).IsRestoreTarget(), true},
	} {
		if !reflect.DeepEqual(c.got, c.want) {
			t.Errorf("%s = %+v, want %+v", name, c.got, c.want)
		}
	}
}

func TestCommandsWithoutTypedFieldsKeepTheirEncoding(t *testing.T) {
	if got, want := encodeLog(t, baseLog(t), true), encodeLog(t, baseLog(t), false); !bytes.Equal(got, want) {
		t.Errorf("log = %q, want %q", got, want)
	}
}

func TestBackupFieldsNeedTypedFields(t *testing.T) {
	for field, v := range map[string]*cluster.Volume{
		"host":    {Backup: &cluster.VolumeBackup{Host: &cluster.BackupHost{Hostname: "nas"}}},
		"policy":  {BackupPolicy: &cluster.BackupPolicy{Off: true}},
		"history": {BackupHistory: &cluster.BackupHistory{}},
	} {
		c := &UpsertVolume{Volume: v}
		if got := Needs(c); got != KindTypedFields {
			t.Errorf("%s: Needs = %s, want %s", field, got, KindTypedFields)
		}
		entry, err := Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		if got := Kind(entry[0]); got != KindTypedFields {
			t.Errorf("%s: encoded kind = %s, want %s", field, got, KindTypedFields)
		}
	}
}

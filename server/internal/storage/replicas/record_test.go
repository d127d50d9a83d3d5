package replicas_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/state"
)

func TestSwapIsAtomic(t *testing.T) {
	for name, spoil := range map[string]func(data, logs *cluster.Volume){
		"modified":   func(_, logs *cluster.Volume) { logs.ModifyIndex-- },
		"same minor": func(data, logs *cluster.Volume) { logs.Replication.Minor = data.Replication.Minor },
		"same name":  func(data, logs *cluster.Volume) { logs.Name = data.Name },
	} {
		l := newLeader(t)
		l.Add("logs", c, b)
		data, logs := l.Volume("data"), l.Volume("logs")
		data.Replication.Primary = b
		spoil(data, logs)
		if _, err := l.Try(&state.SwapVolumes{Volumes: []*cluster.Volume{data, logs}}); err == nil {
			t.Errorf("%s: the swap succeeded", name)
		}
		l.Expect("data ab, logs cb")
	}
}

func TestUpsertIgnoresReplication(t *testing.T) {
	l := newLeader(t)
	v := l.Volume("data")
	l.losePrimary()
	l.after(0, "data ab failover b")
	l.Propose("data", b, arbiter.Claim)
	v.Backup = &cluster.VolumeBackup{At: 1}
	l.Commit(&state.UpsertVolume{Volume: v, Seen: v.ModifyIndex})
	l.Expect("data ba")
	if got := l.Snapshot().Volume(v.ID); got.Backup == nil || got.NodeID != b {
		t.Errorf("volume = %+v, want the backup and node b", got)
	}
	if _, err := l.Try(&state.UpsertVolume{Volume: v, Seen: v.ModifyIndex}); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("second upsert of the same version: %v, want a conflict", err)
	}
}

func TestRestoreTrustsOnlyRecordsThatAreCarriedOver(t *testing.T) {
	l := newLeader(t)
	l.Add("gone", a, b)
	var saved bytes.Buffer
	l.Must(l.Snapshot().Persist(&saved))
	if !l.Snapshot().HasTypedFormat() || l.Snapshot().RestoreNeeds() != state.KindSwapVolumes {
		t.Error("an older release could load the snapshot")
	}
	l.Exclude("data")
	l.Exclude("gone")
	data, gone := l.Volume("data"), l.Volume("gone")
	l.Commit(&state.DeleteVolume{ID: gone.ID})
	l.Commit(state.PutPart(0, "x", 0, saved.Bytes()))
	l.Commit(&state.ReplaceState{Name: "x", Parts: 1})
	if got := l.Volume("data"); !reflect.DeepEqual(got, data) {
		t.Errorf("live record = %+v, want it unchanged", got.Replication)
	}
	if got := l.Volume("gone").Replication; got.Has(cluster.ReplicaCurrent) || got.Generation <= gone.Replication.Generation {
		t.Errorf("restored record = %+v, want an unreported one of a later generation", got)
	}
	l.Edit("gone", b, func(r *cluster.Replica) { r.Status.CapacityBytes = 2 << 30 })
	if got := l.Volume("gone").RequestedCapacityMinBytes; got != 2<<30 {
		t.Errorf("size = %d, want the reported 2 GiB", got)
	}
}

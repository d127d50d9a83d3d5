package replicas_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/internal/storage/replicas"
)

// These tests cover the guards before the changes of a record that make nodes delete a replica, or
// discard its writes. TestPolicy has those of automatic rebuilds.

func (l *leader) editRecord(edit func(*cluster.Replication)) {
	v := l.Volume("data")
	edit(v.Replication)
	l.Save(v)
}

func TestConversionFinishesOnlyWithTheExportOfACurrentPrimary(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*cluster.Replication)
		want   string
	}{
		"exported":     {func(*cluster.Replication) {}, "data a local"},
		"not exported": {func(r *cluster.Replication) { r.On(a).Status.Exported = false }, "data ab"},
		"canceled":     {func(r *cluster.Replication) { r.Conversion = "" }, "data ab"},
		"not current":  {func(r *cluster.Replication) { r.On(a).State = cluster.ReplicaUnconfirmed }, "data ab"},
		"switchover":   {func(r *cluster.Replication) { r.Target = b }, "data ab switchover b"},
		"permanent fault": {func(r *cluster.Replication) { // it cancels only a conversion to a replicated volume
			r.On(a).Status.Exported, r.On(a).Status.Permanent = false, true
		}, "data ab"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t)
			l.editRecord(func(r *cluster.Replication) {
				r.Conversion, r.On(a).Status.Exported = cluster.ConvertToLocal, true
				test.change(r)
			})
			l.after(time.Hour, test.want)
		})
	}
}

func TestRequestThatWouldDiscardCurrentDataIsRefused(t *testing.T) {
	promote := func(l *leader) error { return replicas.Promote(l.Snapshot(), l.Volume("data"), b, l.Now) }
	rebuild := func(l *leader) error {
		_, err := replicas.Rebuild(l.Snapshot(), l.Volume("data"), c, l.NewID)
		return err
	}
	move := func(l *leader) error {
		_, err := replicas.Move(l.Snapshot(), l.Volume("data"), c)
		return err
	}
	makeLocal := func(l *leader) error {
		want := &cluster.Volume{ReplicationSpec: &cluster.ReplicationSpec{Replicas: 1}}
		return replicas.Reconfigure(l.Snapshot(), l.Volume("data"), want, l.Now, l.NewID)
	}
	claimForPeer := func(l *leader) error {
		v := l.Volume("data")
		change := arbiter.Propose(arbiter.Claim, v.Replication, v.Replication.On(a).ID, arbiter.Local{})
		return replicas.Propose(v, b, change, l.Now)
	}
	type record = cluster.Replication
	for name, test := range map[string]struct {
		change  func(*record)
		request func(*leader) error
		want    string
	}{
		"promote beside a serving primary": {func(*record) {}, promote, "serves it with all writes"},
		"promote an incomplete replica": {func(r *record) {
			r.On(a).Status.MountPath, r.On(b).Status.Disk = "", cluster.DiskInconsistent
		}, promote, "complete file system"},
		"rebuild from a failed disk": {func(r *record) { r.On(a).Status.Disk = cluster.DiskDetached }, rebuild, "not available"},
		"rebuild during a move":      {func(r *record) { r.Target = b }, rebuild, "it is moving"},
		"move with a split brain":    {func(r *record) { r.On(b).Status.SplitBrain = true }, move, "split brain"},
		"export a stale primary":     {func(r *record) { r.On(a).State = cluster.ReplicaExcluded }, makeLocal, "not ready"},
		"cancel a restored conversion": {func(r *record) {
			r.Conversion, r.On(b).State = cluster.ConvertToReplicated, cluster.ReplicaUnreported
		}, makeLocal, "have not reported"},
		"claim for another node": {func(*record) {}, claimForPeer, "not the node's replica"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t)
			l.editRecord(test.change)
			if err := test.request(l); !strings.Contains(fmt.Sprint(err), test.want) {
				t.Errorf("error = %v, want %q", err, test.want)
			}
		})
	}
}

func TestRestoredConversionIsNotCanceled(t *testing.T) {
	l := newLeader(t)
	l.editRecord(func(r *cluster.Replication) { // the nodes may have committed it since
		r.Conversion, r.On(a).State = cluster.ConvertToReplicated, cluster.ReplicaUnreported
		r.On(a).Status = cluster.ReplicaStatus{}
	})
	l.after(time.Hour, "data ab")
}

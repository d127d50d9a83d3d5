// This file tests the guards before operations that delete or overwrite a volume's data.

package nodevolumes

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"slices"
	"testing"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
)

var thisNode, otherNode = cluster.ID{1}, cluster.ID{2}

// guardedNode is a node with one volume, and the servers and the other node of its moves.
type guardedNode struct {
	Host
	*Manager
	data   cluster.Volume
	allocs []Alloc

	record    *cluster.Volume // on the servers
	recordErr error
	steps     []cluster.VolumeStep
	stream    []byte // from the other node
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func newGuardedNode(t *testing.T, move *cluster.VolumeMove) *guardedNode {
	store, _, err := volume.Open(t.TempDir())
	must(t, err)
	n := new(guardedNode)
	n.data, err = store.Create(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data", Move: move})
	must(t, err, os.WriteFile(n.data.HostPath+"/rows", []byte("old"), 0o600))
	n.Manager = New(Config{Host: n, Store: store, Migrator: n, Logger: slog.New(slog.DiscardHandler)})
	return n
}

func (n *guardedNode) intact() bool {
	text, _ := os.ReadFile(n.data.HostPath + "/rows")
	return string(text) == "old"
}

func (n *guardedNode) useVolume() {
	a := allocWith(1, "default", cluster.VolumeRequest{Source: "data"})
	n.allocs = []Alloc{{Allocation: a, MountsVolumes: true, ActiveTasks: func() []Task { return nil }}}
}

func (*guardedNode) Self() *cluster.Node                                  { return &cluster.Node{ID: thisNode} }
func (*guardedNode) UpdateSelf(func(*cluster.Node) (*cluster.Node, bool)) {}
func (n *guardedNode) Allocs() []Alloc                                    { return n.allocs }

func (n *guardedNode) MoveVolume(_ context.Context, _ cluster.ID, _ cluster.Volume,
	step cluster.VolumeStep) (*cluster.Volume, error) {
	n.steps = append(n.steps, step)
	if step == cluster.VolumeHave {
		n.record = &cluster.Volume{NodeID: thisNode}
	}
	return n.record, n.recordErr
}

func (n *guardedNode) FollowVolume(context.Context, cluster.ID, cluster.ID, string, bool) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(n.stream)), nil
}

func TestOnlyUnusedVolumeIsDeletedOrReplaced(t *testing.T) {
	ctx := t.Context()
	var backup bytes.Buffer
	_, err := volume.Write(ctx, &backup, t.TempDir())
	must(t, err)
	for name, run := range map[string]func(*guardedNode) error{
		"delete": func(n *guardedNode) error { return n.Delete(n.data.ID) },
		"restore": func(n *guardedNode) error {
			_, err := n.Restore(ctx, n.data, true, func() (io.Reader, error) { return bytes.NewReader(backup.Bytes()), nil })
			return err
		},
		"patch": func(n *guardedNode) error {
			_, err := n.Patch(ctx, n.data, filetree.Patch{Remove: []filetree.Name{"rows"}}, nil)
			return err
		},
		"move": func(n *guardedNode) error {
			_, _, err := n.BeginPass(n.data, true)
			return errors.Join(err, n.store.CompleteMoveOut(n.data.ID))
		},
	} {
		for _, state := range []string{"in use", "held", "unused"} {
			n := newGuardedNode(t, nil)
			switch state {
			case "in use":
				n.useVolume()
			case "held":
				_, err := n.store.Hold(n.data.ID, "it is being copied")
				must(t, err)
			}
			if err := run(n); (err == nil) != (state == "unused") || n.intact() == (state == "unused") {
				t.Errorf("%s of a volume that is %s: error %v, data intact = %v", name, state, err, n.intact())
			}
		}
	}
}

func TestIncompleteVolumeIsNotSent(t *testing.T) {
	n := newGuardedNode(t, &cluster.VolumeMove{To: thisNode})
	if _, _, err := n.BeginPass(n.data, true); err == nil {
		t.Error("an incomplete volume was given away")
	}
}

func TestSourceKeepsItsCopyUntilTheMoveIsRecorded(t *testing.T) {
	moved := cluster.Volume{NodeID: otherNode}
	for name, c := range map[string]struct {
		record *cluster.Volume
		err    error
	}{
		"moved":        {record: &moved},
		"no response":  {&moved, errors.New("no response")},
		"unknown":      {},
		"still moving": {record: &cluster.Volume{NodeID: otherNode, Move: &cluster.VolumeMove{To: otherNode}}},
		"class move":   {record: &cluster.Volume{NodeID: otherNode, ClassMove: &cluster.ClassMove{Phase: cluster.MoveFinal}}},
		"canceled":     {record: &cluster.Volume{NodeID: thisNode}},
	} {
		n := newGuardedNode(t, nil)
		must(t, n.store.BeginMoveOut(n.data.ID))
		n.record, n.recordErr = c.record, c.err
		n.finishOutgoing(t.Context(), n.data)
		if n.intact() == (name == "moved") {
			t.Errorf("%s: data intact = %v", name, n.intact())
		}
	}
}

func TestCreateRemovesOutgoingCopyOnlyForMoveBack(t *testing.T) {
	for _, move := range []*cluster.VolumeMove{nil, {To: thisNode}} {
		n := newGuardedNode(t, nil)
		must(t, n.store.BeginMoveOut(n.data.ID))
		_, err := n.Create(cluster.Volume{ID: n.data.ID, Namespace: "default", Name: "data", Move: move})
		if err != nil || n.intact() != (move == nil) {
			t.Errorf("move %+v: error %v, data intact = %v", move, err, n.intact())
		}
	}
}

func TestDestinationRemovesItsCopyOnlyAfterCancellation(t *testing.T) {
	for name, c := range map[string]struct {
		record *cluster.Volume
		err    error
	}{
		"canceled":    {record: &cluster.Volume{NodeID: otherNode}},
		"no response": {err: errors.New("no response")},
		"moved":       {record: &cluster.Volume{NodeID: thisNode}},
		"class move":  {record: &cluster.Volume{NodeID: otherNode, ClassMove: &cluster.ClassMove{Phase: cluster.MoveCopying}}},
	} {
		n := newGuardedNode(t, &cluster.VolumeMove{To: thisNode})
		n.record, n.recordErr = c.record, c.err
		n.migrateIncoming(t.Context(), n.data)
		if n.intact() == (name == "canceled") {
			t.Errorf("%s: data intact = %v", name, n.intact())
		}
	}
}

// The source deletes its copy once the destination has reported the step VolumeHave.
func TestDestinationConfirmsOnlyCompleteCopy(t *testing.T) {
	var stream bytes.Buffer
	_, err := new(volume.SyncSender).Write(t.Context(), &stream, t.TempDir(), "")
	must(t, err)
	for _, missing := range []int{0, 1} {
		move := &cluster.VolumeMove{To: thisNode}
		n := newGuardedNode(t, move)
		n.record, n.stream = &cluster.Volume{NodeID: thisNode, Move: move}, stream.Bytes()[:stream.Len()-missing]
		n.migrateIncoming(t.Context(), n.data)
		if slices.Contains(n.steps, cluster.VolumeHave) != (missing == 0) {
			t.Errorf("with %d bytes missing, the steps are %v", missing, n.steps)
		}
	}
}

// oneReplica is a replica on the disk, which serves its volume or is an old copy.
type oneReplica struct {
	Replicas
	serving, onDisk []cluster.Volume
}

func (r *oneReplica) Volumes() []cluster.Volume { return r.serving }
func (r *oneReplica) Copies() []cluster.Volume  { return r.onDisk }
func (r *oneReplica) Delete(cluster.ID) error   { r.onDisk = nil; return nil }

func TestReplicaInUseIsNotDeleted(t *testing.T) {
	n := newGuardedNode(t, nil)
	replica := &oneReplica{serving: []cluster.Volume{n.data}, onDisk: []cluster.Volume{n.data}}
	n.replicas = replica
	n.useVolume()
	if err := n.Delete(n.data.ID); err == nil || replica.onDisk == nil {
		t.Errorf("error %v, replicas %v; want a refusal", err, replica.onDisk)
	}
}

func TestDeletingOldReplicaKeepsLocalVolume(t *testing.T) {
	n := newGuardedNode(t, nil)
	replica := &oneReplica{onDisk: []cluster.Volume{n.data}}
	n.replicas = replica
	if err := n.Delete(n.data.ID); err != nil || replica.onDisk != nil || !n.intact() {
		t.Errorf("error %v, replicas %v, local data intact = %v", err, replica.onDisk, n.intact())
	}
}

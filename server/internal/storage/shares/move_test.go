package shares

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (w world) beginMove(class string) error {
	return w.edit(func(c *Change) error { return c.BeginMove(class, cluster.ID{}, w.NewID(), w.Now) })
}

func (w world) report(report api.ClassMoveReport) error {
	report.ID = w.data().ClassMove.ID
	return w.edit(func(c *Change) error { return c.AdvanceMove(c.NodeID, report) })
}

func TestMoveFromAShareToLocal(t *testing.T) {
	w := newWorld(t)
	w.Must(w.edit(func(c *Change) error {
		c.RequestedCapabilities = []cluster.VolumeCapability{{AccessMode: "multi-node-multi-writer"}}
		return nil
	}))
	alloc := w.Start(w.Submit("db", "b", "data"), nodeB, cluster.ClientRunning)
	w.grant(nodeB, cluster.ClaimMultiNode, 0)
	w.Must(w.beginMove(cluster.ClassLocal))
	w.round(0)
	w.expect("on b, b multi-node") // the only node for the job
	w.expectStopped(alloc, false)
	w.Must(w.report(api.ClassMoveReport{Done: cluster.MoveCopying}))
	w.round(0)
	w.expectStopped(alloc, true)
	if got := w.grant(nodeB, cluster.ClaimMaintenance, 0); !got.Wait {
		t.Errorf("grant while the task is stopping = %+v, want to wait", got)
	}
	done := api.ClassMoveReport{Done: cluster.MoveFinal, HostPath: "/volumes/data"}
	expectError(t, w.report(done), "lost its claim")
	w.Commit(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: alloc, ClientStatus: cluster.ClientComplete}}})
	w.grant(nodeB, cluster.ClaimMaintenance, 0)
	w.Must(w.report(done))
	v := w.data()
	if v.Share != nil || v.HostPath != done.HostPath || v.RequestedCapabilities[0].AccessMode != "single-node-multi-writer" {
		t.Errorf("volume = %+v, want a local one", v)
	}
	if m := v.ClassMove; m.Phase != cluster.MoveCleanup || m.Directory != "data" {
		t.Errorf("move = %+v, want the cleanup of the old directory", m)
	}
}

func TestOnlyTheLastAttemptCompletesAMove(t *testing.T) {
	w := newWorld(t)
	w.putClass("other", "other")
	w.Must(w.beginMove("other"))
	target := w.data().ClassMove.Directory
	w.Must(w.report(api.ClassMoveReport{Restart: true}))
	w.Must(w.report(api.ClassMoveReport{Done: cluster.MoveCopying, Attempt: 1}))
	w.grant(nodeA, cluster.ClaimMaintenance, 0)
	w.Must(w.report(api.ClassMoveReport{Restart: true})) // the node now empties the target
	w.Must(w.report(api.ClassMoveReport{Done: cluster.MoveCopying, Attempt: 2}))
	w.Must(w.report(api.ClassMoveReport{Done: cluster.MoveFinal, Attempt: 1}))
	if v := w.data(); v.Class != "nas" {
		t.Fatalf("a late report has made the volume %+v", v)
	}
	w.Must(w.report(api.ClassMoveReport{Fault: "disk full"}))
	if v := w.data(); v.Class != "nas" || v.ConversionFailure != "disk full" || v.ClassMove.Active() || v.ClassMove.Directory != target {
		t.Errorf("after a failure in the final phase: %+v with %+v; want the move canceled, and its target removed", v, v.ClassMove)
	}
}

func TestMoveToAShareNeedsAUniqueName(t *testing.T) {
	w := newWorld(t)
	w.putClass("nas", "nas")
	w.AddLocal("logs", nodeA)
	w.AddLocal("logs", nodeB)
	expectError(t, Edit(w.Snapshot(), w.Volume("logs")).BeginMove("nas", cluster.ID{}, w.NewID(), w.Now), "must be unique")
}

// The final report makes the leader remove the old directory.
func TestOnlyAValidFinalReportGivesUpTheSource(t *testing.T) {
	for name, test := range map[string]struct {
		change         func(*Change, *api.ClassMoveReport)
		class, removed string
	}{
		"valid":            {func(*Change, *api.ClassMoveReport) {}, "other", "data"},
		"registered share": {func(c *Change, _ *api.ClassMoveReport) { c.Sharing.Directory = "" }, "other", "nothing"},
		"another move":     {func(_ *Change, r *api.ClassMoveReport) { r.ID = cluster.ID{9} }, "nas", "nothing"},
		"another node":     {func(c *Change, _ *api.ClassMoveReport) { c.NodeID = nodeB }, "nas", "nothing"},
		"live copy":        {func(_ *Change, r *api.ClassMoveReport) { r.Done = cluster.MoveCopying }, "nas", "nothing"},
		"class has moved": {func(c *Change, _ *api.ClassMoveReport) {
			c.ClassMove.Share = &cluster.Share{Type: cluster.ShareNFS, Server: "former", Path: "/export"}
		}, "nas", "nothing"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.putClass("other", "other")
			w.Must(w.beginMove("other"))
			w.Must(w.report(api.ClassMoveReport{Done: cluster.MoveCopying}))
			w.grant(nodeA, cluster.ClaimMaintenance, 0)
			c, removed := Edit(w.Snapshot(), w.data()), "nothing"
			report := api.ClassMoveReport{ID: c.ClassMove.ID, Done: cluster.MoveFinal}
			test.change(c, &report)
			err := c.AdvanceMove(nodeA, report)
			if err == nil && c.ClassMove != nil && !c.ClassMove.Active() { // a failed change is discarded
				removed = c.ClassMove.Directory
			}
			if c.Class != test.class || removed != test.removed {
				t.Errorf("class %q, removes %q (error: %v); want %q and %q", c.Class, removed, err, test.class, test.removed)
			}
		})
	}
}

func TestIncompleteVolumeIsNotMoved(t *testing.T) {
	w := newWorld(t)
	w.Must(w.edit(func(c *Change) error { c.Sharing.Incomplete = true; return nil }))
	expectError(t, w.beginMove(cluster.ClassLocal), "not ready")
}

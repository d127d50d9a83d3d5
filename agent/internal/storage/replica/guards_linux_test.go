package replica

import (
	"os"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// These tests cover the guards before the calls that destroy data. Where it can, a scenario also shows
// that the call is made once its guard allows it.

func TestStorageIsCreatedOnlyForANewReplica(t *testing.T) {
	runScenarios(t, map[string]func(*world){
		"agent restart and reboot": func(w *world) {
			w.addReplicated()
			w.restart()
			w.reboot(func() {})
			w.expectRows("rows", "")
			w.write("more rows")
			w.expectCalls(0, "create", "mkfs", "force")
		},
		"unreadable storage": func(w *world) {
			w.addReplicated()
			w.reboot(func() { w.fail("check") })
			w.expectRows("rows", "")
		},
		"record from before the format": func(w *world) {
			w.addReplicated()
			w.reboot(func() {
				w.fail("check")
				w.locked(func() { w.storeLocked(newRecord()) })
			})
			w.expectRows("rows", "")
		},
		"being deleted": func(w *world) {
			v := newRecord()
			v.State = cluster.VolumeUnavailable
			w.store(v)
			w.expectCalls(0, "create")
		},
		"predecessor has the storage": func(w *world) {
			v := newRecord()
			v.Replication.Retired = []cluster.Replica{{ID: cluster.ID{3}, NodeID: self}}
			w.fail("report")
			w.store(v)
			w.expectCalls(0, "create")
			w.before("report", nil)
			w.settle()
			w.expectCalls(1, "create")
		},
	})
}

func TestOnlyAnUnusedNewVolumeIsFormatted(t *testing.T) {
	// unformatted returns the record of the volume just before its format.
	unformatted := func() *cluster.Volume {
		v := newRecord()
		v.Replication.On(self).State = cluster.ReplicaJoining
		return v
	}
	runScenarios(t, map[string]func(*world){
		"restored record": func(w *world) {
			w.addReplicated()
			v := unformatted()
			v.Name = "renamed" // other settings must not replace the saved revision
			w.reboot(func() { w.locked(func() { w.storeLocked(v) }) })
			w.expectRows("rows", "")
		},
		"delayed record": func(w *world) {
			w.addReplicated()
			w.deliver(unformatted())
			w.write("more rows")
			w.expectCalls(0, "mkfs")
		},
		"servers do not confirm": func(w *world) {
			w.fail("propose join")
			w.store(newRecord())
			w.expectCalls(0, "force", "mkfs")
			w.before("propose join", nil)
			w.settle()
			w.expectCalls(1, "force", "mkfs")
		},
		"task runs": func(w *world) {
			w.addLocal()
			w.setTask(true)
			w.convertToReplicated()
			w.expectCalls(0, "force", "mkfs")
			w.setTask(false)
			w.settle()
			w.expectRows("rows", "")
		},
		"poststop task starts meanwhile": func(w *world) {
			w.addLocal()
			w.before("force", func() error { w.setTask(true); return nil })
			w.convertToReplicated()
			w.expectCalls(0, "mkfs")
			w.expectRefused(true)
		},
		"import cannot be recorded": func(w *world) {
			w.addLocal()
			w.before("force", w.breakMetadata)
			w.convertToReplicated()
			w.expectCalls(0, "mkfs")
		},
		"earlier format runs": func(w *world) {
			w.hang("mkfs")
			w.store(newRecord())
			w.expectCalls(1, "force", "mkfs")
		},
		"agent exits": func(w *world) {
			w.exit()
			w.settle()
			w.store(newRecord())
			w.expectCalls(1, "connect")
			w.expectCalls(0, "mkfs")
		},
	})
}

func TestSynchronizationIsSkippedOnlyForBlankFiles(t *testing.T) {
	grow := func(w *world, device string, state cluster.ReplicaState) {
		w.addReplicated()
		w.edit(func(v *cluster.Volume, r *cluster.Replication) {
			peer := r.On(other)
			peer.Device, peer.State = device, state
			v.RequestedCapacityMinBytes, peer.Status.CapacityBytes = 8*capacity, 8*capacity
		})
	}
	runScenarios(t, map[string]func(*world){
		"repeated format": func(w *world) {
			w.fail("mkfs")
			w.store(newRecord())
			w.expectCalls(1, "skip sync")
		},
		"format with a device": func(w *world) {
			v := newRecord()
			v.Replication.On(other).Device = "peer-device"
			w.store(v)
			w.expectCalls(1, "mkfs")
			w.expectCalls(0, "skip sync")
		},
		"growth of files": func(w *world) {
			grow(w, "", cluster.ReplicaCurrent)
			w.expectCalls(1, "resize clean=true")
		},
		"growth with a device": func(w *world) {
			grow(w, "peer-device", cluster.ReplicaCurrent)
			w.expectCalls(1, "resize clean=false")
		},
		"growth without a current peer": func(w *world) {
			grow(w, "", cluster.ReplicaUnconfirmed)
			w.expectCalls(0, "extend", "resize clean=true")
		},
	})
}

func TestOriginalIsRemovedOnlyAfterItsImportIsCommitted(t *testing.T) {
	runScenarios(t, map[string]func(*world){
		"not committed": func(w *world) {
			w.addLocal()
			w.fail("propose mark-formatted")
			w.convertToReplicated()
			w.expectRows("rows", "rows")
			w.before("propose mark-formatted", nil)
			w.settle()
			w.expectRows("rows", "")
		},
		"copy fails": func(w *world) {
			w.addLocal()
			release, err := w.local.Hold(volumeID, "it is being restored")
			w.must(err)
			defer release()
			w.convertToReplicated()
			w.expectRows("", "rows")
		},
		"disk fails after the copy": func(w *world) {
			w.addLocal()
			w.fail("propose mark-formatted")
			w.convertToReplicated()
			r := w.ownResource()
			w.locked(func() { r.status.Disk = cluster.DiskInconsistent })
			w.before("propose mark-formatted", nil)
			w.settle()
			w.expectRows("rows", "rows")
		},
		"fenced at the end of the copy": func(w *world) { // its last writes may have been dropped
			w.addLocal()
			w.hangAfter(1, "release") // the first use only opens the store
			w.convertToReplicated()
			w.losePeer()
			w.settle()
			w.resume()
			w.settle()
			w.expectCalls(1, "fence")
			w.expectRows("rows", "rows")
		},
		"commit cannot be saved": func(w *world) {
			w.addLocal()
			w.before("propose mark-formatted", w.breakMetadata)
			w.convertToReplicated()
			w.expectRows("rows", "rows")
		},
		"canceled after the copy": func(w *world) {
			w.addLocal()
			w.fail("propose mark-formatted")
			w.convertToReplicated()
			w.store(localRecord())
			w.expectRows("", "rows")
		},
		"replica is deleted during the copy": func(w *world) {
			w.addLocal()
			w.fail("mount")
			w.convertToReplicated()
			w.store(nil)
			w.delete(volumeID)
			w.expectRows("", "rows")
		},
		"local volume without a conversion": func(w *world) {
			w.addReplicated()
			w.addLocal()
			w.settle()
			w.expectRows("rows", "rows")
			w.delete(volumeID)
			w.expectRows("", "rows")
		},
	})
}

// export starts a conversion to a local volume, which the servers have yet to commit.
func (w *world) export() {
	w.addReplicated()
	w.setConversion(cluster.ConvertToLocal)
}

func TestExportReplacesOnlyAnUnusedLocalCopy(t *testing.T) {
	runScenarios(t, map[string]func(*world){
		"no conversion": func(w *world) {
			w.addReplicated()
			w.expectRows("rows", "")
		},
		"task runs": func(w *world) {
			w.addReplicated()
			w.setTask(true)
			w.setConversion(cluster.ConvertToLocal)
			w.expectRows("rows", "")
			w.setTask(false)
			w.settle()
			w.expectRows("rows", "rows")
			w.expectRefused(true) // the export would lack its writes
		},
		"export cannot be recorded": func(w *world) {
			w.addReplicated()
			w.must(w.breakMetadata())
			w.setConversion(cluster.ConvertToLocal)
			w.expectRows("rows", "")
		},
		"storage job runs": func(w *world) { // it may be the removal of an earlier export
			w.addReplicated()
			w.hang("extend")
			w.edit(func(_ *cluster.Volume, r *cluster.Replication) { r.On(other).Status.CapacityBytes = 8 * capacity })
			w.setConversion(cluster.ConvertToLocal)
			w.expectRows("rows", "")
		},
		"original of the last conversion is still recorded": func(w *world) {
			w.addReplicated()
			w.stop()
			w.must(w.manager.controllers[self].save(func(m *metadata) { m.LocalCopy = imported }))
			w.fail("query")
			w.start()
			w.must(w.breakMetadata())
			w.before("query", nil)
			w.setConversion(cluster.ConvertToLocal)
			w.expectCalls(2, "release") // of opening the store
		},
		"committed while it is repeated": func(w *world) {
			w.export()
			w.hang("mount")
			w.restart()
			w.store(localRecord())
			w.expectRefused(false)
			w.resume()
			w.settle()
			w.write("local rows")
			w.expectRows("", "local rows")
		},
	})
}

func TestExportIsRemovedOnlyAfterItsConversionIsCanceled(t *testing.T) {
	runScenarios(t, map[string]func(*world){
		"canceled": func(w *world) {
			w.export()
			w.expectRows("rows", "rows")
			w.expectCalls(1, "release") // it was copied once
			w.setConversion("")
			w.expectRows("rows", "")
		},
		"record of an older revision": func(w *world) {
			w.export()
			w.edit(func(_ *cluster.Volume, r *cluster.Replication) { r.Revision, r.Conversion = r.Revision-1, "" })
			w.expectRows("rows", "rows")
		},
		"still recorded as verified": func(w *world) {
			w.export()
			w.must(w.breakMetadata())
			w.setConversion("")
			w.expectRows("rows", "rows")
		},
		"copy runs": func(w *world) {
			w.addReplicated()
			w.hang("release")
			w.setConversion(cluster.ConvertToLocal)
			w.setConversion("")
			w.expectRows("rows", "rows")
			w.resume()
			w.settle()
			w.expectRows("rows", "")
		},
	})
}

func TestReplicaIsDeletedOnlyOnRequestOrWithASuccessor(t *testing.T) {
	successor := cluster.ID{3}
	// retire makes the peer the primary, and replaces this node's replica with a new one.
	retire := func(_ *cluster.Volume, r *cluster.Replication) {
		r.Retired, r.Primary, r.Revision = []cluster.Replica{*r.On(self)}, other, r.Revision+1
		r.Replicas = []cluster.Replica{*r.On(other), {ID: successor, NodeID: successor, State: cluster.ReplicaJoining}}
	}
	catchUp := func(_ *cluster.Volume, r *cluster.Replication) { r.On(successor).State = cluster.ReplicaCurrent }
	drop := func(v *cluster.Volume, r *cluster.Replication) {
		retire(v, r)
		catchUp(v, r)
		r.Retired = nil
	}
	runScenarios(t, map[string]func(*world){
		"no record": func(w *world) {
			w.addReplicated()
			w.store(nil)
			w.restart()
			w.expectRows("rows", "")
			w.delete(volumeID)
			w.expectRows("", "")
		},
		"request for another volume": func(w *world) {
			w.addReplicated()
			w.delete(cluster.ID{8})
			w.expectRows("rows", "")
		},
		"retired": func(w *world) {
			w.addReplicated()
			w.edit(retire)
			w.expectRows("rows", "")
			w.edit(catchUp)
			w.expectRows("", "")
		},
		"retired with unreadable state": func(w *world) {
			w.addReplicated()
			w.reboot(func() {
				w.must(os.WriteFile(w.replicaFile(metadataFile), nil, 0o600))
				v := w.snapshot()
				retire(v, v.Replication)
				w.locked(func() { w.storeLocked(v) })
			})
			w.expectRows("rows", "")
			w.edit(catchUp)
			w.expectRows("", "")
		},
		"dropped by a forced promotion": func(w *world) {
			w.addReplicated()
			w.edit(drop)
			w.expectRows("rows", "")
		},
		"dropped with unreadable state": func(w *world) {
			w.addReplicated()
			w.must(w.breakMetadata())
			w.restart()
			w.edit(drop)
			w.expectRows("rows", "")
		},
		"local record without an export": func(w *world) {
			w.addReplicated()
			w.store(localRecord())
			w.expectRows("rows", "")
		},
		"local record after a failed export": func(w *world) {
			w.addReplicated()
			store, release, err := w.use(false)
			w.must(err)
			release()
			release, err = store.Hold(volumeID, "it is being restored")
			w.must(err)
			defer release()
			w.setConversion(cluster.ConvertToLocal)
			w.store(localRecord())
			w.expectRows("rows", "")
		},
		"converted to local": func(w *world) {
			w.export()
			w.store(localRecord())
			w.expectRows("", "rows")
		},
		"resource stays up": func(w *world) {
			w.addReplicated()
			w.fail("stop")
			w.delete(volumeID)
			w.expectRows("rows", "")
			w.before("stop", nil)
			w.restart() // the deletion is recorded
			w.expectRows("", "")
		},
		"storage grows": func(w *world) {
			w.addReplicated()
			w.hang("extend")
			w.edit(func(_ *cluster.Volume, r *cluster.Replication) { r.On(other).Status.CapacityBytes = 8 * capacity })
			w.delete(volumeID)
			w.expectRows("rows", "")
		},
		"mount runs": func(w *world) {
			w.addReplicated()
			w.hang("mount")
			w.restart()
			w.delete(volumeID)
			w.expectRows("rows", "")
			w.resume()
			w.settle()
			w.expectRows("", "")
		},
	})
}

// Stopping or fencing a primary kills its users, and drops their pending writes. With the permit, its
// writes replace those of the peer.
func TestWritesAreDiscardedOnlyWhenTheServersHaveDecided(t *testing.T) {
	runScenarios(t, map[string]func(*world){
		"no servers": func(w *world) {
			w.addReplicated()
			w.fail("query")
			w.restart()
			w.write("more rows")
			w.expectCalls(0, "stop", "fence")
		},
		"no record while a task runs": func(w *world) {
			w.addReplicated()
			w.setTask(true)
			w.store(nil)
			w.expectCalls(0, "stop", "fence")
			w.setTask(false)
			w.settle()
			w.expectCalls(1, "stop")
		},
		"claim is not confirmed": func(w *world) {
			w.addReplicated()
			w.fail("propose claim")
			w.losePeer()
			w.settle()
			w.expectCalls(0, "grant", "fence")
			w.before("propose claim", nil)
			w.settle()
			w.expectCalls(1, "grant", "resume")
			w.write("more rows")
		},
		"new revision cannot be saved": func(w *world) {
			w.addReplicated()
			w.must(w.breakMetadata())
			w.edit(func(_ *cluster.Volume, r *cluster.Replication) {
				r.Replacement = &cluster.Replica{ID: cluster.ID{3}, NodeID: cluster.ID{3}, State: cluster.ReplicaNew}
			})
			w.expectCalls(1, "propose replace")
			w.expectCalls(0, "grant")
		},
		"switchover while a task runs": func(w *world) {
			w.addReplicated()
			w.setTask(true)
			w.edit(func(_ *cluster.Volume, r *cluster.Replication) { r.Target = other })
			w.expectCalls(0, "unmount", "demote")
			w.setTask(false)
			w.settle()
			w.expectCalls(1, "propose hand-over")
			w.expectCalls(0, "kill", "fence")
		},
		"demotion fails once": func(w *world) {
			w.addReplicated()
			w.before("demote", func() error { w.before("demote", nil); return os.ErrExist })
			w.edit(func(_ *cluster.Volume, r *cluster.Replication) { r.Target = other })
			w.expectCalls(2, "demote")
			w.expectCalls(0, "kill")
		},
		"agent exits while I/O is suspended": func(w *world) {
			w.addReplicated()
			_, release, err := w.use(false)
			w.must(err)
			defer release()
			w.fail("query")
			w.losePeer()
			w.exit()
			w.wait(exitGrace - time.Second)
			w.expectCalls(0, "fence")
			w.settle()
			w.expectCalls(1, "fence")
		},
	})
}

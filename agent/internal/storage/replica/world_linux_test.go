package replica

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

var volumeID = cluster.ID{9}

const capacity = 1 << 20

// world is a node with one volume, and its surroundings in fake time: the servers, the tunnel, the
// tasks, DRBD and the peer. The manager, its files and the volume stores are real.
type world struct {
	t       *testing.T
	dir     string
	manager *Manager
	local   *volume.Manager
	stop    func() // stops the agent
	// exit starts to stop the agent, whose controllers run until stop.
	exit func()
	// resume ends the calls that hang.
	resume func()

	mu        sync.Mutex
	record    *cluster.Volume // on the servers; nil if they have none
	delivered *cluster.Volume // what queries return instead, or nil
	index     uint64
	changed   chan struct{} // closed when index changes
	taskRuns  bool
	peerDown  bool
	resources map[string]*fakeDRBD
	calls     []string
	hooks     map[string]func() error // by call; an error makes it fail
}

// runScenarios runs each scenario in a world of its own, with a running agent and no volume.
func runScenarios(t *testing.T, scenarios map[string]func(*world)) {
	for name, scenario := range scenarios {
		t.Run(name, func(t *testing.T) {
			dir := testhost.MemoryDir(t)
			synctest.Test(t, func(t *testing.T) {
				w := &world{t: t, dir: dir, resume: func() {}, index: 1, changed: make(chan struct{}),
					resources: map[string]*fakeDRBD{}, hooks: map[string]func() error{}}
				w.start()
				defer func() {
					w.resume()
					w.stop()
				}()
				scenario(w)
			})
		})
	}
}

func (w *world) must(errs ...error) {
	w.t.Helper()
	if err := errors.Join(errs...); err != nil {
		w.t.Fatal(err)
	}
}

// start starts an agent.
func (w *world) start() {
	local, _, err := volume.Open(filepath.Join(w.dir, "volumes"))
	w.must(err)
	m := New(Config{Self: self, Dir: Dir(filepath.Join(w.dir, "volumes")), API: w, Tunnel: w,
		StopOnExit: func() bool { return false }, Logger: slog.New(slog.DiscardHandler)})
	m.newResource = func(r drbd.Resource) resource { return w.resource(r.Name) }
	m.Open(w, local)
	ctx, exit := context.WithCancel(context.Background())
	exited := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { m.RunAround(ctx, func(context.Context) error { <-exited; return nil }) })
	w.manager, w.local, w.exit = m, local, exit
	w.stop = sync.OnceFunc(func() {
		exit()
		close(exited)
		running.Wait()
	})
	w.settle()
}

// restart restarts the agent. DRBD stays as it is.
func (w *world) restart() {
	w.stop()
	w.start()
}

// reboot restarts the host. whileOff runs in between.
func (w *world) reboot(whileOff func()) {
	w.stop()
	w.locked(func() {
		for _, r := range w.resources {
			r.down()
		}
	})
	whileOff()
	w.start()
}

// settle lets several reconciliations and retries happen.
func (w *world) settle() { w.wait(2 * idleInterval) }

func (w *world) wait(d time.Duration) {
	timeutil.Sleep(context.Background(), d)
	synctest.Wait()
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// call records a call, and runs its hook. If that succeeds, it runs effect with the lock.
func (w *world) call(name string, effect func() error) error {
	w.mu.Lock()
	w.calls = append(w.calls, name)
	hook, count := w.hooks[name], len(w.calls)
	w.mu.Unlock()
	if count > 10000 { // fake time stands still meanwhile
		panic("the controller is in a busy loop: " + name)
	}
	if hook != nil {
		if err := hook(); err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if effect == nil {
		return nil
	}
	return effect()
}

// before sets the hook of a call. nil removes it.
func (w *world) before(call string, hook func() error) { w.locked(func() { w.hooks[call] = hook }) }

func (w *world) fail(call string) {
	w.before(call, func() error { return errors.New("injected error") })
}

// hang blocks a call until resume, even if its context ends.
func (w *world) hang(call string) { w.hangAfter(0, call) }

// hangAfter is like hang, but lets that many calls pass first.
func (w *world) hangAfter(passes int32, call string) {
	var count atomic.Int32
	resumed := make(chan struct{})
	w.resume = sync.OnceFunc(func() { close(resumed) })
	w.before(call, func() error {
		if count.Add(1) > passes {
			<-resumed
		}
		return nil
	})
}

// expectCalls checks how often each call was made since the volume was set up.
func (w *world) expectCalls(want int, names ...string) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range names {
		others := slices.DeleteFunc(slices.Clone(w.calls), func(call string) bool { return call == name })
		if got := len(w.calls) - len(others); got != want {
			w.t.Errorf("%d calls of %q, want %d", got, name, want)
		}
	}
}

// The servers.

func cloneVolume(v *cluster.Volume) *cluster.Volume {
	if v == nil {
		return nil
	}
	clone := *v
	if v.Replication != nil {
		clone.Replication = v.Replication.Clone()
	}
	return &clone
}

func (w *world) snapshot() (v *cluster.Volume) {
	w.locked(func() { v = cloneVolume(w.record) })
	return v
}

func (w *world) storeLocked(v *cluster.Volume) {
	w.index++
	if v != nil {
		v.ModifyIndex = w.index
	}
	w.record = v
	close(w.changed)
	w.changed = make(chan struct{})
}

// store replaces the record, notifies the node and lets it react.
func (w *world) store(v *cluster.Volume) {
	w.locked(func() { w.storeLocked(cloneVolume(v)) })
	w.manager.Refresh()
	w.settle()
}

// edit stores the next generation of the record.
func (w *world) edit(change func(*cluster.Volume, *cluster.Replication)) {
	v := w.snapshot()
	v.Replication.Generation++
	change(v, v.Replication)
	w.store(v)
}

// deliver makes queries return an outdated record. It keeps its index.
func (w *world) deliver(v *cluster.Volume) {
	w.locked(func() { w.delivered = v })
	w.manager.Refresh()
	w.settle()
}

func (w *world) SelfReplicas(ctx context.Context, _ cluster.ID, _ []cluster.ID, q api.Query) (
	all []*cluster.Volume, meta api.Meta, _ error) {
	w.mu.Lock()
	blocks, changed := q.Index >= w.index, w.changed
	w.mu.Unlock()
	if blocks {
		select {
		case <-changed:
		case <-time.After(q.Wait):
		case <-ctx.Done():
			return nil, meta, ctx.Err()
		}
	}
	err := w.call("query", func() error {
		meta.Index = w.index
		if w.delivered != nil {
			all = append(all, cloneVolume(w.delivered))
		} else if w.record != nil {
			all = append(all, cloneVolume(w.record))
		}
		return nil
	})
	return all, meta, err
}

func (w *world) ProposeReplicaChange(_ context.Context, _, _ cluster.ID, change arbiter.Change) (
	v *cluster.Volume, _ error) {
	err := w.call("propose "+string(change.Kind), func() (err error) {
		next := cloneVolume(w.record)
		if next == nil || next.Replication == nil {
			return cluster.Errorf(cluster.CodeConflict, "the volume is not replicated")
		}
		if next.Replication, err = arbiter.Apply(next.Replication, change, 0); err != nil {
			return err
		}
		w.storeLocked(next)
		v = cloneVolume(next)
		return nil
	})
	return v, err
}

func (w *world) ReportReplicaStatus(_ context.Context, _, _, id cluster.ID, status cluster.ReplicaStatus) error {
	return w.call("report", func() error {
		next := cloneVolume(w.record)
		entry, _ := entryOf(next, id)
		if entry == nil {
			return cluster.Errorf(cluster.CodeNotFound, "replica not found")
		}
		entry.Status = status
		w.storeLocked(next)
		return nil
	})
}

// The tunnel and the tasks.

var loopback = netip.MustParseAddr("127.0.0.1")

func (*world) ReplicationSupport() error                           { return nil }
func (*world) HoldForReplicas(context.Context) (netip.Addr, error) { return loopback, nil }
func (*world) ReleaseReplicas() error                              { return nil }
func (*world) PeerAddress(cluster.ID) (netip.Addr, bool)           { return loopback, true }
func (*world) Publish()                                            {}
func (w *world) FailUsers(cluster.Volume, string)                  { w.setTask(false) }
func (w *world) setTask(runs bool)                                 { w.locked(func() { w.taskRuns = runs }) }

func (w *world) InUse(cluster.Volume) (runs bool) {
	w.locked(func() { runs = w.taskRuns })
	return runs
}

// The volume and its data, which is the file "rows".

// newRecord returns the record of a new volume whose secondary waits for a connection.
func newRecord() *cluster.Volume {
	return &cluster.Volume{ID: volumeID, Namespace: "default", Name: "data", NodeID: self, State: cluster.VolumePending,
		PluginID: cluster.VolumeFolder, RequestedCapacityMinBytes: capacity,
		Replication: &cluster.Replication{Revision: 1, Primary: self, Replicas: []cluster.Replica{
			{ID: self, NodeID: self, State: cluster.ReplicaNew}, {ID: other, NodeID: other, State: cluster.ReplicaJoining}}}}
}

// localRecord returns the record of the volume as a local one.
func localRecord() *cluster.Volume {
	v := newRecord()
	v.Replication = nil
	return v
}

// addReplicated creates a replicated volume with rows, and two current replicas.
func (w *world) addReplicated() {
	w.t.Helper()
	w.store(newRecord())
	w.edit(func(v *cluster.Volume, r *cluster.Replication) {
		v.State, r.On(other).State, r.On(other).Status.CapacityBytes = cluster.VolumeReady, cluster.ReplicaCurrent, capacity
	})
	w.write("rows")
	w.locked(func() { w.calls = nil })
}

// addLocal creates a local volume with rows.
func (w *world) addLocal() {
	w.t.Helper()
	v, err := w.local.Create(settingsOf(localRecord()))
	w.must(err)
	w.must(os.WriteFile(filepath.Join(v.HostPath, "rows"), []byte("rows"), 0o600))
}

// convertToReplicated starts that conversion, and returns its first record.
func (w *world) convertToReplicated() *cluster.Volume {
	v := newRecord()
	v.Replication.Conversion = cluster.ConvertToReplicated
	w.store(v)
	return v
}

func (w *world) setConversion(to cluster.VolumeConversion) {
	w.edit(func(_ *cluster.Volume, r *cluster.Replication) { r.Conversion = to })
}

// use admits a task or an operation.
func (w *world) use(poststop bool) (*volume.Manager, func(), error) {
	return w.manager.Use(volumeID, poststop, func(error) {})
}

// write replaces the rows, as a task would.
func (w *world) write(rows string) {
	w.t.Helper()
	store, release, err := w.use(false)
	w.must(err)
	defer release()
	v, err := store.Volume(volumeID)
	w.must(err)
	w.must(os.WriteFile(filepath.Join(v.HostPath, "rows"), []byte(rows), 0o600))
}

func (w *world) expectRefused(poststop bool) {
	w.t.Helper()
	if _, release, err := w.use(poststop); err == nil {
		release()
		w.t.Errorf("a task is admitted (poststop: %t)", poststop)
	}
}

// expectRows compares the rows in the node's replica and in its local volume. "" means that they are gone.
func (w *world) expectRows(inReplica, inLocal string) {
	w.t.Helper()
	read := func(dir string) string {
		rows, _ := os.ReadFile(filepath.Join(volume.DataPath(dir, volumeID), "rows"))
		return string(rows)
	}
	gotReplica, gotLocal := read(w.ownResource().filesystemDir()), read(filepath.Join(w.dir, "volumes"))
	if _, err := os.Stat(w.replicaFile(imageFile)); err != nil {
		gotReplica = ""
	}
	if gotReplica != inReplica || gotLocal != inLocal {
		w.t.Fatalf("the replica has %q and the local volume %q, want %q and %q", gotReplica, gotLocal, inReplica, inLocal)
	}
}

func (w *world) replicaFile(name string) string {
	return filepath.Join(w.manager.Dir, self.String(), name)
}

// breakMetadata makes the replica's state unreadable, and each attempt to save it fail.
func (w *world) breakMetadata() error {
	path := w.replicaFile(metadataFile)
	return errors.Join(os.RemoveAll(path), os.MkdirAll(filepath.Join(path, "obstacle"), 0o700))
}

// delete has the node delete a volume's replicas, and lets it react.
func (w *world) delete(id cluster.ID) {
	_ = w.manager.Delete(id) // a timeout shows in the rows
	w.settle()
}

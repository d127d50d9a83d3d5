package shares

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

var self, other, volumeID = cluster.ID{0xa}, cluster.ID{0xb}, cluster.ID{1}

// world is a node's surroundings in fake time: the servers, a file server, the kernel and the supervisor.
type world struct {
	work.ShareHost // the methods for moves are not needed
	t              *testing.T
	dir            string
	watchdog       WatchdogConfig
	manager        *Manager
	stop           func()

	mu                 sync.Mutex
	record             cluster.Volume
	noServers, deadNAS bool
	mounted, badFlush  bool
	helpers            int // that are running
	active             map[cluster.ID]bool
	running            []*cluster.Allocation
	events             []string
	// slowList delays the responses of SelfShares, which then arrive even if the query was canceled.
	slowList time.Duration
}

func runWorld(t *testing.T, watchdog WatchdogConfig, test func(*world)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, dir: dir, watchdog: watchdog, active: map[cluster.ID]bool{}, record: cluster.Volume{ID: volumeID, Namespace: "default", Name: "data",
			NodeID: other, State: cluster.VolumeReady, Share: &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: "/data"}, Sharing: &cluster.Sharing{}}}
		w.start("first boot")
		test(w)
		w.change(func() { w.deadNAS = false })
		w.stop()
		w.pass(time.Second)
	})
}

// start starts an agent.
func (w *world) start(boot string) {
	local, _, err := volume.Open(w.dir + "/volumes")
	if err != nil {
		w.t.Fatal(err)
	}
	w.manager = New(Config{Self: self, Dir: w.dir + "/shares", Servers: w, Supervisor: w, Watchdog: w.watchdog, Logger: slog.New(slog.DiscardHandler)})
	w.manager.perform, w.manager.mountDir = w.perform, w.dir+"/mounts"
	w.manager.isMounted = func(string) bool { w.mu.Lock(); defer w.mu.Unlock(); return w.mounted }
	w.manager.Open(w, local, boot)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	m := w.manager
	running.Go(func() { m.RunAround(ctx, func(ctx context.Context) error { <-ctx.Done(); return nil }) })
	w.stop = func() { cancel(); running.Wait() }
	synctest.Wait()
}

func (w *world) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
	w.record.ModifyIndex++
}

func (w *world) pass(d time.Duration) { timeutil.Sleep(context.Background(), d); synctest.Wait() }

// expect lets time pass, and compares the events since the last call.
func (w *world) expect(after time.Duration, want string) {
	w.t.Helper()
	w.pass(after)
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := strings.Join(w.events, ", "); got != want {
		w.t.Errorf("events = %q, want %q", got, want)
	}
	w.events = nil
}

func (w *world) event(format string, args ...any) {
	w.events = append(w.events, fmt.Sprintf(format, args...))
}

// startTask admits a task of the allocation with that number.
func (w *world) startTask(number byte, request cluster.VolumeRequest) error {
	request.Source = "data"
	a := &cluster.Allocation{ID: cluster.ID{number}, TaskGroup: "app",
		Job: &cluster.Job{Namespace: "default", TaskGroups: []cluster.TaskGroup{{Name: "app", Volumes: map[string]*cluster.VolumeRequest{"data": &request}}}}}
	w.change(func() { w.active[a.ID] = true })
	if len(w.manager.Volumes()) == 0 {
		if _, err := w.manager.Lookup(w.t.Context(), "default", "data"); err != nil {
			return err
		}
	}
	_, release, err := w.manager.Use(w.t.Context(), volumeID, work.ShareUse{Alloc: a})
	if err == nil {
		w.change(func() { w.running = append(w.running, a) })
		err = release()
	}
	return err
}

func (w *world) mustStart(number byte, request cluster.VolumeRequest) {
	w.t.Helper()
	if err := w.startTask(number, request); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) mustWait(number byte, why string) {
	w.t.Helper()
	if err := w.startTask(number, writer); cluster.CodeOf(err) != cluster.CodeUnavailable || !strings.Contains(err.Error(), why) {
		w.t.Fatalf("start a task: %v, want to wait because %q", err, why)
	}
}

func (w *world) finish(number byte) { w.change(func() { delete(w.active, cluster.ID{number}) }) }

var writer, reader = cluster.VolumeRequest{}, cluster.VolumeRequest{ReadOnly: true}

func (w *world) IsActive(alloc cluster.ID) (active bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.active[alloc]
}

func (w *world) RunningUsers(cluster.Volume) []*cluster.Allocation {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.running)
}

func (w *world) Fail(alloc cluster.ID, _ string) {
	w.change(func() { w.event("kill %d", alloc[0]); delete(w.active, alloc) })
}

func (w *world) Fence(_ context.Context, a *cluster.Allocation) error {
	leased := w.manager.IsLeased(a.ID)
	w.change(func() { w.event("fence %v", leased) })
	return nil
}

func (w *world) Watchdog(_ context.Context, u supervise.WatchdogUpdate) (time.Duration, error) {
	w.change(func() {
		if u.Arm != nil {
			w.event("arm %d flush=%v", len(u.Arm.Allocs), u.Arm.Flush != nil)
		} else if u.Remove {
			w.event("disarm")
		}
	})
	return time.Minute, nil
}

// perform cannot be killed while it flushes to a dead server.
func (w *world) perform(ctx context.Context, r request) result {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.helpers++; w.helpers > 2 {
		w.t.Errorf("%d helpers are running", w.helpers)
	}
	defer func() { w.helpers-- }()
	if ctx.Err() != nil {
		return helperFailure(ctx.Err())
	}
	for w.deadNAS && r.Action != actionUnmount {
		if ctx.Err() != nil && r.Action != actionFlush {
			return result{Failure: "killed"}
		}
		w.mu.Unlock()
		timeutil.Sleep(context.Background(), 100*time.Millisecond)
		w.mu.Lock()
	}
	switch {
	case r.Action == actionCheck && !w.mounted:
		w.mounted = true
		w.event("mount")
	case r.Action == actionUnmount && w.mounted:
		w.mounted = false
		w.event("unmount force=%v", r.Force)
	case r.Action == actionFlush && w.badFlush:
		return result{Failure: "input/output error", Code: cluster.CodeRejected}
	case r.Action == actionFlush:
		w.event("flush")
	}
	return result{}
}

// snapshot returns a copy of the record. The caller holds mu.
func (w *world) snapshot() (v *cluster.Volume, err error) {
	if w.noServers {
		return nil, errors.New("no servers")
	}
	text, _ := json.Marshal(w.record)
	return v, json.Unmarshal(text, &v)
}

func (w *world) FindSelfShare(context.Context, cluster.ID, string, string) (*cluster.Volume, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.snapshot()
}

func (w *world) SelfShares(ctx context.Context, _ cluster.ID, _ []cluster.ID, q api.Query) ([]*cluster.Volume, api.Meta, error) {
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, 100*time.Millisecond) {
		w.mu.Lock()
		v, err := w.snapshot()
		delay := w.slowList
		w.mu.Unlock()
		if err != nil {
			return nil, api.Meta{}, err
		}
		if v.ModifyIndex > q.Index {
			timeutil.Sleep(context.Background(), delay)
			return []*cluster.Volume{v}, api.Meta{Index: v.ModifyIndex}, nil
		}
	}
	return nil, api.Meta{}, ctx.Err()
}

func (w *world) SelfShare(_ context.Context, _ cluster.ID, req api.SelfShareRequest) (out api.SelfShareResponse, err error) {
	w.change(func() {
		s := w.record.Sharing
		claim := s.ClaimOf(self)
		switch {
		case w.noServers:
		case req.Grant != nil && len(s.Blockers(self, req.Grant.Mode)) > 0:
			out.Refusal, out.Wait = "another node has it", true
		case req.Grant != nil:
			if claim.Mode == cluster.ClaimNone {
				claim = cluster.ShareClaim{NodeID: self, Since: int64(w.record.ModifyIndex)}
			}
			if claim.Watchdog = req.Grant.Watchdog; !claim.Mode.Includes(req.Grant.Mode) {
				claim.Mode = req.Grant.Mode
				w.event("claim %s %v", claim.Mode, claim.Watchdog)
			}
		case req.Lower != nil:
			claim.Mode = req.Lower.Mode
			w.event("lower to %q", claim.Mode)
		}
		if s.Claims = slices.DeleteFunc(s.Claims, func(c cluster.ShareClaim) bool { return c.NodeID == self }); claim.Mode != cluster.ClaimNone {
			s.Claims = append(s.Claims, claim)
		}
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	out.Volume, err = w.snapshot()
	return out, err
}

// giveClaimAway is what the servers do after this node's claim was released.
func (w *world) giveClaimAway() {
	w.change(func() {
		w.record.Sharing.Claims = []cluster.ShareClaim{{NodeID: other, NodeName: "b", Mode: cluster.ClaimSingleNode}}
	})
}

func TestClaimLastsFromTheCheckToTheFlush(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.mustStart(2, reader)
		w.expect(time.Minute, "mount, claim single-node 0s")
		w.finish(1)
		w.expect(time.Second, `flush, lower to ""`)
		w.finish(2)
		w.expect(time.Minute, "unmount force=false")
		if known := w.manager.Volumes(); len(known) > 0 {
			t.Errorf("the node still follows %v", known)
		}
	})
}

func TestWriterWaitsForTheClaimOfAnotherNode(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.giveClaimAway()
		w.mustWait(1, "node b may still write")
		w.expect(0, "")
		w.mustStart(2, reader)
		w.expect(time.Second, "mount")
	})
}

func TestClaimIsKeptWhileTheShareIsDead(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.expect(0, "mount, claim single-node 0s")
		w.change(func() { w.deadNAS = true })
		w.finish(1)
		w.expect(10*time.Minute, "")
		if failures := w.manager.Failures(); len(failures) != 1 || failures[0].Cause != errNoResponse.Error() {
			t.Errorf("failures = %+v", failures)
		}
		w.mustWait(2, "does not respond")
		w.change(func() { w.deadNAS = false })
		w.pass(time.Minute)
		if events := strings.Join(w.events, ", "); !strings.Contains(events, `flush, lower to ""`) || w.mounted || len(w.manager.Failures()) > 0 {
			t.Errorf("after the share is back: %s; failures %v", events, w.manager.Failures())
		}
	})
}

func TestFlushThatKeepsFailingIsReported(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.mustStart(2, reader)
		w.change(func() { w.badFlush = true })
		w.finish(1)
		if w.expect(time.Second, "mount, claim single-node 0s"); len(w.manager.Failures()) > 0 {
			t.Errorf("after one error, failures = %+v", w.manager.Failures())
		}
		w.expect(time.Minute, "")
		if failures := w.manager.Failures(); len(failures) != 1 || !strings.Contains(failures[0].Cause, "flush its writes: input/output error") {
			t.Errorf("after repeated errors, failures = %+v", failures)
		}
		w.change(func() { w.badFlush = false })
		if w.expect(time.Minute, `flush, lower to ""`); len(w.manager.Failures()) > 0 {
			t.Errorf("after the flush, failures = %+v", w.manager.Failures())
		}
	})
}

func TestWriterRemovesTheFilesOfAnInterruptedRestore(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		staging := w.dir + "/mounts/" + volumeID.String() + "/.cluster-coming"
		noError(w.t, os.MkdirAll(staging+"/partial", 0o700))
		w.change(func() { w.record.Sharing.Incomplete = true }) // they may be the only copy
		w.mustWait(1, cluster.VolumeAwaitsRestore)
		w.change(func() { w.record.Sharing.Incomplete = false })
		w.pass(time.Second)
		w.mustStart(2, reader)
		if _, err := os.Stat(staging); err != nil {
			t.Errorf("before a writer has the claim: %v", err)
		}
		w.mustStart(1, writer)
		if _, err := os.Stat(staging); !os.IsNotExist(err) {
			t.Errorf("the writer sees the staging directory (%v)", err)
		}
	})
}

func TestNodeThatCannotMountTakesNoClaim(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.change(func() { w.deadNAS = true })
		w.mustWait(1, "does not respond")
		w.expect(time.Minute, "")
	})
}

func TestAgentRestartKeepsTheClaimAndRebootEndsIt(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.expect(0, "mount, claim single-node 0s")
		w.stop()
		w.change(func() { w.noServers = true })
		w.start("first boot")
		w.mustStart(1, writer) // its task restarts without the servers
		w.mustWait(2, "waiting for the servers")
		w.change(func() { w.noServers = false })
		w.expect(time.Minute, "")
		w.stop()
		w.change(func() { w.mounted, w.deadNAS = false, true })
		w.start("second boot")
		w.expect(time.Second, `lower to ""`)
	})
}

func (w *world) restartWithDamagedFile() {
	w.stop()
	if err := os.WriteFile(statePath(w.dir+"/shares", volumeID), nil, 0o600); err != nil {
		w.t.Fatal(err)
	}
	w.start("first boot")
}

func TestDamagedStateFileDoesNotReleaseTheClaim(t *testing.T) {
	for _, restartsWithoutServers := range []int{0, 1, 2} {
		runWorld(t, WatchdogConfig{}, func(w *world) {
			w.mustStart(1, writer)
			w.change(func() { w.noServers = restartsWithoutServers > 0 })
			w.restartWithDamagedFile()
			w.expect(time.Minute, "mount, claim single-node 0s")
			if restartsWithoutServers > 1 { // this agent reads a valid file without a record
				w.stop()
				w.start("first boot")
			}
			w.change(func() { w.noServers = false })
			w.expect(time.Minute, "")
			w.finish(1)
			w.expect(time.Second, `flush, lower to "", unmount force=false`)
		})
	}
}

func TestRecordThatArrivesDuringAStepDoesNotReleaseTheClaim(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.change(func() { w.noServers = true })
		w.restartWithDamagedFile()
		w.stop()
		c := w.manager.controllers[volumeID]
		c.setRecordLocked(&w.record)
		if next := decide(c.situationLocked()); next == stepLower {
			w.t.Errorf("the next step is %q, although a writer is running", next)
		}
	})
}

func TestCheckThatStartsLateDoesNotMountAgain(t *testing.T) {
	for want, change := range map[string]func(*world){
		`flush, lower to "", unmount force=false`: func(w *world) { w.finish(1) },
		"kill 1, unmount force=true":              func(w *world) { w.giveClaimAway() },
	} {
		runWorld(t, WatchdogConfig{}, func(w *world) {
			w.mustStart(1, writer)
			w.stop() // the test runs the controller from here on
			w.expect(checkInterval, "mount, claim single-node 0s")
			c, ctx := w.manager.controllers[volumeID], w.t.Context()
			var check func()
			c.startCheck(ctx, func(f func()) { check = f })
			change(w)
			_, err := c.ask(ctx, api.SelfShareRequest{})
			noError(w.t, err)
			c.settle(ctx)
			check()
			c.settle(ctx)
			w.expect(0, want)
		})
	}
}

func TestOutdatedListDoesNotRestartAController(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.expect(time.Minute, "mount, claim single-node 0s")
		w.change(func() { w.slowList = 10 * time.Second })
		w.pass(time.Second) // a response that lists the claim is in flight
		w.finish(1)
		w.expect(time.Minute, `flush, lower to "", unmount force=false`)
	})
}

func TestDamagedStateFileOfAnUnusedVolumeIsRemoved(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.change(func() { w.record.Share, w.record.Sharing.Claims = nil, nil }) // it has become local
		w.restartWithDamagedFile()
		w.pass(time.Minute)
		if _, err := os.Stat(statePath(w.dir+"/shares", volumeID)); !errors.Is(err, os.ErrNotExist) {
			w.t.Errorf("the state file remains: %v", err)
		}
	})
}

func TestNodeThatHasLostItsClaimDropsItsWrites(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.mustStart(1, writer)
		w.expect(0, "mount, claim single-node 0s")
		w.change(func() { w.record.Sharing.Claims = nil }) // as after a recovery from an old snapshot
		w.expect(time.Second, "claim single-node 0s")
		w.giveClaimAway()
		w.expect(time.Second, "kill 1, unmount force=true")
	})
}

func TestExpiringClaimIsFencedFirst(t *testing.T) {
	runWorld(t, WatchdogConfig{Device: "/dev/fake"}, func(w *world) {
		w.mustStart(1, writer)
		w.expect(time.Second, "mount, fence true, arm 1 flush=true, claim single-node 1m0s")
		_, release, err := w.manager.Use(w.t.Context(), volumeID, work.ShareUse{Claim: cluster.ClaimMultiNode})
		if err != nil {
			t.Fatal(err)
		}
		w.expect(time.Second, "arm 1 flush=false") // only a reset stops the agent's own writes
		release()
		w.expect(time.Second, "arm 1 flush=true")
		w.change(func() { w.noServers = true })
		w.mustWait(1, "waiting for the servers")
		w.change(func() { w.noServers, w.deadNAS = false, true })
		w.finish(1)
		if w.pass(time.Minute); !w.manager.IsArmed() {
			t.Error("the watchdog is disarmed before the flush")
		}
		w.change(func() { w.deadNAS = false })
		if w.pass(time.Minute); !strings.Contains(strings.Join(w.events, ", "), `flush, disarm, lower to ""`) {
			t.Errorf("events = %q", w.events)
		}
	})
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.change(func() { w.record.Failover = cluster.FailoverLease })
		w.mustStart(1, writer)
		w.mustStart(2, reader)
		w.expect(0, "mount, fence true, claim single-node 0s")
		if !w.manager.IsLeased(cluster.ID{1}) || w.manager.IsLeased(cluster.ID{2}) {
			t.Error("want only the writer leased")
		}
	})
}

func TestBackupFailsIfItsClaimLapsed(t *testing.T) {
	runWorld(t, WatchdogConfig{}, func(w *world) {
		w.manager.Lookup(w.t.Context(), "default", "data")
		for _, lapses := range []bool{false, true} {
			_, release, err := w.manager.Use(w.t.Context(), volumeID, work.ShareUse{Claim: cluster.ClaimBackup})
			if err != nil {
				t.Fatal(err)
			}
			if lapses {
				w.change(func() { w.record.Sharing.Claims = nil })
			}
			w.pass(time.Second)
			if err := release(); (err != nil) != lapses {
				t.Errorf("release with a lapse %v: %v", lapses, err)
			}
		}
	})
}

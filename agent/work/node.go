// This file implements the client's main loop, which registers the node and syncs its allocations
// with the servers.

package work

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/agent/work/internal/anonvolumes"
	"github.com/cluster/cluster/agent/work/internal/depwatch"
	"github.com/cluster/cluster/agent/work/internal/diskhealth"
	"github.com/cluster/cluster/agent/work/internal/fingerprint"
	"github.com/cluster/cluster/agent/work/internal/logstore"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/agent/work/internal/probe"
	"github.com/cluster/cluster/agent/work/internal/subpath"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Node is a client node, which runs allocations. Create it with Open and start it with Run. ID,
// Self and Handler are safe for concurrent use at any time.
type Node struct {
	config     Config
	log        *slog.Logger
	bootID     string
	journal    *journal
	disks      *diskhealth.Monitor
	usageReads diskio.Queue // see allocDirUsage
	reporter   *statusReporter
	probe      func(ctx context.Context, c cluster.Check, address string) (status string, code int, output string)
	probeTask  func(ctx context.Context, c cluster.Check, address string) (status string, code int, output string)
	deps       *depwatch.Watcher
	fetcher    *artifact.Fetcher
	volumes    *nodevolumes.Manager
	anonymous  *anonvolumes.Store
	logArchive *logstore.Archive
	lastUsage  lastUsage // for the stats routes
	history    usageHistory
	counters   failureCounters
	offline    offlineTasks
	forwarders logForwarders

	self             atomic.Pointer[cluster.Node] // the node's registration; replaced, never modified
	selfChanged      chan struct{}                // holds one token while self needs to be registered again
	endpointsChanged chan struct{}                // holds one token while Endpoints may have changed
	taskStarted      chan struct{}                // holds one token after a task has started
	gcTrigger        chan struct{}                // holds one token while garbage collection is due

	metaMu sync.Mutex // guards meta and its file
	meta   cluster.NodeMeta

	allowancesMu sync.Mutex // guards allowances and their file
	allowances   allowances

	fenceMu sync.Mutex // guards fence
	fence   fenceState

	gcMu sync.Mutex // held while finished allocations are removed

	failureRegistered atomic.Bool // the servers have a registration with a disk failure
	stopTasks         atomic.Bool // set by StopTasksOnExit

	mu           sync.Mutex // guards the fields below
	journalError string     // why the journal cannot be written, or ""
	runners      map[cluster.ID]*allocRunner
	collected    map[cluster.ID]bool // garbage collected allocations that the servers still list
	lost         map[cluster.ID]bool // allocations whose journal a power loss has damaged; true once the servers do not list them
	runCtx       context.Context     // context of the runners; nil before Run
	group        sync.WaitGroup      // waits for the runners
	streams      sync.RWMutex        // read-locked by each serveStreams
}

// Open restores the node's state from its directory and fingerprints the host, which takes a few
// milliseconds. Nothing starts before Run, but the Handler can already serve. The node must be the
// only user of the directory.
func Open(config Config) (*Node, error) {
	config, err := config.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := CheckVolumes(config.Volumes); err != nil {
		return nil, err
	}
	if err := makeDir(config.Dir, 0o700); err != nil {
		return nil, err
	}
	if err := makeDir(config.AllocDir, 0o711); err != nil {
		return nil, err
	}
	if config.AllocDir, err = filepath.Abs(config.AllocDir); err != nil {
		return nil, fmt.Errorf("open node: %w", err)
	}
	if err := subpath.UnpinAll(filepath.Join(config.Dir, subpathDir)); err != nil {
		config.Logger.Warn("cannot remove temporary volume mounts", "err", err)
	}
	var volumes *volume.Manager
	if config.VolumeDir != "" {
		var problems []error
		if volumes, problems, err = volume.Open(config.VolumeDir); err != nil {
			return nil, err
		}
		for _, problem := range problems {
			config.Logger.Error("volume is unusable", "err", problem)
		}
	}
	id, err := loadNodeID(config)
	if err != nil {
		return nil, err
	}
	meta, err := readMeta(config)
	if err != nil {
		config.Logger.Error("cannot read dynamic node metadata; set it again with `cluster node meta apply`", "err", err)
	}
	config.Meta = meta.Meta
	n := &Node{
		meta: meta, config: config, log: config.Logger.With("node", id.String()), bootID: config.BootID, probe: probe.Run, probeTask: probe.RunForTask,
		fence:       fenceState{leased: make(chan struct{}), renewed: make(chan struct{}), assigned: make(chan struct{}), registered: map[cluster.ID]bool{}},
		selfChanged: make(chan struct{}, 1), endpointsChanged: make(chan struct{}, 1), gcTrigger: make(chan struct{}, 1), runners: map[cluster.ID]*allocRunner{}, collected: map[cluster.ID]bool{},
		taskStarted: make(chan struct{}, 1),
	}
	n.disks = diskhealth.New()
	n.logArchive = n.newLogArchive()
	n.volumes = nodevolumes.New(nodevolumes.Config{
		Host: volumeHost{n}, Store: volumes, Migrator: config.Movers, Replicas: config.Replicas, Shares: config.Shares,
		Drivers: config.Drivers, StateDir: config.Dir, Logger: n.log, ClusterID: config.ClusterID,
	})
	if n.bootID == "" {
		n.bootID = fingerprint.BootID()
	}
	n.self.Store(fingerprint.Host(config.fingerprintConfig(), id))
	n.loadAllowances()
	if err := n.openAnonymousVolumes(); err != nil {
		return nil, err
	}
	if config.Replicas != nil {
		config.Replicas.Open(n.volumes, volumes)
	}
	if config.Shares != nil {
		config.Shares.Open(shareHost{n.volumes, n}, volumes, n.bootID)
	}
	n.volumes.Publish()
	fingerprint.WarnMissingHostNetworks(n.log, config.HostNetworks)
	n.reporter = newStatusReporter(func(ctx context.Context, updates []cluster.AllocUpdate) error {
		err := config.Control.Report(ctx, id, updates)
		if err != nil {
			n.counters.report.Add(1)
		}
		return err
	}, n.onReported, n.log)
	n.fetcher = artifact.New(config.Artifacts)
	n.deps = depwatch.New(func(ctx context.Context, epoch, index uint64, tasks []cluster.TaskLookups) (depwatch.Results, error) {
		results, err := config.Control.Lookups(ctx, id, epoch, index, tasks)
		return depwatch.Results(results), err
	}, n.log)
	if n.journal, err = openJournal(filepath.Join(config.Dir, "allocs")); err != nil {
		return nil, err
	}
	if err := n.restore(); err != nil {
		return n, err
	}
	n.loadUsageHistory()
	return n, nil
}

func makeDir(dir string, mode os.FileMode) error {
	if err := os.MkdirAll(dir, mode); err != nil {
		return fmt.Errorf("open node: %w", err)
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm() != mode { // only if needed, so that the agent can start on a read-only disk
		err = os.Chmod(dir, mode)
	}
	if err != nil {
		return fmt.Errorf("open node: %w", err)
	}
	return nil
}

// loadNodeID returns the configured ID or the stored one, which it generates if necessary.
func loadNodeID(c Config) (cluster.ID, error) {
	if !c.NodeID.IsZero() {
		return c.NodeID, nil
	}
	text, err := os.ReadFile(nodeIDFile(c.Dir))
	if err == nil {
		id, err := cluster.ParseID(strings.TrimSpace(string(text)))
		if err == nil && !id.IsZero() {
			return id, nil
		}
		return cluster.ID{}, fmt.Errorf("read node ID: %s does not contain a valid ID: restore the file, or remove it to start as a new node", nodeIDFile(c.Dir))
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return cluster.ID{}, fmt.Errorf("read node ID: %w", err)
	}
	var seed [16]byte
	rand.Read(seed[:])
	id := cluster.IDFrom(seed, 0)
	if err := atomicfile.Write(nodeIDFile(c.Dir), []byte(id.String()+"\n"), atomicfile.SyncAll); err != nil {
		return cluster.ID{}, fmt.Errorf("write node ID: %w", err)
	}
	return id, nil
}

// restore creates a runner for each record in the journal.
func (n *Node) restore() error {
	rebooted := n.journal.isFromEarlierBoot(n.bootID)
	records, problems, err := n.journal.load(rebooted)
	if err != nil {
		return err
	}
	for _, problem := range problems {
		if rebooted {
			n.log.Info("a power loss has left an allocation's journal incomplete; the allocation starts again if it is still assigned", "why", problem)
		} else {
			n.log.Error("allocation journal is unusable; stop any remaining tasks of the allocation manually", "err", problem)
		}
	}
	if err := n.journal.recordBoot(n.bootID); err != nil {
		n.log.Warn("cannot record the boot ID beside the journal", "err", err)
	}
	n.lost = map[cluster.ID]bool{}
	for _, id := range n.journal.lost() {
		n.lost[id] = false
	}
	for _, r := range records {
		n.addRunner(r.withBootID(n.bootID, now()).withResumedHealthWatch(now()), true)
	}
	return nil
}

// addRunner creates a runner and, if Run has been called, starts it.
func (n *Node) addRunner(r allocRecord, restored bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	run := newAllocRunner(n, r, restored)
	n.runners[run.id] = run
	if n.runCtx != nil {
		n.group.Go(func() { n.runAlloc(run) })
	}
}

// runAlloc runs a runner to completion, then wakes the allocations that waited for it.
func (n *Node) runAlloc(run *allocRunner) {
	n.mu.Lock()
	ctx := n.runCtx
	n.mu.Unlock()
	ended := run.record().isDone()
	run.run(ctx)
	if run.record().isDone() {
		n.removeSecrets(run)
		n.unmountScratch(run)
	}
	if ctx.Err() != nil || ended {
		return
	}
	run.log.Info("allocation finished", "status", run.record().Status.String())
	for _, other := range n.allRunners() {
		if a := other.record().Alloc; mustWaitFor(a, run.record().Alloc) || n.volumes.ConflictingVolume(a, run.record().Alloc) != "" {
			other.post(ctx, func() {})
		}
	}
	n.passAnonymousVolumesOn(ctx, run)
	n.triggerGC()
}

// allRunners returns the runners in no particular order.
func (n *Node) allRunners() []*allocRunner {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make([]*allocRunner, 0, len(n.runners))
	for _, r := range n.runners {
		all = append(all, r)
	}
	return all
}

// runner returns the allocation's runner, or nil.
func (n *Node) runner(id cluster.ID) *allocRunner {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.runners[id]
}

// hasAlloc reports whether the node has a record of the allocation, in any state.
func (n *Node) hasAlloc(id cluster.ID) bool { return n.runner(id) != nil }

// Endpoints returns the service endpoints on this node, with their current health.
// [Node.EndpointsChanged] signals changes.
func (n *Node) Endpoints() []cluster.Endpoint {
	self := n.self.Load()
	var all []cluster.Endpoint
	for _, r := range n.allRunners() {
		if rec := r.record(); !rec.isDone() {
			all = append(all, rec.Alloc.WeightedEndpoints(self, rec.Passing, rec.warningServices())...)
		}
	}
	return all
}

// EndpointsChanged returns a channel that holds a token while Endpoints may have changed. It supports a
// single receiver.
func (n *Node) EndpointsChanged() <-chan struct{} { return n.endpointsChanged }

// Self returns the node as it is registered with the servers. The caller must not modify it.
func (n *Node) Self() *cluster.Node { return n.self.Load() }

// notifyEndpoints signals that Endpoints may have changed.
func (n *Node) notifyEndpoints() {
	wakeup.Send(n.endpointsChanged)
}

// ID returns the node's ID.
func (n *Node) ID() cluster.ID { return n.self.Load().ID }

// Counters holds a node's metrics. Failures are counted since Open.
type Counters struct {
	Allocations int // currently on this node's disk
	Living      int // those that have not finished

	LeaseFailures   uint64 // failed registrations and heartbeats
	FollowFailures  uint64 // failed queries for assignments
	ReportFailures  uint64 // failed status reports
	JournalFailures uint64 // failed journal writes
	DriverFailures  uint64 // failed start, signal, wait and destroy calls
}

// failureCounters backs the failure counts in Counters.
type failureCounters struct{ lease, watch, report, journal, driver atomic.Uint64 }

// Counters returns the node's current metrics.
func (n *Node) Counters() Counters {
	c := Counters{LeaseFailures: n.counters.lease.Load(), FollowFailures: n.counters.watch.Load(),
		ReportFailures: n.counters.report.Load(), JournalFailures: n.counters.journal.Load(), DriverFailures: n.counters.driver.Load()}
	for _, r := range n.allRunners() {
		c.Allocations++
		if !r.record().isDone() {
			c.Living++
		}
	}
	return c
}

// StopTasksOnExit makes Run stop all tasks before it returns, like Config.StopTasks.
func (n *Node) StopTasksOnExit() { n.stopTasks.Store(true) }

// Run resumes the journaled allocations, registers the node and applies the servers' assignments
// until ctx is done. Then, with StopTasks, it stops all tasks and waits for them; otherwise it
// leaves them running. It may be called only once.
func (n *Node) Run(ctx context.Context) error {
	// Runners outlive ctx so that they can stop their tasks.
	live, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	n.restoreForwarders(live)
	n.mu.Lock()
	n.runCtx = live
	for _, r := range n.runners {
		n.group.Go(func() { n.runAlloc(r) })
	}
	n.mu.Unlock()
	reporting, stopReporting := context.WithCancel(context.WithoutCancel(ctx))
	defer stopReporting()
	var reporter sync.WaitGroup
	reporter.Go(func() { n.reporter.run(reporting) })

	n.checkJournal()
	n.volumes.ThawAll()
	loops, loopCtx := errgroup.WithContext(ctx)
	registered := make(chan struct{})
	fingerprinted := make(chan struct{})
	loops.Go(func() error { n.fingerprintLoop(loopCtx, fingerprinted); return nil })
	loops.Go(func() error { n.heartbeatLoop(loopCtx, fingerprinted, registered); return nil })
	loops.Go(func() error { n.watchAllocs(loopCtx, registered); return nil })
	loops.Go(func() error { n.deps.Run(loopCtx); return nil })
	loops.Go(func() error { n.gcLoop(loopCtx); return nil })
	loops.Go(func() error { n.anonymousVolumeLoop(loopCtx); return nil })
	loops.Go(func() error { n.journalCheckLoop(loopCtx); return nil })
	loops.Go(func() error { n.evictionLoop(loopCtx, n.config.Dir); return nil })
	if !allocfs.SameFilesystem(n.config.Dir, n.config.AllocDir) {
		loops.Go(func() error { n.evictionLoop(loopCtx, n.config.AllocDir); return nil })
	}
	loops.Go(func() error { n.volumes.RebuildDamaged(loopCtx); return nil })
	loops.Go(func() error { n.sampleLoop(loopCtx); return nil })
	loops.Go(func() error { n.volumes.RunMigrations(loopCtx); return nil })
	if n.config.DataDirs != nil {
		loops.Go(func() error { n.diskHealthLoop(loopCtx); return nil })
		loops.Go(func() error { n.volumes.TrackOldCopies(loopCtx); return nil })
	}
	for d := range n.drivers() {
		if c, ok := d.(driver.Cleaner); ok {
			loops.Go(func() error { c.Run(loopCtx, n.hasAlloc); return nil })
		}
	}
	err := loops.Wait() // no runner is added after this

	if n.config.StopTasks || n.stopTasks.Load() {
		for _, r := range n.allRunners() {
			r.post(live, func() { r.shuttingDown = true })
		}
		n.group.Wait()
	}
	cancel()
	n.group.Wait()
	n.forwarders.group.Wait()
	n.streams.Lock()
	defer n.streams.Unlock()
	stopReporting()
	reporter.Wait()
	// Try one final report. Anything that is lost is resynchronized at the next start.
	last, done := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer done()
	if err := n.reporter.flush(last); err != nil {
		n.log.Debug("cannot send the final status report to the servers", "err", err)
	}
	return err
}

// drivers yields each driver once with all its names, the primary name first.
func (n *Node) drivers() iter.Seq2[driver.Driver, []string] {
	return func(yield func(driver.Driver, []string) bool) {
		names := slices.Sorted(maps.Keys(n.config.Drivers))
		for _, name := range names {
			if _, isAlias := n.config.OtherNames[name]; isAlias {
				continue
			}
			all := []string{name}
			for _, other := range names {
				if n.config.OtherNames[other] == name {
					all = append(all, other)
				}
			}
			if !yield(n.config.Drivers[name], all) {
				return
			}
		}
	}
}

// fingerprintLoop fingerprints the drivers now and every 30 seconds, and watches the host's
// addresses and devices. It closes first when all drivers have responded once or after a short
// grace period; slower drivers are registered later.
func (n *Node) fingerprintLoop(ctx context.Context, first chan<- struct{}) {
	const grace, interval, timeout = 50 * time.Millisecond, 30 * time.Second, 20 * time.Second
	var drivers, firstRound sync.WaitGroup
	for d, names := range n.drivers() {
		firstRound.Add(1)
		drivers.Go(func() {
			for repeat := false; ; repeat = true {
				callCtx, cancel := context.WithTimeout(ctx, timeout)
				state := withCapabilities(d.Fingerprint(callCtx), d)
				cancel()
				if ctx.Err() == nil {
					for i, name := range names {
						if i > 0 {
							state = aliasState(state, names[0])
						}
						n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
							return fingerprint.WithDriver(self, name, state, time.Now())
						})
					}
				}
				if !repeat {
					firstRound.Done()
				}
				if !timeutil.Sleep(ctx, interval) {
					return
				}
			}
		})
	}
	n.fingerprintStorage(ctx)
	n.fingerprintReboot()
	all := make(chan struct{})
	drivers.Go(func() { firstRound.Wait(); close(all) })
	timer := time.NewTimer(grace)
	defer timer.Stop()
	select {
	case <-all:
	case <-timer.C:
	case <-ctx.Done():
	}
	close(first)
	for timeutil.Sleep(ctx, interval) {
		n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
			return fingerprint.WithAddress(self, n.config.fingerprintConfig())
		})
		if n.config.FirewallWarning != nil {
			n.setAttribute(cluster.AttributeFirewallWarning, n.config.FirewallWarning())
		}
		n.fingerprintReboot()
		n.fingerprintStorage(ctx)
		found := fingerprint.FindDevices("/")
		n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) { return fingerprint.WithDevices(self, found) })
	}
	drivers.Wait()
}

func (n *Node) setAttribute(key, value string) {
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) { return fingerprint.WithAttribute(self, key, value) })
}

func (n *Node) fingerprintReboot() {
	required := ""
	if hosthealth.RebootRequired(os.DirFS("/")) {
		required = "true"
	}
	n.setAttribute(cluster.AttributeRebootRequired, required)
}

// updateSelf edits the node's registration, and wakes heartbeatLoop if it changed.
func (n *Node) updateSelf(edit func(*cluster.Node) (*cluster.Node, bool)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	next, changed := edit(n.self.Load())
	if !changed {
		return
	}
	n.self.Store(next)
	n.wakeHeartbeatLoop()
}

func (n *Node) wakeHeartbeatLoop() {
	wakeup.Send(n.selfChanged)
}

// heartbeatLoop registers the node and sends heartbeats. It closes registered after the first
// success.
func (n *Node) heartbeatLoop(ctx context.Context, fingerprinted <-chan struct{}, registered chan<- struct{}) {
	<-fingerprinted
	var known *cluster.Node // the last successful registration; nil: register again
	failures := 0
	for ctx.Err() == nil {
		self := n.self.Load()
		status, err := n.heartbeatAndRegister(ctx, self, known)
		if err == nil {
			known = self
			n.noteRegistered(self)
		}
		switch {
		case err == nil && status.Status == cluster.NodeStatusDown:
			n.log.Warn("the servers marked this node as down; registering again")
			known, failures = nil, failures+1
		case err == nil:
			failures = 0
		case ctx.Err() != nil:
			return
		default:
			n.counters.lease.Add(1)
			if cluster.CodeOf(err) == cluster.CodeNotFound {
				known = nil
			}
			const warnAfter = 5 // consecutive failures; fewer are normal at startup and in elections
			if failures++; failures == warnAfter {
				n.log.Warn("cannot reach the servers; retrying while tasks keep running", "err", err)
			}
		}
		if known != nil && registered != nil {
			close(registered)
			registered = nil
		}
		pause, _ := n.heartbeatTimes()
		if failures > 0 {
			pause = min(timeutil.RetryDelay(failures), 2*n.config.Heartbeat)
		}
		if !n.sleepUnlessChanged(ctx, pause) {
			return
		}
	}
}

// heartbeatAndRegister sends a heartbeat if the node is registered, and then registers it if it has
// changed. The heartbeat comes first because servers with a full disk cannot store a registration.
func (n *Node) heartbeatAndRegister(ctx context.Context, self, known *cluster.Node) (NodeStatus, error) {
	if known != nil {
		status, err := n.heartbeat(ctx)
		if err != nil || self == known {
			return status, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return NodeStatus{}, n.config.Control.Register(ctx, self)
}

// heartbeatTimeout is how long a heartbeat may take in a small cluster.
const heartbeatTimeout = 1500 * time.Millisecond

// heartbeat renews the lease, with a short timeout because a late renewal is useless.
func (n *Node) heartbeat(ctx context.Context) (NodeStatus, error) {
	_, timeout := n.heartbeatTimes()
	callCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	sent := Boottime() // the lease counts from when the heartbeat was sent
	status, err := n.config.Control.Heartbeat(callCtx, n.ID())
	if err == nil && status.Leader {
		n.renewFence(callCtx, sent)
	}
	return status, err
}

func (n *Node) sleepUnlessChanged(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
	case <-n.selfChanged:
	}
	return true
}

// watchAllocs applies the servers' assignments whenever they change.
func (n *Node) watchAllocs(ctx context.Context, registered <-chan struct{}) {
	select {
	case <-registered:
	case <-ctx.Done():
		return
	}
	var epoch, index uint64
	failures := 0
	assigned := n.fence.assigned
	for ctx.Err() == nil {
		a, err := n.config.Control.Allocations(ctx, n.ID(), epoch, index)
		if err == nil && a.Index == 0 { // not a valid state: applying it would stop everything
			err = errors.New("watch allocations: the response has no index")
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			failures++
			n.counters.watch.Add(1)
			n.log.Debug("cannot fetch allocations from the servers", "err", err)
			timeutil.Sleep(ctx, timeutil.RetryDelay(failures))
			continue
		case index > 0 && (a.Index < index || a.Epoch != epoch): // the cluster was restored: fetch everything
			index = 0
			n.resync(ctx)
			continue
		}
		failures = 0
		n.applyAssignments(ctx, a)
		if assigned != nil {
			close(assigned)
			assigned = nil
		}
		if a.Index == index && len(a.Changed) == 0 {
			timeutil.Sleep(ctx, 50*time.Millisecond) // never spin, even if the servers do not block
		}
		epoch, index = a.Epoch, a.Index
	}
}

// resync makes the node register again, and each allocation compare its status with the servers'
// next response.
func (n *Node) resync(ctx context.Context) {
	n.mu.Lock()
	clear(n.collected)
	n.mu.Unlock()
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) { // a restored state has an old registration
		clone := *self
		return &clone, true
	})
	for _, r := range n.allRunners() {
		r.acked.Store(false)
		r.post(ctx, func() { r.needsResync = true })
	}
}

// applyAssignments applies a response of the servers.
func (n *Node) applyAssignments(ctx context.Context, a Assignments) {
	listed := make(map[cluster.ID]bool, len(a.IDs))
	for _, id := range a.IDs {
		listed[id] = true
	}
	// Mark stopping allocations before their replacements are considered; see mustWaitFor.
	for _, r := range n.allRunners() {
		r.forgotten.Store(!listed[r.id])
		if !listed[r.id] {
			_ = r.call(ctx, func() error { r.setRecord(r.rec.withOrphaned(), persistWrite); return nil }) // fails for a finished allocation, which is fine
		}
	}
	for _, alloc := range sortForApply(a.Changed, n.hasAlloc) {
		n.applyAlloc(ctx, alloc, slices.Contains(a.Standby, alloc.ID))
	}
	n.mu.Lock()
	for id := range n.collected {
		if !listed[id] {
			delete(n.collected, id)
		}
	}
	for id := range n.lost {
		n.lost[id] = !listed[id]
	}
	n.mu.Unlock()
	n.triggerGC()
}

// applyAlloc applies one new or changed allocation.
func (n *Node) applyAlloc(ctx context.Context, a *cluster.Allocation, standby bool) {
	n.mu.Lock()
	r, gone := n.runners[a.ID], n.collected[a.ID]
	n.mu.Unlock()
	if a.Group() == nil {
		n.log.Error("ignoring an allocation that the servers sent without its task group", "alloc", a.ID.String())
		return
	}
	switch {
	case r != nil && r.call(ctx, func() error { r.updateAlloc(a, standby); return nil }) == nil:
	case r != nil:
		if ctx.Err() == nil { // the allocation has finished, so its record is final
			n.reportIfChanged(r.record(), a)
		}
	case gone || a.ClientStatus.Terminal():
	case a.ServerTerminal(): // it never started here
		n.reporter.enqueue(cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientComplete, TaskStates: a.TaskStates,
			Health: a.Health, HealthTime: a.HealthTime}, true)
	default:
		n.addRunner(newAllocRecord(a, standby, n.bootID, now()), false)
	}
}

// reportIfChanged reports the record if the servers' copy is outdated. Otherwise it marks a
// terminal status as acknowledged.
func (n *Node) reportIfChanged(r *allocRecord, a *cluster.Allocation) {
	known := cluster.AllocUpdate{ID: a.ID, ClientStatus: a.ClientStatus, ClientDescription: a.Details().ClientDescription,
		TaskStates: a.TaskStates, Health: a.Health, HealthTime: a.HealthTime, Passing: a.Passing}
	if a.Health != cluster.HealthUnknown {
		known.DeploymentID = a.DeploymentID
	}
	if own := r.allocUpdate(); !sameUpdate(own, known) && !(a.ClientStatus.Terminal() && !r.Status.Terminal()) {
		n.reporter.enqueue(own, true)
		return
	}
	if a.ClientStatus.Terminal() {
		n.onReported(known)
	}
}

// sameUpdate compares two updates, treating nil and empty slices as equal.
func sameUpdate(a, b cluster.AllocUpdate) bool {
	plain := func(u cluster.AllocUpdate) cluster.AllocUpdate {
		states := make([]cluster.TaskState, len(u.TaskStates))
		for i, t := range u.TaskStates {
			t.Events = append([]cluster.TaskEvent{}, t.Events...)
			states[i] = t
		}
		u.TaskStates = states
		return u
	}
	return reflect.DeepEqual(plain(a), plain(b))
}

// onReported is called for each update that the servers have stored.
func (n *Node) onReported(u cluster.AllocUpdate) {
	if r := n.runner(u.ID); r != nil && u.ClientStatus.Terminal() {
		r.acked.Store(true)
	}
}

// runContext returns the context that ends with Run.
func (n *Node) runContext() context.Context {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.runCtx
}

func nodeIDFile(dir string) string { return filepath.Join(dir, "node-id") }

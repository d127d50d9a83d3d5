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
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Node is a machine that runs allocations. Open makes it, Run is its life; ID, Self and Handler may be used
// at any time, by anybody.
type Node struct {
	config     Config
	log        *slog.Logger
	bootID     string
	journal    *journal
	reporter   *statusReporter
	probe      func(ctx context.Context, c cluster.Check, address string) (status string, code int, output string)
	deps       *dependencyWatcher
	fetcher    *artifact.Fetcher
	volumes    *volume.Keeper // nil: the cluster makes none here
	migrations volumeMigrations
	lastUsage  lastUsage // for the statistics routes
	history    usageHistory
	counters   failureCounters
	offline    offlineTasks

	self             atomic.Pointer[cluster.Node] // what the node says of itself; replaced, never modified
	selfChanged      chan struct{}                // holds one token while self has news for the servers
	endpointsChanged chan struct{}                // holds one token while Endpoints may have changed
	gcTrigger        chan struct{}                // holds one token while there may be something to collect

	metaMu sync.Mutex // guards meta, and its file
	meta   cluster.NodeMeta

	fenceMu sync.Mutex // guards guards
	fence   fenceState

	gcMu sync.Mutex // held while allocations that ended are removed

	freezeMu sync.Mutex // held while tasks stand still for a backup

	stopTasks atomic.Bool // tasks end with Run

	mu        sync.Mutex // guards what follows
	runners   map[cluster.ID]*allocRunner
	collected map[cluster.ID]bool // collected here; forgotten when the servers do not list them any more
	runCtx    context.Context     // of the runners; nil while Run does not run
	group     sync.WaitGroup      // of the runners
}

// Open reads what the directory holds and looks at the machine, which takes some milliseconds. Nothing runs before
// Run; the Handler serves already. The directory is this node's alone.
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
	var volumes *volume.Keeper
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
		meta: meta, volumes: volumes, migrations: newVolumeMigrations(), config: config, log: config.Logger.With("node", id.String()), bootID: config.BootID, probe: probe,
		fence:       fenceState{leased: make(chan struct{}), assigned: make(chan struct{}), registered: map[cluster.ID]bool{}},
		selfChanged: make(chan struct{}, 1), endpointsChanged: make(chan struct{}, 1), gcTrigger: make(chan struct{}, 1), runners: map[cluster.ID]*allocRunner{}, collected: map[cluster.ID]bool{},
	}
	if n.bootID == "" {
		n.bootID = bootID()
	}
	n.self.Store(fingerprintHost(config, id))
	n.publishVolumes()
	n.warnMissingHostNetworks()
	n.reporter = newStatusReporter(func(ctx context.Context, updates []cluster.AllocUpdate) error {
		err := config.Control.Report(ctx, id, updates)
		if err != nil {
			n.counters.report.Add(1)
		}
		return err
	}, n.onReported, n.log)
	n.fetcher = artifact.New(config.Artifacts)
	n.deps = newDependencyWatcher(func(ctx context.Context, epoch, index uint64, tasks []cluster.TaskLookups) (Findings, error) {
		return config.Control.Lookups(ctx, id, epoch, index, tasks)
	}, n.log)
	if n.journal, err = openJournal(filepath.Join(config.Dir, "allocs")); err != nil {
		return nil, err
	}
	return n, n.restore()
}

func makeDir(dir string, mode os.FileMode) error {
	if err := os.MkdirAll(dir, mode); err != nil {
		return fmt.Errorf("open node: %w", err)
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm() != mode { // a disk that has turned read-only keeps no agent from its tasks
		err = os.Chmod(dir, mode)
	}
	if err != nil {
		return fmt.Errorf("open node: %w", err)
	}
	return nil
}

// loadNodeID is the configured ID or the one kept on disk.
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
	if err := replaceFile(nodeIDFile(c.Dir), []byte(id.String()+"\n"), true); err != nil {
		return cluster.ID{}, fmt.Errorf("write node ID: %w", err)
	}
	return id, nil
}

// restore makes runners of what the journal holds.
func (n *Node) restore() error {
	records, problems, err := n.journal.load()
	if err != nil {
		return err
	}
	for _, problem := range problems {
		n.log.Error("allocation journal is unusable; stop any remaining tasks of the allocation manually", "err", problem)
	}
	for _, r := range records {
		n.addRunner(r.withBootID(n.bootID, now()), true)
	}
	return nil
}

// addRunner makes a runner and, while Run runs, starts it. The record of one that is over needs none to run.
func (n *Node) addRunner(r allocRecord, restored bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	run := newAllocRunner(n, r, restored)
	n.runners[run.id] = run
	if n.runCtx != nil {
		n.group.Go(func() { n.runAlloc(run) })
	}
}

// runAlloc runs a runner to its end and lets those go on that waited for it.
func (n *Node) runAlloc(run *allocRunner) {
	n.mu.Lock()
	ctx := n.runCtx
	n.mu.Unlock()
	ended := run.record().isDone()
	run.run(ctx)
	if run.record().isDone() {
		n.removeSecrets(run)
	}
	if ctx.Err() != nil || ended {
		return
	}
	run.log.Info("allocation finished", "status", run.record().Status.String())
	for _, other := range n.allRunners() {
		if a := other.record().Alloc; mustWaitFor(a, run.record().Alloc) || n.conflictingVolume(a, run.record().Alloc) != "" {
			other.post(ctx, func() {})
		}
	}
	n.triggerGC()
}

// allRunners are the runners there are, in no order.
func (n *Node) allRunners() []*allocRunner {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make([]*allocRunner, 0, len(n.runners))
	for _, r := range n.runners {
		all = append(all, r)
	}
	return all
}

// runner is that of the allocation, nil if it is not here.
func (n *Node) runner(id cluster.ID) *allocRunner {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.runners[id]
}

// hasAlloc reports whether there is a record of the allocation on this node, whatever became of it.
func (n *Node) hasAlloc(id cluster.ID) bool { return n.runner(id) != nil }

// Endpoints are those of all services here, with what their checks say now. Offers tells when to ask again.
func (n *Node) Endpoints() []cluster.Endpoint {
	self := n.self.Load()
	var all []cluster.Endpoint
	for _, r := range n.allRunners() {
		if rec := r.record(); !rec.isDone() {
			all = append(all, cluster.Endpoints(rec.Alloc, self, rec.Passing)...)
		}
	}
	return all
}

// Offers holds a token while Endpoints may have changed since it was last taken. It is for one receiver.
func (n *Node) Offers() <-chan struct{} { return n.endpointsChanged }

// Self is what the node says of itself to the servers. It must not be modified.
func (n *Node) Self() *cluster.Node { return n.self.Load() }

// notifyEndpoints says that Endpoints may have changed.
func (n *Node) notifyEndpoints() {
	select {
	case n.endpointsChanged <- struct{}{}:
	default:
	}
}

// ID is the node's.
func (n *Node) ID() cluster.ID { return n.self.Load().ID }

// Counters is what a node counts, since Open where not said otherwise.
type Counters struct {
	Allocations int // on this node's disk now
	Living      int // of them those whose tasks have not all ended

	LeaseFailures   uint64 // registrations and heartbeats that failed and were tried again
	FollowFailures  uint64 // questions for assignments that failed and were asked again
	ReportFailures  uint64 // reports that failed and were sent again
	JournalFailures uint64 // writes of the journal that failed and were tried again
	DriverFailures  uint64 // starts, signals, watches and destroys that drivers refused
}

// failureCounters are the parts of Counters that are counted as they happen.
type failureCounters struct{ lease, watch, report, journal, driver atomic.Uint64 }

// Counters are the node's counters now.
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

// EndTasks has Run end all tasks at its end, as with Config.StopTasks.
func (n *Node) EndTasks() { n.stopTasks.Store(true) }

// Run is the node's life: it takes up what the journal holds, registers, and follows the servers until ctx ends.
// Then, with StopTasks, it ends all tasks and returns when they are gone; otherwise it leaves them running. It may be
// called once.
func (n *Node) Run(ctx context.Context) error {
	// Runners live on for a while after ctx where they are to end their tasks.
	live, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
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
	n.thawAll()
	loops, loopCtx := errgroup.WithContext(ctx)
	registered := make(chan struct{})
	fingerprinted := make(chan struct{})
	loops.Go(func() error { n.fingerprintLoop(loopCtx, fingerprinted); return nil })
	loops.Go(func() error { n.heartbeatLoop(loopCtx, fingerprinted, registered); return nil })
	loops.Go(func() error { n.watchAllocs(loopCtx, registered); return nil })
	loops.Go(func() error { n.deps.run(loopCtx); return nil })
	loops.Go(func() error { n.gcLoop(loopCtx); return nil })
	loops.Go(func() error { n.journalCheckLoop(loopCtx); return nil })
	loops.Go(func() error { n.evictionLoop(loopCtx, n.config.Dir); return nil })
	if !sameFilesystem(n.config.Dir, n.config.AllocDir) {
		loops.Go(func() error { n.evictionLoop(loopCtx, n.config.AllocDir); return nil })
	}
	loops.Go(func() error { n.sampleLoop(loopCtx); return nil })
	loops.Go(func() error { n.migrationLoop(loopCtx); return nil })
	for d := range n.drivers() {
		if c, ok := d.(driver.Cleaner); ok {
			loops.Go(func() error { c.Run(loopCtx, n.hasAlloc); return nil })
		}
	}
	err := loops.Wait() // from here on nobody adds a runner

	if n.config.StopTasks || n.stopTasks.Load() {
		for _, r := range n.allRunners() {
			r.post(live, func() { r.shuttingDown = true })
		}
		n.group.Wait()
	}
	cancel()
	n.group.Wait()
	stopReporting()
	reporter.Wait()
	// The last word, if somebody hears it; what is not heard is compared at the next start.
	last, done := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer done()
	if err := n.reporter.flush(last); err != nil {
		n.log.Debug("cannot send the final status report to the servers", "err", err)
	}
	return err
}

// drivers are all of them once, each with the names that tasks have for it, the one that it is known by first.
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

// fingerprintLoop asks the drivers what they can do, now and every half minute, and looks whether the node's address changed.
// It closes first when all drivers have answered once, or a moment has passed: a slow one follows later.
func (n *Node) fingerprintLoop(ctx context.Context, first chan<- struct{}) {
	const grace, interval, timeout = 50 * time.Millisecond, 30 * time.Second, 20 * time.Second
	var drivers, firstRound sync.WaitGroup
	for d, names := range n.drivers() {
		firstRound.Add(1)
		drivers.Go(func() {
			for repeat := false; ; repeat = true {
				callCtx, cancel := context.WithTimeout(ctx, timeout)
				state := withVolumeSupport(d.Fingerprint(callCtx), d)
				cancel()
				if ctx.Err() == nil {
					for i, name := range names {
						if i > 0 {
							state.Attributes = nil // they are the driver's, whatever else it is called
						}
						n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) { return withDriver(self, name, state, time.Now()) })
					}
				}
				if !repeat {
					firstRound.Done()
				}
				if !sleepCtx(ctx, interval) {
					return
				}
			}
		})
	}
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
	for sleepCtx(ctx, interval) {
		n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) { return withAddress(self, n.config) })
		found := findDevices("/")
		n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) { return withDevices(self, found) })
	}
	drivers.Wait()
}

// updateSelf replaces what the node says of itself.
func (n *Node) updateSelf(edit func(*cluster.Node) (*cluster.Node, bool)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	next, changed := edit(n.self.Load())
	if !changed {
		return
	}
	n.self.Store(next)
	select {
	case n.selfChanged <- struct{}{}:
	default:
	}
}

// heartbeatLoop tells the servers what the node is and renews its lease. It closes registered after the first success.
func (n *Node) heartbeatLoop(ctx context.Context, fingerprinted <-chan struct{}, registered chan<- struct{}) {
	<-fingerprinted
	var known *cluster.Node // what the servers were told; nil: they must be told again
	failures := 0
	for ctx.Err() == nil {
		self := n.self.Load()
		status, err := n.heartbeatAndRegister(ctx, self, known)
		if err == nil {
			known = self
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
			const warnAfter = 5 // in a row; fewer belong to every start and change of leaders
			if failures++; failures == warnAfter {
				n.log.Warn("cannot reach the servers; retrying while tasks keep running", "err", err)
			}
		}
		if known != nil && registered != nil {
			close(registered)
			registered = nil
		}
		pause := n.config.Heartbeat
		if failures > 0 {
			pause = min(backoff(failures), 2*n.config.Heartbeat)
		}
		if !n.sleepUnlessChanged(ctx, pause) {
			return
		}
	}
}

// heartbeatAndRegister renews the lease of a node that the servers know, and tells them what the node is if that is news. The lease does
// not wait for the news, which servers with a full disk cannot take.
func (n *Node) heartbeatAndRegister(ctx context.Context, self, known *cluster.Node) (Standing, error) {
	if known != nil {
		status, err := n.heartbeat(ctx)
		if err != nil || self == known {
			return status, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return Standing{}, n.config.Control.Register(ctx, self)
}

// heartbeat renews the lease, which is worthless when it takes long.
func (n *Node) heartbeat(ctx context.Context) (Standing, error) {
	callCtx, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
	defer cancel()
	sent := Boottime() // a lease is as old as its renewal's sending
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

// watchAllocs does what the servers want, as often as that changes.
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
		if err == nil && a.Index == 0 { // no state has this index: taking it for one would end everything
			err = errors.New("watch allocations: the response has no index")
		}
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			failures++
			n.counters.watch.Add(1)
			n.log.Debug("cannot fetch allocations from the servers", "err", err)
			sleepCtx(ctx, backoff(failures))
			continue
		case index > 0 && (a.Index < index || a.Epoch != epoch): // another state than before: see all of it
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
			sleepCtx(ctx, 50*time.Millisecond) // whatever the servers do, it does not spin here
		}
		epoch, index = a.Epoch, a.Index
	}
}

// resync makes every allocation compare what the servers say next with what they were told.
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

// applyAssignments takes what the servers want now.
func (n *Node) applyAssignments(ctx context.Context, a Assignments) {
	listed := make(map[cluster.ID]bool, len(a.IDs))
	for _, id := range a.IDs {
		listed[id] = true
	}
	// What goes must be known to go before what comes after it is looked at: see follows.
	for _, r := range n.allRunners() {
		r.forgotten.Store(!listed[r.id])
		if !listed[r.id] {
			_ = r.call(ctx, func() error { r.setRecord(r.rec.withOrphaned(), persistWrite); return nil }) // one that has ended need not know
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
	n.mu.Unlock()
	n.triggerGC()
}

// applyAlloc takes one allocation from the servers.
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
		if ctx.Err() == nil { // it is over: the record stays as it is
			n.reportIfChanged(r.record(), a)
		}
	case gone || a.ClientStatus.Terminal():
	case a.ServerTerminal(): // it never began here
		n.reporter.enqueue(cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientComplete, TaskStates: a.TaskStates,
			Health: a.Health, HealthTime: a.HealthTime}, true)
	default:
		n.addRunner(newAllocRecord(a, standby, n.bootID, now()), false)
	}
}

// reportIfChanged reports the record if the servers know less of it, or mark it acknowledged.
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

// sameUpdate compares what two updates say, whatever stands for "nothing" in them.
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

// onReported is told what the servers have stored.
func (n *Node) onReported(u cluster.AllocUpdate) {
	if r := n.runner(u.ID); r != nil && u.ClientStatus.Terminal() {
		r.acked.Store(true)
	}
}

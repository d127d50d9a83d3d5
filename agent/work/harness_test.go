package work

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shirou/gopsutil/v4/disk"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// testEnv is all that outlives an agent: the tasks that run on the machine, and the servers. An agent reaches it
// through an incarnation, which can be killed at any point.
type testEnv struct {
	t        *testing.T
	dir      string
	boot     string
	diskFull atomic.Bool // the disk is

	removal      atomic.Pointer[chan struct{}] // nil, or what removing an allocation waits for
	restartSlots chan struct{}                 // nil, or what a restart for a change waits for

	faults sync.Map // how often a method of the driver fails (*atomic.Int64), by its name

	mu              sync.Mutex
	scripts         map[string]func(attempt int) taskScript                   // what tasks do, by their name
	tasks           map[string]*fakeProcess                                   // what the driver knows, by ID
	starts          []string                                                  // IDs, in the order of their first start
	timeline        []string                                                  // "+<task>" when one began, "-<task>" when it ended
	prepared        []string                                                  // IDs of what was made ready
	signals         []string                                                  // "<id> <signal>"
	execs           []string                                                  // "<command>: K=<variable K>"
	onExec          func(context.Context, driver.Errand) (driver.Exit, error) // what commands in tasks do; nil: they succeed
	checkResult     func(cluster.Check) string                                // how checks are answered; nil: they pass
	driverHealth    func(attempt string) (driver.Condition, error)            // how tasks are by their own word; nil: they never say
	imageCheck      *cluster.Check                                            // the health check of all images, if they have one
	imageCheckGrace time.Duration                                             // … and how long its failures say nothing
	stats           func() driver.Stats                                       // what each task uses; nil: always the same
	driver          cluster.DriverState

	remoteDisk func(cluster.ID) (io.ReadCloser, error) // what other nodes have

	epoch       uint64
	index       uint64
	allocs      map[cluster.ID]*cluster.Allocation
	changed     map[cluster.ID]uint64
	updated     chan struct{} // closed and replaced at every change
	nodes       []*cluster.Node
	reported    []cluster.AllocUpdate
	reports     int
	heartbeats  int
	stored      map[cluster.Lookup]*cluster.Found
	lookupCalls int    // that were asked about it
	down        bool   // the servers do not answer
	status      string // of the node
}

// taskScript is what one attempt of a task does.
type taskScript struct {
	startErr       error
	startDelay     time.Duration
	runFor         time.Duration // 0: until it is told to end
	exit           driver.Exit
	ignoresSignals bool // signals do not end it
}

type fakeProcess struct {
	done   chan struct{} // closed at the end
	ended  bool
	exit   driver.Exit
	script taskScript
}

func newTestEnv(t *testing.T) *testEnv { return newTestEnvIn(t, t.TempDir()) }

// newTmpfsTestEnv is newTestEnv with its files on tmpfs, if the host has one with free space. It is for
// tests that replay a scenario many times, where a disk's file system would take most of the time.
func newTmpfsTestEnv(t *testing.T) *testEnv {
	const tmpfs, minFree = "/dev/shm", 1 << 30
	if usage, err := disk.Usage(tmpfs); err != nil || usage.Free < minFree {
		return newTestEnv(t)
	}
	dir, err := os.MkdirTemp(tmpfs, "cluster-test-")
	if err != nil {
		return newTestEnv(t)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return newTestEnvIn(t, dir)
}

func newTestEnvIn(t *testing.T, dir string) *testEnv {
	return &testEnv{t: t, dir: dir, boot: "boot-1", scripts: map[string]func(int) taskScript{}, tasks: map[string]*fakeProcess{},
		driver: cluster.DriverState{Detected: true, Healthy: true}, index: 1, allocs: map[cluster.ID]*cluster.Allocation{},
		changed: map[cluster.ID]uint64{}, updated: make(chan struct{}), status: cluster.NodeStatusReady}
}

// testAgent is one life of the agent.
type testAgent struct {
	*testEnv
	node   *Node
	cancel context.CancelFunc
	done   chan struct{}

	pmu    sync.Mutex
	points []string // what it came by
	dieAt  int      // the number of the point at which it is killed; 0: never
	dead   bool
}

// crashPoint is a place at which the agent can be killed. It reports whether it lives on.
func (n *testAgent) crashPoint(name string) bool {
	n.pmu.Lock()
	defer n.pmu.Unlock()
	if n.dead {
		return false
	}
	n.points = append(n.points, name)
	if len(n.points) == n.dieAt {
		n.dead = true
		n.cancel()
		return false
	}
	return true
}

// start makes an agent of the machine's directory and runs it.
func (e *testEnv) start(dieAt int, edit ...func(*Config)) *testAgent {
	e.t.Helper()
	n := &testAgent{testEnv: e, dieAt: dieAt, done: make(chan struct{})}
	config := Config{Dir: e.dir + "/client", AllocDir: e.dir + "/alloc", NodeID: cluster.ID{9}, Name: "n1", Address: "127.0.0.1", BootID: e.boot,
		Drivers: map[string]driver.Driver{"fake": n}, Control: n,
		GCDiskUsage: 101} // the machine's own disk may be as full as it likes
	for _, f := range edit {
		f(&config)
	}
	var err error
	if n.node, err = Open(config); err != nil {
		e.t.Fatal(err)
	}
	n.node.journal.before = func(what string) error {
		if !n.crashPoint("before " + what) {
			return errors.New("killed")
		}
		if wait := e.removal.Load(); wait != nil && strings.HasPrefix(what, "remove ") {
			<-*wait
		}
		if e.diskFull.Load() {
			return errors.New("no space left on device")
		}
		return nil
	}
	n.node.journal.noSync = true
	n.node.journal.after = func(what string) { n.crashPoint("after " + what) }
	n.node.probe = func(_ context.Context, c cluster.Check, _ string) (string, int, string) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.checkResult != nil {
			return e.checkResult(c), 0, "nomad: as it is told"
		}
		return cluster.CheckSuccess, 200, "ok"
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	go func() {
		defer close(n.done)
		if err := n.node.Run(ctx); err != nil {
			e.t.Errorf("run: %v", err)
		}
	}()
	return n
}

// restart wishes for the allocation's tasks to be started anew, and reports whether the agent listened.
func (n *testAgent) restart(id cluster.ID) bool {
	run := n.node.runner(id)
	return run != nil && run.call(context.Background(), func() error { return run.restartTasks("", "", false) }) == nil
}

// stop ends the agent and waits for it.
func (n *testAgent) stop() {
	n.cancel()
	<-n.done
}

// The driver.

func (n *testAgent) Fingerprint(context.Context) cluster.DriverState {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.driver
}

// blockUntilKilled is what a call of an agent that was killed on the way comes to.
func blockUntilKilled(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func (n *testAgent) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	if !n.crashPoint("before start " + t.Name) {
		return blockUntilKilled(ctx)
	}
	parts := strings.Split(t.ID, "/")
	var attempt int
	fmt.Sscan(parts[2], &attempt)
	script := n.script(t.Name, attempt)
	if script.startDelay > 0 {
		notice("pulling")
		if !sleepCtx(ctx, script.startDelay) {
			return ctx.Err()
		}
	}
	if script.startErr != nil {
		return script.startErr
	}
	n.startProcess(t.ID, script)
	if !n.crashPoint("after start " + t.Name) {
		return blockUntilKilled(ctx)
	}
	return nil
}

// Prepare finds what Start would find, and starts nothing.
func (n *testAgent) Prepare(ctx context.Context, t driver.Task, notice func(string)) error {
	if !n.crashPoint("before prepare " + t.Name) {
		return blockUntilKilled(ctx)
	}
	n.mu.Lock()
	n.prepared = append(n.prepared, t.ID)
	n.mu.Unlock()
	script := n.script(t.Name, 0)
	if script.startDelay > 0 && !sleepCtx(ctx, script.startDelay) {
		return ctx.Err()
	}
	return script.startErr
}

func (e *testEnv) script(task string, attempt int) taskScript {
	e.mu.Lock()
	defer e.mu.Unlock()
	if f := e.scripts[task]; f != nil {
		return f(attempt)
	}
	return taskScript{}
}

func (e *testEnv) startProcess(id string, s taskScript) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.tasks[id] != nil {
		return
	}
	e.starts = append(e.starts, id)
	e.timeline = append(e.timeline, "+"+strings.Split(id, "/")[1])
	p := &fakeProcess{done: make(chan struct{}), script: s}
	e.tasks[id] = p
	if s.runFor > 0 {
		time.AfterFunc(s.runFor, func() { e.exitProcess(id, s.exit) })
	}
}

func (e *testEnv) exitProcess(id string, exit driver.Exit) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if p := e.tasks[id]; p != nil && !p.ended {
		exit.At = time.Now()
		p.ended, p.exit = true, exit
		e.timeline = append(e.timeline, "-"+strings.Split(id, "/")[1])
		close(p.done)
	}
}

func (n *testAgent) Wait(ctx context.Context, id string) (driver.Exit, error) {
	if err := n.fault("wait"); err != nil {
		return driver.Exit{}, err
	}
	n.mu.Lock()
	p := n.tasks[id]
	n.mu.Unlock()
	if p == nil {
		return driver.Exit{}, driver.ErrUnknown
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		return driver.Exit{}, ctx.Err()
	}
	if !n.crashPoint("after wait") {
		return driver.Exit{}, blockUntilKilled(ctx)
	}
	return p.exit, nil
}

func (n *testAgent) Signal(ctx context.Context, id, signal string) error {
	if err := n.fault("signal"); err != nil {
		return err
	}
	if _, err := cluster.SignalNumber(signal); err != nil && signal != "" {
		return driver.Invalidf("signal task: %w", err)
	}
	if !n.crashPoint("before signal") {
		return blockUntilKilled(ctx)
	}
	n.mu.Lock()
	p := n.tasks[id]
	n.signals = append(n.signals, id+" "+signal)
	n.mu.Unlock()
	if p == nil {
		return driver.ErrUnknown
	}
	if signal == "" && !p.script.ignoresSignals {
		n.exitProcess(id, driver.Exit{Signal: 2})
	}
	if !n.crashPoint("after signal") {
		return blockUntilKilled(ctx)
	}
	return nil
}

func (n *testAgent) Destroy(ctx context.Context, id string) error {
	if err := n.fault("destroy"); err != nil {
		return err
	}
	if !n.crashPoint("before destroy") {
		return blockUntilKilled(ctx)
	}
	n.exitProcess(id, driver.Exit{Signal: 9})
	n.mu.Lock()
	delete(n.tasks, id)
	n.mu.Unlock()
	if !n.crashPoint("after destroy") {
		return blockUntilKilled(ctx)
	}
	return nil
}

// Exec runs a command in a task.
func (n *testAgent) Exec(ctx context.Context, t driver.Task, e driver.Errand) (driver.Exit, error) {
	n.mu.Lock()
	p, errand := n.tasks[t.ID], n.onExec
	if p == nil || p.ended {
		n.mu.Unlock()
		return driver.Exit{}, driver.ErrUnknown
	}
	n.execs = append(n.execs, strings.Join(e.Command, " ")+": K="+t.Env["K"])
	n.mu.Unlock()
	if errand == nil {
		return driver.Exit{}, nil
	}
	return errand(ctx, e)
}

// Examine asks a task how it is.
func (n *testAgent) Examine(_ context.Context, id string) (driver.Condition, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.driverHealth == nil {
		return driver.Condition{}, nil
	}
	return n.driverHealth(id[strings.LastIndexByte(id, '/')+1:])
}

// HealthCheck is what is to be asked in a task.
func (n *testAgent) HealthCheck(string, string, map[string]any) (*cluster.Check, time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.imageCheck == nil {
		return nil, 0
	}
	check := *n.imageCheck
	return &check, n.imageCheckGrace
}

func (n *testAgent) Stats(_ context.Context, id string) (driver.Stats, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tasks[id] == nil {
		return driver.Stats{}, driver.ErrUnknown
	}
	if n.stats != nil {
		return n.stats(), nil
	}
	return driver.Stats{CPUTime: time.Second, MemoryBytes: 1 << 20, Pids: 1}, nil
}

// fault is the error of a driver's method that is to fail now.
func (e *testEnv) fault(method string) error {
	if left, ok := e.faults.Load(method); ok && left.(*atomic.Int64).Add(-1) >= 0 {
		return errors.New("engine away")
	}
	return nil
}

// fail makes the driver's method fail that often.
func (e *testEnv) fail(method string, times int64) {
	left := new(atomic.Int64)
	left.Store(times)
	e.faults.Store(method, left)
}

// running are the IDs of the tasks that run.
func (e *testEnv) running() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	var all []string
	for id, p := range e.tasks {
		if !p.ended {
			all = append(all, id)
		}
	}
	slices.Sort(all)
	return all
}

// known are the IDs of all tasks that the driver remembers.
func (e *testEnv) known() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Sorted(maps.Keys(e.tasks))
}

// started, sent and registrations are what was started, signalled and registered so far.
func (e *testEnv) started() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.starts)
}

func (e *testEnv) sentSignals() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.signals)
}

func (e *testEnv) registrations() []*cluster.Node {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.nodes)
}

// reboot ends everything on the machine.
func (e *testEnv) reboot(boot string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.boot = boot
	for _, p := range e.tasks {
		if !p.ended {
			p.ended = true
			p.exit = driver.Exit{Code: 255}
			close(p.done)
		}
	}
}

// The servers.

var errDown = errors.New("no answer")

func (n *testAgent) reach(ctx context.Context, name string) error {
	if !n.crashPoint(name) {
		return blockUntilKilled(ctx)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.testEnv.down {
		return errDown
	}
	return nil
}

func (n *testAgent) Register(ctx context.Context, node *cluster.Node) error {
	if err := n.reach(ctx, "register"); err != nil {
		return err
	}
	if err := n.fault("register"); err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.nodes = append(n.nodes, node)
	n.status = cluster.NodeStatusReady
	return nil
}

func (n *testAgent) Heartbeat(context.Context, cluster.ID) (Standing, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.testEnv.down {
		return Standing{}, errDown
	}
	n.heartbeats++
	return Standing{Status: n.status, Leader: true}, nil
}

func (n *testAgent) Allocations(ctx context.Context, _ cluster.ID, epoch, index uint64) (Assignments, error) {
	for {
		n.mu.Lock()
		isDown, changed, a := n.testEnv.down, n.updated, Assignments{Epoch: n.epoch, Index: n.index}
		if epoch != n.epoch {
			index = 0
		}
		if index == 0 || n.index != index {
			for id, alloc := range n.allocs {
				a.IDs = append(a.IDs, id)
				if index == 0 || n.changed[id] > index {
					a.Changed = append(a.Changed, alloc)
					if alloc.StandsBy(n.allocs[alloc.Details().PreviousAllocation]) {
						a.Standby = append(a.Standby, id)
					}
				}
			}
		}
		n.mu.Unlock()
		if isDown {
			return Assignments{}, errDown
		}
		if index == 0 || a.Index != index {
			return a, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return Assignments{}, ctx.Err()
		}
	}
}

// Lookups answers from what the servers have, by Lookup without its namespace.
func (n *testAgent) Lookups(ctx context.Context, _ cluster.ID, epoch, index uint64, tasks []cluster.TaskLookups) (Findings, error) {
	if err := n.reach(ctx, "before lookups"); err != nil {
		return Findings{}, err
	}
	for {
		n.mu.Lock()
		changed, f, fresh := n.updated, Findings{Epoch: n.epoch, Index: n.index}, epoch != n.epoch || index != n.index
		for _, t := range tasks {
			fresh = fresh || t.Since == 0
			found := cluster.TaskFound{Found: make([]*cluster.Found, len(t.Lookups))}
			for i, q := range t.Lookups {
				found.Found[i] = jsonRoundTrip(n.stored[q])
			}
			f.Tasks = append(f.Tasks, found)
		}
		n.lookupCalls++
		n.mu.Unlock()
		if fresh {
			return f, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return Findings{}, ctx.Err()
		}
	}
}

// jsonRoundTrip is what comes of an answer that goes over the wire: a value of the receiver's own.
func jsonRoundTrip(sent *cluster.Found) *cluster.Found {
	own := new(cluster.Found)
	text, err := json.Marshal(sent)
	if err == nil {
		err = json.Unmarshal(text, own)
	}
	if err != nil {
		panic(err)
	}
	return own
}

// Turn is everybody's at once, unless the test holds it back.
func (n *testAgent) Turn(ctx context.Context, _, _ cluster.ID, _ func(string)) error {
	if n.restartSlots != nil {
		select {
		case <-n.restartSlots:
		case <-ctx.Done():
		}
	}
	return n.reach(ctx, "before turn")
}

// Forebears are those that the world knows.
func (n *testAgent) Forebears(ctx context.Context, _, alloc cluster.ID, index uint64) ([]cluster.Forebear, uint64, error) {
	for {
		if err := n.reach(ctx, "before forebears"); err != nil {
			return nil, 0, err
		}
		n.mu.Lock()
		line := cluster.Forebears(n.allocs[alloc], func(id cluster.ID) *cluster.Allocation { return n.allocs[id] }, n.serverNode)
		at, changed := n.index, n.updated
		n.mu.Unlock()
		if at > index {
			return line, at, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, 0, ctx.Err()
		}
	}
}

// serverNode is a node as the servers know it: all others but "lost" are there.
func (e *testEnv) serverNode(id cluster.ID) *cluster.Node {
	if id == lostNode {
		return nil
	}
	return &cluster.Node{ID: id, Status: cluster.NodeStatusReady}
}

// lostNode is the node that the servers have forgotten.
var lostNode = cluster.ID{66}

// Heritage is what the handler of another node says, which the test gives.
func (n *testAgent) Heritage(ctx context.Context, alloc cluster.ID) (io.ReadCloser, error) {
	if err := n.reach(ctx, "before heritage"); err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.remoteDisk == nil {
		return nil, cluster.Errorf(cluster.CodeNotFound, "there is nothing")
	}
	return n.remoteDisk(alloc)
}

// store has the servers know something that tasks look up.
func (e *testEnv) store(q cluster.Lookup, found *cluster.Found) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stored == nil {
		e.stored = map[cluster.Lookup]*cluster.Found{}
	}
	e.stored[q] = found
	e.index++
	close(e.updated)
	e.updated = make(chan struct{})
}

func (n *testAgent) Report(ctx context.Context, _ cluster.ID, updates []cluster.AllocUpdate) error {
	if err := n.reach(ctx, "before report"); err != nil {
		return err
	}
	n.mu.Lock()
	n.reports++
	for _, u := range updates {
		n.reported = append(n.reported, u)
		if a := n.allocs[u.ID]; a != nil {
			next := *a
			next.ClientStatus, next.TaskStates, next.Passing = u.ClientStatus, u.TaskStates, u.Passing
			next.Health, next.HealthTime = u.Health, u.HealthTime
			next.NetworkStatus = cmp.Or(u.NetworkStatus, next.NetworkStatus)
			n.allocs[u.ID] = next.WithDetails(func(r *cluster.AllocationRare) { r.ClientDescription = u.ClientDescription })
		}
	}
	n.mu.Unlock()
	if !n.crashPoint("after report") {
		return blockUntilKilled(ctx)
	}
	return nil
}

// putAlloc replaces an allocation, or adds one, as the servers' own wish.
func (e *testEnv) putAlloc(a *cluster.Allocation, edit func(*cluster.Allocation)) *cluster.Allocation {
	e.mu.Lock()
	defer e.mu.Unlock()
	if now := e.allocs[a.ID]; now != nil {
		a = now
	}
	next := *a
	if edit != nil {
		edit(&next)
	}
	e.index++
	next.AllocModifyIndex, next.ModifyIndex = e.index, e.index
	e.allocs[a.ID], e.changed[a.ID] = &next, e.index
	close(e.updated)
	e.updated = make(chan struct{})
	return &next
}

// forget removes an allocation from the servers.
func (e *testEnv) forget(id cluster.ID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.allocs, id)
	e.index++
	close(e.updated)
	e.updated = make(chan struct{})
}

// alloc is the allocation as the servers know it.
func (e *testEnv) alloc(id cluster.ID) *cluster.Allocation {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.allocs[id]
}

func (e *testEnv) setDown(down bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.down = down
	close(e.updated)
	e.updated = make(chan struct{})
}

// sleep lets everything happen that happens within d.
func sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// testAlloc is an allocation of a job with the tasks named.
func testAlloc(number byte, jobType string, edit func(*cluster.Job), tasks ...string) *cluster.Allocation {
	job := cluster.DefaultJob(jobType)
	job.ID, job.Name = "job", "job"
	group := cluster.DefaultGroup(&job)
	group.Name = "g"
	group.RestartPolicy = cluster.RestartPolicy{Attempts: 3, Interval: 10 * time.Minute, Delay: time.Second, Mode: cluster.RestartModeFail}
	for _, name := range tasks {
		task := cluster.DefaultTask(&group)
		task.Name, task.Driver = name, "fake"
		group.Tasks = append(group.Tasks, task)
	}
	job.TaskGroups = []cluster.TaskGroup{group}
	if edit != nil {
		edit(&job)
	}
	return &cluster.Allocation{ID: cluster.ID{number, 15: number}, NodeID: cluster.ID{9}, Job: &job, TaskGroup: "g", CreateIndex: 1,
		Ports: []cluster.AllocatedPort{{Label: "http", HostIP: "127.0.0.1", Value: 20001}}}
}

// taskState is the state of a task, as the servers know it.
func taskState(t *testing.T, a *cluster.Allocation, name string) cluster.TaskState {
	t.Helper()
	if s := a.Task(name); s != nil {
		return *s
	}
	t.Fatalf("allocation %s: nothing is known of task %q", a.ID, name)
	return cluster.TaskState{}
}

// eventTypes is the types of a task's events.
func eventTypes(s cluster.TaskState) string {
	var all []string
	for _, e := range s.Events {
		all = append(all, e.Type.String())
	}
	return strings.Join(all, ", ")
}

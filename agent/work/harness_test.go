package work

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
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
	"github.com/cluster/cluster/internal/timeutil"
)

// testEnv holds everything that outlives an agent: the host's tasks and the servers. An agent
// reaches it through a testAgent, which can be killed at any crash point.
type testEnv struct {
	t        *testing.T
	dir      string
	boot     string
	diskFull atomic.Bool

	diskHung     atomic.Pointer[chan struct{}] // if not nil, journal writes wait for it
	removal      atomic.Pointer[chan struct{}] // if not nil, removing an allocation waits for it
	restartSlots chan struct{}                 // if not nil, restarts for template changes wait for it

	faults sync.Map // remaining failures (*atomic.Int64), by driver method

	mu      sync.Mutex
	scripts map[string]func(attempt int) taskScript // task behavior, by task name
	tasks   map[string]*fakeProcess                 // the driver's tasks, by ID
	starts  []string                                // IDs, in the order of their first start
	// "+<task>" for each start, "-<task>" for each exit
	timeline        []string
	prepared        []string                                                       // IDs of prepared tasks
	signals         []string                                                       // "<id> <signal>"
	execs           []string                                                       // "<command>: K=<variable K>"
	onExec          func(context.Context, driver.ExecRequest) (driver.Exit, error) // handles commands in tasks; nil: they succeed
	checkResult     func(cluster.Check) string                                     // nil: checks pass
	driverHealth    func(attempt string) (driver.Health, error)                    // nil: tasks report no health
	imageCheck      *cluster.Check                                                 // the health check of all images, or nil
	imageCheckGrace time.Duration                                                  // its start period
	stats           func() driver.Stats                                            // nil: constant usage
	driver          cluster.DriverState

	remoteDisk func(cluster.ID) (io.ReadCloser, error) // ephemeral disks on other nodes

	epoch       uint64
	index       uint64
	allocs      map[cluster.ID]*cluster.Allocation
	changed     map[cluster.ID]uint64
	updated     chan struct{} // closed and replaced at every change
	nodes       []*cluster.Node
	reported    []cluster.AllocUpdate
	reports     int
	heartbeats  int
	stored      map[cluster.Lookup]*cluster.LookupResult
	lookupCalls int
	down        bool   // the servers do not respond
	status      string // of the node
}

// taskScript is the behavior of one task attempt.
type taskScript struct {
	startErr       error
	startDelay     time.Duration
	runFor         time.Duration // 0: until it is stopped
	exit           driver.Exit
	ignoresSignals bool
}

type fakeProcess struct {
	done   chan struct{} // closed on exit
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

// testAgent is one run of the agent. It also serves as the agent's driver and ServerClient.
type testAgent struct {
	*testEnv
	node   *Node
	cancel context.CancelFunc
	done   chan struct{}

	pmu    sync.Mutex
	points []string // the crash points passed so far
	dieAt  int      // the crash point at which it is killed, counted from 1; 0: never
	dead   bool
}

// crashPoint marks a point at which the agent can be killed. It reports whether the agent is still
// alive.
func (ta *testAgent) crashPoint(name string) bool {
	ta.pmu.Lock()
	defer ta.pmu.Unlock()
	if ta.dead {
		return false
	}
	ta.points = append(ta.points, name)
	if len(ta.points) == ta.dieAt {
		ta.dead = true
		ta.cancel()
		return false
	}
	return true
}

// start opens and runs an agent in the environment's directory.
func (e *testEnv) start(dieAt int, edit ...func(*Config)) *testAgent {
	e.t.Helper()
	n := &testAgent{testEnv: e, dieAt: dieAt, done: make(chan struct{})}
	config := Config{Dir: e.dir + "/client", AllocDir: e.dir + "/alloc", NodeID: cluster.ID{9}, Name: "n1", Address: "127.0.0.1", BootID: e.boot,
		Drivers: map[string]driver.Driver{"fake": n}, Control: n,
		interfaces:  []net.Interface{}, // other tests change the host's, which would register the node again
		GCDiskUsage: 101}               // ignore how full the real disk is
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
		if hung := e.diskHung.Load(); hung != nil {
			<-*hung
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
	n.node.probeTask = n.node.probe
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

// restart requests a restart of the allocation's tasks, and reports whether the agent accepted it.
func (ta *testAgent) restart(id cluster.ID) bool {
	run := ta.node.runner(id)
	return run != nil && run.call(context.Background(), func() error { return run.restartTasks("", "", false, false) }) == nil
}

// stop stops the agent and waits for it.
func (ta *testAgent) stop() {
	ta.cancel()
	<-ta.done
}

// The following methods implement the driver.

func (ta *testAgent) Fingerprint(context.Context) cluster.DriverState {
	ta.mu.Lock()
	defer ta.mu.Unlock()
	return ta.driver
}

// blockUntilKilled is the result of a call during which the agent was killed.
func blockUntilKilled(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func (ta *testAgent) Start(ctx context.Context, t driver.Task, notice func(string)) error {
	if !ta.crashPoint("before start " + t.Name) {
		return blockUntilKilled(ctx)
	}
	parts := strings.Split(t.ID, "/")
	var attempt int
	fmt.Sscan(parts[2], &attempt)
	script := ta.script(t.Name, attempt)
	if script.startDelay > 0 {
		notice("pulling")
		if !timeutil.Sleep(ctx, script.startDelay) {
			return ctx.Err()
		}
	}
	if script.startErr != nil {
		return script.startErr
	}
	ta.startProcess(t.ID, script)
	if !ta.crashPoint("after start " + t.Name) {
		return blockUntilKilled(ctx)
	}
	return nil
}

// Prepare fails like Start, but starts nothing.
func (ta *testAgent) Prepare(ctx context.Context, t driver.Task, notice func(string)) error {
	if !ta.crashPoint("before prepare " + t.Name) {
		return blockUntilKilled(ctx)
	}
	ta.mu.Lock()
	ta.prepared = append(ta.prepared, t.ID)
	ta.mu.Unlock()
	script := ta.script(t.Name, 0)
	if script.startDelay > 0 && !timeutil.Sleep(ctx, script.startDelay) {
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

func (ta *testAgent) Wait(ctx context.Context, id string) (driver.Exit, error) {
	if err := ta.fault("wait"); err != nil {
		return driver.Exit{}, err
	}
	ta.mu.Lock()
	p := ta.tasks[id]
	ta.mu.Unlock()
	if p == nil {
		return driver.Exit{}, driver.ErrUnknown
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		return driver.Exit{}, ctx.Err()
	}
	if !ta.crashPoint("after wait") {
		return driver.Exit{}, blockUntilKilled(ctx)
	}
	return p.exit, nil
}

func (ta *testAgent) Signal(ctx context.Context, id, signal string) error {
	if err := ta.fault("signal"); err != nil {
		return err
	}
	if _, err := cluster.SignalNumber(signal); err != nil && signal != "" {
		return driver.Invalidf("signal task: %w", err)
	}
	if !ta.crashPoint("before signal") {
		return blockUntilKilled(ctx)
	}
	ta.mu.Lock()
	p := ta.tasks[id]
	ta.signals = append(ta.signals, id+" "+signal)
	ta.mu.Unlock()
	if p == nil {
		return driver.ErrUnknown
	}
	if signal == "" && !p.script.ignoresSignals {
		ta.exitProcess(id, driver.Exit{Signal: 2})
	}
	if !ta.crashPoint("after signal") {
		return blockUntilKilled(ctx)
	}
	return nil
}

func (ta *testAgent) Destroy(ctx context.Context, id string) error {
	if err := ta.fault("destroy"); err != nil {
		return err
	}
	if !ta.crashPoint("before destroy") {
		return blockUntilKilled(ctx)
	}
	ta.exitProcess(id, driver.Exit{Signal: 9})
	ta.mu.Lock()
	delete(ta.tasks, id)
	ta.mu.Unlock()
	if !ta.crashPoint("after destroy") {
		return blockUntilKilled(ctx)
	}
	return nil
}

// Exec runs a command in a task.
func (ta *testAgent) Exec(ctx context.Context, t driver.Task, e driver.ExecRequest) (driver.Exit, error) {
	ta.mu.Lock()
	p, errand := ta.tasks[t.ID], ta.onExec
	if p == nil || p.ended {
		ta.mu.Unlock()
		return driver.Exit{}, driver.ErrUnknown
	}
	ta.execs = append(ta.execs, strings.Join(e.Command, " ")+": K="+t.Env["K"])
	ta.mu.Unlock()
	if errand == nil {
		return driver.Exit{}, nil
	}
	return errand(ctx, e)
}

// Examine returns a task's own health.
func (ta *testAgent) Examine(_ context.Context, id string) (driver.Health, error) {
	ta.mu.Lock()
	examine := ta.driverHealth // it may block
	ta.mu.Unlock()
	if examine == nil {
		return driver.Health{}, nil
	}
	return examine(id[strings.LastIndexByte(id, '/')+1:])
}

// HealthCheck returns the image's health check.
func (ta *testAgent) HealthCheck(string, string, map[string]any) (*cluster.Check, time.Duration) {
	ta.mu.Lock()
	defer ta.mu.Unlock()
	if ta.imageCheck == nil {
		return nil, 0
	}
	check := *ta.imageCheck
	return &check, ta.imageCheckGrace
}

func (ta *testAgent) Stats(_ context.Context, id string) (driver.Stats, error) {
	ta.mu.Lock()
	defer ta.mu.Unlock()
	if ta.tasks[id] == nil {
		return driver.Stats{}, driver.ErrUnknown
	}
	if ta.stats != nil {
		return ta.stats(), nil
	}
	return driver.Stats{CPUTime: time.Second, MemoryBytes: 1 << 20, Pids: 1}, nil
}

// fault returns an error if the driver method should fail now.
func (e *testEnv) fault(method string) error {
	if left, ok := e.faults.Load(method); ok && left.(*atomic.Int64).Add(-1) >= 0 {
		return errors.New("engine away")
	}
	return nil
}

// fail makes the next calls of a driver method fail.
func (e *testEnv) fail(method string, times int64) {
	left := new(atomic.Int64)
	left.Store(times)
	e.faults.Store(method, left)
}

// running returns the IDs of the running tasks.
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

// known returns the IDs of all tasks that the driver has.
func (e *testEnv) known() []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Sorted(maps.Keys(e.tasks))
}

// started, sentSignals and registrations return the calls so far.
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

// reboot kills all tasks and changes the boot ID.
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

// errDown and the following methods belong to the fake servers.

var errDown = errors.New("no answer")

func (ta *testAgent) reach(ctx context.Context, name string) error {
	if !ta.crashPoint(name) {
		return blockUntilKilled(ctx)
	}
	ta.mu.Lock()
	defer ta.mu.Unlock()
	if ta.testEnv.down {
		return errDown
	}
	return nil
}

func (ta *testAgent) Register(ctx context.Context, node *cluster.Node) error {
	if err := ta.reach(ctx, "register"); err != nil {
		return err
	}
	if err := ta.fault("register"); err != nil {
		return err
	}
	ta.mu.Lock()
	defer ta.mu.Unlock()
	ta.nodes = append(ta.nodes, node)
	ta.status = cluster.NodeStatusReady
	return nil
}

func (ta *testAgent) Heartbeat(context.Context, cluster.ID) (NodeStatus, error) {
	ta.mu.Lock()
	defer ta.mu.Unlock()
	if ta.testEnv.down {
		return NodeStatus{}, errDown
	}
	ta.heartbeats++
	return NodeStatus{Status: ta.status, Leader: true}, nil
}

func (ta *testAgent) Allocations(ctx context.Context, _ cluster.ID, epoch, index uint64) (Assignments, error) {
	for {
		ta.mu.Lock()
		isDown, changed, a := ta.testEnv.down, ta.updated, Assignments{Epoch: ta.epoch, Index: ta.index}
		if epoch != ta.epoch {
			index = 0
		}
		if index == 0 || ta.index != index {
			for id, alloc := range ta.allocs {
				a.IDs = append(a.IDs, id)
				if index == 0 || ta.changed[id] > index {
					a.Changed = append(a.Changed, alloc)
					if alloc.IsPrestaged(ta.allocs[alloc.Details().PreviousAllocation]) {
						a.Standby = append(a.Standby, id)
					}
				}
			}
		}
		ta.mu.Unlock()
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

// Lookups responds from the stored results, ignoring the namespace.
func (ta *testAgent) Lookups(ctx context.Context, _ cluster.ID, epoch, index uint64, tasks []cluster.TaskLookups) (LookupResults, error) {
	if err := ta.reach(ctx, "before lookups"); err != nil {
		return LookupResults{}, err
	}
	for {
		ta.mu.Lock()
		changed, f, fresh := ta.updated, LookupResults{Epoch: ta.epoch, Index: ta.index}, epoch != ta.epoch || index != ta.index
		for _, t := range tasks {
			fresh = fresh || t.Since == 0
			found := cluster.TaskLookupResults{Found: make([]*cluster.LookupResult, len(t.Lookups))}
			for i, q := range t.Lookups {
				found.Found[i] = jsonRoundTrip(ta.stored[q])
			}
			f.Tasks = append(f.Tasks, found)
		}
		ta.lookupCalls++
		ta.mu.Unlock()
		if fresh {
			return f, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return LookupResults{}, ctx.Err()
		}
	}
}

// jsonRoundTrip copies a result as a real response would.
func jsonRoundTrip(sent *cluster.LookupResult) *cluster.LookupResult {
	own := new(cluster.LookupResult)
	text, err := json.Marshal(sent)
	if err == nil {
		err = json.Unmarshal(text, own)
	}
	if err != nil {
		panic(err)
	}
	return own
}

// Turn grants every restart immediately, unless restartSlots blocks it.
func (ta *testAgent) Turn(ctx context.Context, _, _ cluster.ID, _ func(string)) error {
	if ta.restartSlots != nil {
		select {
		case <-ta.restartSlots:
		case <-ctx.Done():
		}
	}
	return ta.reach(ctx, "before turn")
}

// Forebears follows the chain in the environment's allocations.
func (ta *testAgent) Forebears(ctx context.Context, _, alloc cluster.ID, index uint64) ([]cluster.PreviousAlloc, uint64, error) {
	for {
		if err := ta.reach(ctx, "before forebears"); err != nil {
			return nil, 0, err
		}
		ta.mu.Lock()
		line := cluster.PreviousAllocs(ta.allocs[alloc], func(id cluster.ID) *cluster.Allocation { return ta.allocs[id] }, ta.serverNode)
		at, changed := ta.index, ta.updated
		ta.mu.Unlock()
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

// serverNode returns a node as the servers know it. All except lostNode are ready.
func (e *testEnv) serverNode(id cluster.ID) *cluster.Node {
	if id == lostNode {
		return nil
	}
	return &cluster.Node{ID: id, Status: cluster.NodeStatusReady}
}

// lostNode is a node that the servers have removed.
var lostNode = cluster.ID{66}

// Heritage returns the result of remoteDisk.
func (ta *testAgent) Heritage(ctx context.Context, alloc cluster.ID) (io.ReadCloser, error) {
	if err := ta.reach(ctx, "before heritage"); err != nil {
		return nil, err
	}
	ta.mu.Lock()
	defer ta.mu.Unlock()
	if ta.remoteDisk == nil {
		return nil, cluster.Errorf(cluster.CodeNotFound, "there is nothing")
	}
	return ta.remoteDisk(alloc)
}

// store sets the servers' result for a lookup.
func (e *testEnv) store(q cluster.Lookup, found *cluster.LookupResult) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.stored == nil {
		e.stored = map[cluster.Lookup]*cluster.LookupResult{}
	}
	e.stored[q] = found
	e.index++
	close(e.updated)
	e.updated = make(chan struct{})
}

func (ta *testAgent) Report(ctx context.Context, _ cluster.ID, updates []cluster.AllocUpdate) error {
	if err := ta.reach(ctx, "before report"); err != nil {
		return err
	}
	ta.mu.Lock()
	ta.reports++
	for _, u := range updates {
		ta.reported = append(ta.reported, u)
		if a := ta.allocs[u.ID]; a != nil {
			next := *a
			next.ClientStatus, next.TaskStates, next.Passing = u.ClientStatus, u.TaskStates, u.Passing
			next.Health, next.HealthTime = u.Health, u.HealthTime
			next.NetworkStatus = cmp.Or(u.NetworkStatus, next.NetworkStatus)
			ta.allocs[u.ID] = next.WithDetails(func(r *cluster.AllocationExtra) { r.ClientDescription = u.ClientDescription })
		}
	}
	ta.mu.Unlock()
	if !ta.crashPoint("after report") {
		return blockUntilKilled(ctx)
	}
	return nil
}

// putAlloc adds or updates an allocation on the servers.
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

// alloc returns the servers' copy of the allocation.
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

// sleep advances the fake clock by d and waits until all goroutines are idle.
func sleep(d time.Duration) {
	synctest.Sleep(d)
}

// testAlloc returns an allocation of a job with the named tasks.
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

// taskState returns the reported state of a task.
func taskState(t *testing.T, a *cluster.Allocation, name string) cluster.TaskState {
	t.Helper()
	if s := a.Task(name); s != nil {
		return *s
	}
	t.Fatalf("allocation %s has no state for task %q", a.ID, name)
	return cluster.TaskState{}
}

// eventTypes lists the types of a task's events.
func eventTypes(s cluster.TaskState) string {
	var all []string
	for _, e := range s.Events {
		all = append(all, e.Type.String())
	}
	return strings.Join(all, ", ")
}

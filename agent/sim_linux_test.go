package agent

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/gossip/gossiptest"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

// This file simulates a whole agent in a testing/synctest bubble: server, Raft, HTTP, client and
// journals, built by the real openAgent. It uses in-memory listeners, a fake driver and no
// supervisor. An hour of changes, crashes and restarts takes a few seconds.
//
//   - Real files (Raft log, snapshots, journals) are fine: fake time stands still during a system
//     call.
//   - Real sockets are not, because a network read never counts as blocked. Listeners therefore use
//     net.Pipe.
//   - Everything must be created and stopped inside the bubble: Raft through its Shutdown future,
//     an http.Server through Shutdown with a timeout and then Close, an http.Client by closing its
//     peer. A leaked goroutine fails the test, which is a large part of its value.
//   - The seed determines the actions, but not Raft's or the agent's randomness or the goroutine
//     order. A failing seed (-bubble.seed) often fails again, but not always.

var simSeed = flag.Uint64("bubble.seed", 0, "run the simulated hour with this seed only")

// tmpfsDir is t.TempDir on tmpfs, if the host has one with free space. A simulation calls fsync
// thousands of times and never loses the page cache, so a disk would only add waiting.
func tmpfsDir(t testing.TB) string {
	const tmpfs, minFree = "/dev/shm", 1 << 30
	var fs unix.Statfs_t
	if err := unix.Statfs(tmpfs, &fs); err != nil || fs.Bavail*uint64(fs.Bsize) < minFree {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(tmpfs, "cluster-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// simNode is a simulated host and its agent. Time is fake, and the Raft log and journals are real
// files. Tasks outlive the agent, as they do under a supervisor.
type simNode struct {
	t         testing.TB
	rng       *rand.Rand
	dir       datadir.Dir
	log       *strings.Builder
	listeners map[string]*memconn.Listener // of the current agent, by address
	client    *api.Client
	stop      func() // stops the agent
	driver    *fakeDriver
	jobs      map[string]*cluster.Job // the desired jobs, without stopped ones
}

// fakeDriver runs tasks that do nothing, and checks that a job never has too many.
type fakeDriver struct {
	t         testing.TB
	mu        sync.Mutex // guards the fields below
	tasks     map[string]*fakeTask
	launches  map[string]int // runs per launch of the job "tick", whose tasks exit at once
	limit     map[string]int // the current maximum of running tasks per job
	stopDelay time.Duration  // how long a task takes to exit after a signal
}

type fakeTask struct {
	job        string
	startedAt  time.Time
	signaledAt time.Time // zero if not signaled yet
	exit       driver.Exit
	done       chan struct{} // closed on exit
}

func (task *fakeTask) isRunning() bool {
	select {
	case <-task.done:
		return false
	default:
		return true
	}
}

func (d *fakeDriver) Fingerprint(context.Context) cluster.DriverState {
	return cluster.DriverState{Detected: true, Healthy: true}
}

func (d *fakeDriver) Start(_ context.Context, t driver.Task, _ func(string)) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tasks[t.ID] != nil {
		return nil
	}
	task := &fakeTask{job: t.JobID, startedAt: time.Now(), done: make(chan struct{})}
	d.tasks[t.ID] = task
	if strings.HasPrefix(t.JobID, "tick/") {
		task.exit.At = time.Now()
		close(task.done)
		d.launches[t.JobID]++
		return nil
	}
	if running := d.runningTasksLocked(t.JobID); running > d.limit[t.JobID] {
		d.t.Errorf("%d tasks of %s run at once, want at most %d", running, t.JobID, d.limit[t.JobID])
	}
	return nil
}

func (d *fakeDriver) runningTasksLocked(job string) (n int) {
	for _, task := range d.tasks {
		if task.job == job && task.isRunning() {
			n++
		}
	}
	return n
}

func (d *fakeDriver) runningTasks(job string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.runningTasksLocked(job)
}

func (d *fakeDriver) task(id string) *fakeTask {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.tasks[id]
}

func (d *fakeDriver) Wait(ctx context.Context, id string) (driver.Exit, error) {
	task := d.task(id)
	if task == nil {
		return driver.Exit{}, driver.ErrUnknown
	}
	select {
	case <-task.done:
		return task.exit, nil
	case <-ctx.Done():
		return driver.Exit{}, context.Cause(ctx)
	}
}

// exitTask makes a task exit if it is still running.
func (d *fakeDriver) exitTask(task *fakeTask, exit driver.Exit) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if task.isRunning() {
		exit.At = time.Now()
		task.exit = exit
		close(task.done)
	}
}

func (d *fakeDriver) Signal(_ context.Context, id, _ string) error {
	task := d.task(id)
	if task == nil {
		return driver.ErrUnknown
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	task.signaledAt = time.Now()
	time.AfterFunc(d.stopDelay, func() { d.exitTask(task, driver.Exit{Signal: 15}) })
	return nil
}

func (d *fakeDriver) Destroy(_ context.Context, id string) error {
	if task := d.task(id); task != nil {
		d.exitTask(task, driver.Exit{Signal: 9})
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.tasks, id)
	return nil
}

func (d *fakeDriver) Stats(context.Context, string) (driver.Stats, error) {
	return driver.Stats{}, driver.ErrUnknown
}

// crashRandomTask makes one running task fail.
func (d *fakeDriver) crashRandomTask(rng *rand.Rand) {
	d.mu.Lock()
	var ids []string
	for id, task := range d.tasks {
		if task.isRunning() {
			ids = append(ids, id)
		}
	}
	d.mu.Unlock()
	if len(ids) > 0 {
		slices.Sort(ids)
		d.exitTask(d.task(ids[rng.IntN(len(ids))]), driver.Exit{Code: 1})
	}
}

// noSupervisor is a stub, since fake tasks need no parent process.
type noSupervisor struct{}

func (noSupervisor) Mode() supervise.Mode        { return supervise.Mode{} }
func (noSupervisor) Ready(context.Context) error { return nil }
func (noSupervisor) ForwardExits(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// options returns the options of the simulated agent.
func (s *simNode) options() options {
	settings := config.Default(false, os.Getenv)
	settings.Name = "bubble"
	settings.Bootstrap, settings.Bind, settings.DataDir = true, "127.0.0.1", string(s.dir)
	settings.Server.Enabled, settings.Client.Enabled = config.RoleOn, config.RoleOn
	settings.Client.CPUTotalCompute, settings.Client.MemoryTotalMB, settings.Client.DiskTotalMB = 4000, 4000, 100_000
	return options{cfg: settings, dir: s.dir, logger: slog.New(slog.NewTextHandler(s.log, nil)),
		supervisor: noSupervisor{}, drivers: map[string]driver.Driver{"raw_exec": s.driver}, listen: s.listen,
		gossipTransport: gossiptest.New(1).Open(netip.MustParseAddrPort("127.0.0.1:4648")), simulated: true}
}

// start opens the agent as `cluster agent` does, and runs it until stop is called.
func (s *simNode) start() {
	s.t.Helper()
	s.listeners = map[string]*memconn.Listener{}
	r, err := openAgent(s.t.Context(), s.options())
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	client, err := api.New(api.Config{HTTP: s.listeners["127.0.0.1:4646"].HTTPClient()})
	if err != nil {
		s.t.Fatal(err)
	}
	s.client = client
	s.stop = func() {
		cancel()
		if err := <-done; err != nil {
			s.t.Errorf("run agent: %v", err)
		}
		client.Close()
	}
}

func (s *simNode) listen(_, address string) (net.Listener, error) {
	s.listeners[address] = memconn.Listen(address)
	return s.listeners[address], nil
}

// randomJob returns a service job with a random command, so that registering it replaces its tasks.
func (s *simNode) randomJob(id string) *cluster.Job {
	job := cluster.DefaultJob(cluster.JobTypeService)
	job.ID, job.Name, job.Datacenters = id, id, []string{"*"}
	group := cluster.DefaultGroup(&job)
	group.Name, group.Count = "app", 1+s.rng.IntN(4)
	group.RestartPolicy.Attempts, group.RestartPolicy.Interval, group.RestartPolicy.Delay = s.rng.IntN(3), time.Minute, time.Second
	group.RestartPolicy.Mode = "fail"
	group.ReschedulePolicy.Unlimited, group.ReschedulePolicy.Delay = true, 5*time.Second
	group.ReschedulePolicy.DelayFunction = "constant"
	task := cluster.DefaultTask(&group)
	task.Name, task.Driver = "main", "raw_exec"
	task.Config = map[string]any{"command": fmt.Sprintf("/bin/app-%d", s.rng.IntN(1000))}
	task.Resources.CPU, task.Resources.MemoryMB = 100, 100
	group.Tasks = []cluster.Task{task}
	job.Update.MaxParallel = 1 + s.rng.IntN(2)
	job.TaskGroups = []cluster.TaskGroup{group}
	return &job
}

// register submits a job. It sets the job's task limit to the larger count of both versions plus
// the surge of a rolling update.
func (s *simNode) register(job *cluster.Job) {
	s.t.Helper()
	s.driver.mu.Lock()
	before := s.driver.runningTasksLocked(job.ID)
	if old := s.jobs[job.ID]; old != nil {
		before = max(before, old.TaskGroups[0].Count)
	}
	s.driver.limit[job.ID] = max(before, job.TaskGroups[0].Count) + job.Update.MaxParallel
	s.driver.mu.Unlock()
	if _, err := s.client.RegisterJob(s.t.Context(), job, api.RegisterOptions{}); err != nil {
		s.t.Fatalf("register %s: %v", job.ID, err)
	}
	s.jobs[job.ID] = job
}

// registerPeriodicJob registers a job that launches every minute.
func (s *simNode) registerPeriodicJob() {
	job := s.randomJob("tick")
	job.Type, job.Periodic = cluster.JobTypeBatch, &cluster.PeriodicConfig{Enabled: true, Specs: []string{"* * * * *"}}
	job.Update = cluster.UpdateStrategy{}
	job.TaskGroups[0].Count, job.TaskGroups[0].Update, job.TaskGroups[0].Migrate = 1, nil, nil
	job.TaskGroups[0].ReschedulePolicy, job.TaskGroups[0].RestartPolicy = nil, cluster.RestartPolicy{Attempts: 0, Interval: time.Hour, Delay: time.Second, Mode: "fail"}
	if _, err := s.client.RegisterJob(s.t.Context(), job, api.RegisterOptions{}); err != nil {
		s.t.Fatalf("register tick: %v", err)
	}
}

// checkPeriodicJob stops the periodic job and checks that each slot ran once or was reported as
// missed.
func (s *simNode) checkPeriodicJob() {
	ctx := s.t.Context()
	if _, err := s.client.DeregisterJob(ctx, "tick", false, api.Query{}); err != nil {
		s.t.Fatalf("stop tick: %v", err)
	}
	<-time.After(10 * time.Second) // let the last launch finish
	summary, _, err := s.client.JobSummary(ctx, "tick", api.Query{})
	if err != nil {
		s.t.Fatalf("read tick: %v", err)
	}
	launches, start := summary.Launches, time.Unix(0, summary.Launches.Since).Unix()
	slots := int(launches.Last/60 - start/60)
	s.t.Logf("%d slots, %d of them missed", slots, launches.Missed)
	if len(s.driver.launches)+int(launches.Missed) != slots || summary.Children.Dead != len(s.driver.launches) || len(s.driver.launches) < 50 {
		s.t.Errorf("%d slots: %d ran and %d were missed, want each counted once and at least 50 runs: %+v", slots, len(s.driver.launches), launches.Missed, summary)
	}
	for id, times := range s.driver.launches {
		if times != 1 {
			s.t.Errorf("got %s ran %d times, want once", id, times)
		}
	}
}

// randomAction changes a job, crashes a task, restarts the agent or changes the stop delay.
func (s *simNode) randomAction() {
	id := fmt.Sprintf("job-%d", s.rng.IntN(4))
	switch n := s.rng.IntN(10); {
	case n < 3:
		s.register(s.randomJob(id))
	case n < 4 && s.jobs[id] != nil:
		if _, err := s.client.DeregisterJob(s.t.Context(), id, s.rng.IntN(2) == 0, api.Query{}); err != nil {
			s.t.Fatalf("stop %s: %v", id, err)
		}
		delete(s.jobs, id)
	case n < 8:
		s.driver.crashRandomTask(s.rng)
	case n < 9:
		s.stop()
		for range s.rng.IntN(3) {
			s.sleepUpTo(20)
			s.driver.crashRandomTask(s.rng)
		}
		s.start()
	default:
		s.driver.mu.Lock()
		s.driver.stopDelay = time.Duration(s.rng.IntN(4000)) * time.Millisecond
		s.driver.mu.Unlock()
	}
}

// sleepUpTo sleeps for a random time of up to the given seconds.
func (s *simNode) sleepUpTo(seconds int) {
	<-time.After(time.Duration(s.rng.IntN(seconds*1000)) * time.Millisecond)
}

// checkConverged describes a difference from the desired state, or returns "" if there is none.
func (s *simNode) checkConverged() string {
	ctx := s.t.Context()
	for n := range 4 {
		id, count := fmt.Sprintf("job-%d", n), 0
		if job := s.jobs[id]; job != nil {
			count = job.TaskGroups[0].Count
		}
		if tasks := s.driver.runningTasks(id); tasks != count {
			return fmt.Sprintf("%d tasks of %s run, want %d", tasks, id, count)
		}
		allocs, _, err := s.client.JobAllocations(ctx, id, true, api.Query{})
		if err != nil {
			return err.Error()
		}
		running := 0
		for i := range allocs {
			if allocs[i].ClientStatus == cluster.ClientRunning {
				running++
			}
		}
		if running != count {
			return fmt.Sprintf("%d allocations of %s are reported running, want %d", running, id, count)
		}
	}
	evals, _, err := s.client.Evaluations(ctx, api.Query{})
	if err != nil {
		return err.Error()
	}
	for _, eval := range evals {
		if !eval.Done() {
			return fmt.Sprintf("evaluation %s of %s is %s", eval.ID, eval.JobID, eval.Status)
		}
	}
	return ""
}

// TestSimulatedHourConverges simulates an hour in which jobs are registered, changed and stopped,
// tasks crash and the agent restarts. No job may exceed its count plus the update surge, each
// periodic slot must run once or be reported as missed, the state must converge, and no goroutine
// may leak.
func TestSimulatedHourConverges(t *testing.T) {
	testhost.Slow(t)
	seeds := []uint64{1, rand.Uint64()}
	if *simSeed != 0 {
		seeds = []uint64{*simSeed}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprintf("seed %d", seed), func(t *testing.T) {
			log, dir := new(strings.Builder), tmpfsDir(t)
			defer func() {
				if t.Failed() {
					t.Logf("reproduce with -bubble.seed=%d; the agent's log:\n%s", seed, log)
				}
			}()
			synctest.Test(t, func(t *testing.T) { simulateHour(t, seed, dir, log) })
		})
	}
}

func simulateHour(t *testing.T, seed uint64, path string, log *strings.Builder) {
	dir, err := datadir.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	b := &simNode{t: t, rng: rand.New(rand.NewPCG(seed, 0)), dir: dir, log: log, jobs: map[string]*cluster.Job{},
		driver: &fakeDriver{t: t, tasks: map[string]*fakeTask{}, limit: map[string]int{}, launches: map[string]int{}, stopDelay: time.Second}}
	b.start()
	b.registerPeriodicJob()
	for start := time.Now(); time.Since(start) < time.Hour; b.sleepUpTo(60) {
		b.randomAction()
	}
	b.checkPeriodicJob()
	last := ""
	for range 20 {
		<-time.After(time.Minute)
		if last = b.checkConverged(); last == "" {
			break
		}
	}
	if last != "" {
		t.Errorf("not converged 20 minutes after the last change: %s", last)
	}
	if warnings := strings.Count(log.String(), "level=WARN") + strings.Count(log.String(), "level=ERROR") -
		strings.Count(log.String(), "launches missed"); warnings > 0 {
		t.Errorf("the agent logged %d warnings or errors, want none", warnings)
	}
	b.stop()
	for _, task := range b.driver.tasks {
		b.driver.exitTask(task, driver.Exit{})
	}
}

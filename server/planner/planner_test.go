package planner

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// testState is a state store without Raft, to which the test applies commands sequentially.
type testState struct {
	t     testing.TB
	store *state.Store
	mu    sync.Mutex // guards index and serializes commands
	index uint64
}

func newTestState(t testing.TB) *testState { return &testState{t: t, store: state.New(), index: 10} }

func (l *testState) Snapshot() *state.Snapshot { return l.store.Snapshot() }

// apply applies a command that must succeed.
func (l *testState) apply(command state.Command) state.Result {
	l.t.Helper()
	result, err := l.Apply(l.t.Context(), command)
	if err != nil {
		l.t.Fatal(err)
	}
	return result
}

// Apply implements Config.Apply.
func (l *testState) Apply(_ context.Context, command state.Command) (state.Result, error) {
	text, err := state.Encode(command)
	if err != nil {
		return state.Result{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index++
	results, err := l.store.Apply(l.index, text)
	if err != nil {
		return state.Result{}, err
	}
	return results[0], results[0].Err
}

// planner returns a Planner for the state, without gossip, and its log. The log is complete once
// the planner has stopped.
func (l *testState) planner() (*Planner, *strings.Builder) {
	log := new(strings.Builder)
	p := New(Config{Store: l.store, Snapshot: l.Snapshot, Apply: l.Apply, Understood: func(state.Kind) error { return nil }, Logger: slog.New(slog.NewTextHandler(log, nil)),
		Acknowledged: func(cluster.ID) time.Time { return time.Time{} },
		Services:     func(string) []netip.AddrPort { return nil },
		Measure: func(context.Context, *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
			return use, nil
		},
		Members: func() map[cluster.ID]cluster.Member { return nil }, MembersChanged: func() <-chan struct{} { return nil },
		Persevere: func(ctx context.Context, what string, part func(context.Context) error) {
			if err := part(ctx); err != nil && ctx.Err() == nil {
				l.t.Errorf("%s: %v", what, err)
			}
		}})
	p.overlay.reset()
	return p, log
}

// register submits a job, as the API does.
func (l *testState) register(job *cluster.Job) {
	l.t.Helper()
	now := time.Now()
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, now)
	l.apply(&state.RegisterJob{At: now.UnixNano(), Job: job, Eval: &eval})
}

var nodeID = cluster.ID{0xaa, 1, 2, 3, 4, 5, 0x46, 7, 0x88}

// newNode returns a node that is eligible for allocations.
func newNode(id cluster.ID, name string) *cluster.Node {
	n := &cluster.Node{ID: id, Name: name, Datacenter: "dc1", NodePool: "default", HTTPAddr: "127.0.0.1:4646",
		Attributes: map[string]string{"os.name": "linux"}, SchedulingEligibility: cluster.NodeEligible,
		Drivers: map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true}}}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 4000, 8000, 50000
	return n
}

// newJob returns a job of count allocations, each with the given number of MHz and MB.
func newJob(id string, count, share int) *cluster.Job {
	job := cluster.DefaultJob(cluster.JobTypeService)
	job.ID, job.Name, job.Namespace, job.Datacenters = id, id, cluster.DefaultNamespace, []string{"*"}
	group := cluster.DefaultGroup(&job)
	group.Name, group.Count = "app", count
	task := cluster.DefaultTask(&group)
	task.Name, task.Driver, task.Config = "main", "raw_exec", map[string]any{"command": "/bin/true"}
	task.Resources.CPU, task.Resources.MemoryMB = share, share
	group.Tasks = []cluster.Task{task}
	job.TaskGroups = []cluster.TaskGroup{group}
	return &job
}

// place commits one allocation of the job for the evaluation, on the node that readyNode creates.
func (l *testState) place(job string, eval cluster.Evaluation, ports ...cluster.AllocatedPort) *cluster.Allocation {
	l.t.Helper()
	sn := l.Snapshot()
	planned := sn.Job("default", job)
	eval.Status = cluster.EvalComplete
	l.apply(&state.CommitPlan{At: 1, Seed: eval.ID, Plan: cluster.Plan{Namespace: "default", JobID: job, CreateIndex: planned.CreateIndex, Version: planned.Version,
		SnapshotIndex: sn.Index(), Eval: eval, Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app", Ports: ports}}}})
	for alloc := range l.Snapshot().AllocsByEval(eval.ID) {
		return alloc
	}
	l.t.Fatal("nothing was placed")
	return nil
}

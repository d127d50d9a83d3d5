package incidents

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/problems"
	"github.com/cluster/cluster/server/state"
)

// testCluster is a real state store with the nodes a and b, whose clock starts at 02:00.
type testCluster struct {
	t      *testing.T
	store  *state.Store
	now    time.Time
	leader Leadership
	extra  []api.Problem // besides those of the state
}

var nodeA, nodeB = cluster.ID{0xa}, cluster.ID{0xb}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, store: state.New(), now: time.Date(2030, 1, 10, 2, 0, 0, 0, time.UTC)}
	c.leader = Leadership{ID: nodeA, Term: 1, Since: c.now}
	c.register(nodeA, "1.0")
	c.register(nodeB, "1.0")
	c.record()
	return c
}

func (c *testCluster) at() int64            { return c.now.UnixNano() }
func (c *testCluster) sn() *state.Snapshot  { return c.store.Snapshot() }
func (c *testCluster) newID() cluster.ID    { return cluster.IDFrom([16]byte{1}, uint32(c.sn().Index())) }
func (c *testCluster) pass(d time.Duration) { c.now = c.now.Add(d) }

func (c *testCluster) apply(commands ...state.Command) state.Result {
	c.t.Helper()
	entry, err := state.EncodeTyped(func() bool { return true }, commands...)
	if err != nil {
		c.t.Fatal(err)
	}
	results, err := c.store.Apply(c.sn().Index()+1, entry)
	if err != nil || results[0].Err != nil {
		c.t.Fatal(err, results)
	}
	return results[0]
}

func (c *testCluster) audit(action, namespace, object string) state.Command {
	command, _ := acl.AuditCommand(cluster.AuditEntry{Number: c.sn().Index(), Time: c.at(), Who: "user ada", Action: action, Namespace: namespace, Object: object})
	return command
}

func (c *testCluster) register(id cluster.ID, version string) {
	n := &cluster.Node{ID: id, Name: fmt.Sprintf("%x", id[0]), Datacenter: "dc1", NodePool: "default", SchedulingEligibility: cluster.NodeEligible,
		Attributes: map[string]string{"cluster.version": version}}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 4000, 8000, 50000
	c.apply(&state.RegisterNode{At: c.at(), Node: n})
	c.setStatus(id, cluster.NodeStatusReady)
}

func (c *testCluster) setStatus(node cluster.ID, status string) {
	c.apply(&state.NodeStatus{At: c.at(), ID: node, Status: status})
}

// newJob returns the service of the project shop.
func newJob(service, kind string, count int) *cluster.Job {
	job := cluster.DefaultJob(kind)
	job.ID, job.Name, job.Namespace, job.Datacenters = "shop-"+service, service, cluster.DefaultNamespace, []string{"*"}
	job.Meta = map[string]string{cluster.MetaComposeProject: "shop"}
	group := cluster.DefaultGroup(&job)
	group.Name, group.Count = "app", count
	task := cluster.DefaultTask(&group)
	task.Name, task.Driver, task.Resources.MemoryMB = "main", "raw_exec", 512
	group.Tasks = []cluster.Task{task}
	job.TaskGroups = []cluster.TaskGroup{group}
	return &job
}

func (c *testCluster) submit(job *cluster.Job) *cluster.Job {
	c.apply(&state.RegisterJob{At: c.at(), Job: job}, c.audit("register job", job.Namespace, job.ID))
	return c.sn().Job(job.Namespace, job.ID)
}

// commit commits a plan for a stored job, and returns the IDs of the allocations that it has placed.
func (c *testCluster) commit(job *cluster.Job, plan cluster.Plan) (ids []cluster.ID) {
	c.t.Helper()
	plan.Eval = job.NewEval(c.newID(), cluster.TriggerJobRegister, c.now)
	c.apply(&state.UpsertEvals{At: c.at(), Evals: []cluster.Evaluation{plan.Eval}})
	plan.Eval = *c.sn().Eval(plan.Eval.ID)
	plan.Eval.Status = cluster.EvalComplete
	plan.Namespace, plan.JobID, plan.CreateIndex, plan.Version, plan.SnapshotIndex = job.Namespace, job.ID, job.CreateIndex, job.Version, c.sn().Index()
	for i := range plan.Places {
		plan.Places[i].TaskGroup = "app"
	}
	c.apply(&state.CommitPlan{At: c.at(), Seed: plan.Eval.ID, Plan: plan})
	for a := range c.sn().AllocsByEval(plan.Eval.ID) {
		ids = append(ids, a.ID)
	}
	if len(ids) != len(plan.Places) {
		c.t.Fatalf("%d of %d placements were applied", len(ids), len(plan.Places))
	}
	return ids
}

// start places an allocation of a stored job, and starts its task.
func (c *testCluster) start(job *cluster.Job, p cluster.Placement) cluster.ID {
	id := c.commit(job, cluster.Plan{Places: []cluster.Placement{p}})[0]
	c.report(id, started)
	return id
}

var (
	started       = cluster.TaskEvent{Type: cluster.EventStarted}
	killing       = cluster.TaskEvent{Type: cluster.EventKilling}
	restarting    = cluster.TaskEvent{Type: cluster.EventRestarting}
	notRestarting = cluster.TaskEvent{Type: cluster.EventNotRestarting}
	oomKilled     = cluster.TaskEvent{Type: cluster.EventTerminated, Details: &cluster.EventDetails{ExitCode: 137, Signal: 9, OOMKilled: true}}
)

func exited(code int) cluster.TaskEvent {
	return cluster.TaskEvent{Type: cluster.EventTerminated, Details: &cluster.EventDetails{ExitCode: code}}
}

// report adds events to an allocation's task. The last one decides its state.
func (c *testCluster) report(id cluster.ID, events ...cluster.TaskEvent) {
	task, status := cluster.TaskState{Name: "main", StartedAt: c.at()}, cluster.ClientRunning
	if old := c.sn().Alloc(id).Task("main"); old != nil {
		task = *old
	}
	for _, e := range events {
		c.pass(time.Millisecond)
		e.Time = c.at()
		task.Events = task.AddEvent(e)
	}
	switch events[len(events)-1].Type {
	case cluster.EventRestarting:
		task.State, task.Restarts = cluster.TaskPending, task.Restarts+1
	case cluster.EventNotRestarting:
		task.State, task.Failed, task.FinishedAt, status = cluster.TaskDead, true, c.at(), cluster.ClientFailed
	case cluster.EventTerminated:
		task.State, task.FinishedAt, status = cluster.TaskDead, c.at(), cluster.ClientComplete
	default:
		task.State = cluster.TaskRunning
	}
	c.apply(&state.ReportAllocs{At: c.at(), Updates: []cluster.AllocUpdate{{ID: id, ClientStatus: status, TaskStates: []cluster.TaskState{task}}}})
}

func (c *testCluster) input() Input {
	found := problems.Find(problems.Input{Now: c.now, Snapshot: c.sn()})
	return Input{Now: c.now, ClusterTime: c.now, Snapshot: c.sn(), Problems: append(found, c.extra...), Leader: c.leader}
}

// record stores what a leader that knows only the state would. A second look must find nothing new.
func (c *testCluster) record() {
	c.t.Helper()
	for again := range 2 {
		h := readHistory(c.sn())
		swaps := h.swapsTo(observe(h, c.input()), c.sn())
		if len(swaps) == 0 {
			return
		}
		if again > 0 {
			c.t.Fatalf("without a change, %s is written again:\n%s\n%s", swaps[0].Key, swaps[0].Old, swaps[0].New)
		}
		c.apply(&state.SwapMeta{At: c.at(), Swaps: swaps})
	}
}

func (c *testCluster) list(f api.IncidentFilter) api.IncidentList {
	return List(c.sn(), f, c.now, func(api.Incident) bool { return true })
}

func describe(i api.Incident) string {
	text := i.Start.Format("15:04-")
	if !i.End.IsZero() {
		text += i.End.Format("15:04")
	}
	if i.CausedBy != "" {
		text = "  " + text
	}
	text = strings.TrimSuffix(fmt.Sprintf("%s %s %s: %s", text, i.Kind, i.Title, i.Cause), ": ")
	if i.Count != 1 {
		text += fmt.Sprintf(" x%d", i.Count)
	}
	return strings.TrimSuffix(text+" by "+i.User, " by ")
}

// expect records, and compares all incidents with want.
func (c *testCluster) expect(want ...string) []api.Incident {
	c.t.Helper()
	c.record()
	all := c.list(api.IncidentFilter{}).Incidents
	var got []string
	for _, i := range all {
		got = append(got, describe(i))
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	return all
}

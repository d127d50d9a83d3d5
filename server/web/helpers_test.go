package web

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// testAPI is the real API with a real state store and a fake node, without Raft.
type testAPI struct {
	t           testing.TB
	store       *state.Store
	mu          sync.Mutex // guards index and the order of commands
	index       uint64
	plainState  atomic.Bool // typed fields are not stored, as with an older server
	leader      atomic.Pointer[server.Leadership]
	node        http.Handler // what Reach forwards to; nil means unreachable
	forward     ForwardFunc  // overrides node if not nil
	client      *api.Client
	url         string
	handler     http.Handler
	reports     chan []cluster.AllocUpdate
	beforeApply func(state.Command) // called before a command is applied, if not nil
	onBarrier   func()              // called during Barrier, if not nil
	auditLog    acl.AuditLog
	renewals    vars.Renewals

	authority   func() *pki.Authority
	clockOffset time.Duration // of the cluster's time from the local clock
}

var (
	nodeID  = cluster.ID{0xaa, 1, 2, 3, 4, 5, 0x46, 7, 0x88}
	otherID = cluster.ID{0xbb, 1, 2, 3, 4, 5, 0x46, 7, 0x88}
)

// newTestAPI returns a testAPI that listens on a real socket.
func newTestAPI(t testing.TB) *testAPI {
	t.Helper()
	w := newUnlistenedAPI(t)
	server := httptest.NewServer(w.handler)
	t.Cleanup(server.Close)
	w.url = server.URL
	client, err := api.New(api.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	w.client = client
	return w
}

// newUnlistenedAPI returns a testAPI that is reachable only through its handler.
func newUnlistenedAPI(t testing.TB) *testAPI {
	t.Helper()
	w := &testAPI{t: t, store: state.New(), index: 10, reports: make(chan []cluster.AllocUpdate, 10)}
	w.authority = sync.OnceValue(func() *pki.Authority {
		authority, err := pki.NewAuthority(nodeID)
		if err != nil {
			panic(err)
		}
		return authority
	})
	w.leader.Store(&server.Leadership{ID: nodeID, Address: "127.0.0.1:4647", Self: true, Peers: []string{"127.0.0.1:4647"}})
	w.handler = NewHandler(Config{
		ID:   nodeID,
		Core: w, Keeper: w, Reach: w.Reach, Logger: slog.New(slog.DiscardHandler), Version: "0.0.1", CheckTasks: checkFakeTasks,
		Self: func() api.Agent {
			return api.Agent{Config: map[string]any{"Region": "global"}, Stats: map[string]map[string]string{"nomad": {"leader": "true"}}}
		},
		Figures: func() []figure.Sample {
			return []figure.Sample{{Name: "cluster_client_lost_total", Help: "Lost.", Total: true, Value: 3},
				{Name: "cluster_client_busy", Value: 1, Labels: map[string]string{"task": "a"}}, {Name: "cluster_client_busy", Value: 2, Labels: map[string]string{"task": "b"}}}
		},
		Members: func() api.Members {
			return api.Members{ServerName: "one", ServerRegion: "global", ServerDC: "dc1", Members: []api.Member{}}
		},
		Health: func() api.Health {
			return api.Health{Server: &api.HealthState{OK: true, Message: "ok"}, Client: &api.HealthState{Message: "no supervisor"}}
		},
	})
	return w
}

func (a *testAPI) Snapshot() *state.Snapshot { return a.store.Snapshot() }
func (a *testAPI) Store() *state.Store       { return a.store }
func (a *testAPI) Barrier(context.Context) error {
	if a.onBarrier != nil {
		a.onBarrier()
	}
	return nil
}
func (a *testAPI) Leadership() server.Leadership { return *a.leader.Load() }

// SealSecret and OpenSecret encrypt as a server does.
func (a *testAPI) SealSecret(purpose string, secret []byte) ([]byte, error) {
	return a.authority().SealSecret(purpose, secret)
}

// RenewLock records renewals as a leader does. Only tests revoke locks.
func (a *testAPI) RenewLock(id string) bool { return a.renewals.Renew(id, time.Now()) }

// WaitForReplication has no other servers to wait for.
func (a *testAPI) WaitForReplication(context.Context, uint64) {}

func (a *testAPI) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	return a.authority().OpenSecret(purpose, sealed)
}

func (a *testAPI) Time() time.Time               { return time.Now().Add(a.clockOffset) }
func (a *testAPI) Collect(context.Context) error { return nil }

// Preview plans on the current state, with no plans in flight.
func (a *testAPI) Preview(sn *state.Snapshot, job *cluster.Job, eval *cluster.Evaluation) scheduler.Preview {
	return a.PreviewWithVolumes(sn, job, eval, nil)
}

func (a *testAPI) PreviewWithVolumes(sn *state.Snapshot, job *cluster.Job, eval *cluster.Evaluation, counts map[cluster.ID]int) scheduler.Preview {
	in := scheduler.Input{Now: time.Unix(100, 0), Eval: eval, Job: job, Allocs: slices.Collect(sn.AllocsByJob(job.Namespace, job.ID)),
		Deployment: sn.LatestDeployment(job.Namespace, job.ID), SnapshotIndex: sn.Index(), Config: sn.SchedulerConfigOf(job.NodePool), VolumeCounts: counts}
	for node, used := range sn.Usages() {
		in.Nodes = append(in.Nodes, scheduler.Node{Node: node, Used: used.Capacity, Ports: used.Ports})
	}
	addPreemption(&in, sn)
	return scheduler.DryRun(in)
}

// Moves moves each allocation to its own node.
func (a *testAPI) Moves(sn *state.Snapshot, jobs []*cluster.Job) (moves []cluster.Move, _ []cluster.RebalanceSkip) {
	for _, job := range jobs {
		for a := range sn.AllocsByJob(job.Namespace, job.ID) {
			moves = append(moves, cluster.Move{Namespace: job.Namespace, JobID: job.ID, AllocID: a.ID, FromID: a.NodeID, ToID: a.NodeID})
		}
	}
	return moves, nil
}

func (a *testAPI) StoresTypedFields() bool { return !a.plainState.Load() }

func (a *testAPI) Apply(ctx context.Context, command state.Command) (state.Result, error) {
	commands, err := a.auditLog.WithEntry(ctx, a.Snapshot(), a.Snapshot().WrapForAdmission(command), time.Now().UnixNano())
	if err != nil {
		return state.Result{}, err
	}
	text, err := state.EncodeTyped(a.StoresTypedFields, commands...)
	if err != nil {
		return state.Result{}, err
	}
	if a.beforeApply != nil {
		a.beforeApply(command)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.index++
	results, err := a.store.Apply(a.index, text)
	if err != nil {
		return state.Result{}, err
	}
	return results[0], results[0].Err
}

// apply applies a command that must succeed.
func (a *testAPI) apply(command state.Command) state.Result {
	a.t.Helper()
	result, err := a.Apply(context.Background(), command)
	if err != nil {
		a.t.Fatal(err)
	}
	return result
}

func (a *testAPI) Reach(id cluster.ID) (ForwardFunc, error) {
	if a.forward != nil {
		return a.forward, nil
	}
	if a.node == nil {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "No path to node %s", id)
	}
	return Local(a.node), nil
}

func (a *testAPI) Register(ctx context.Context, node *cluster.Node) error {
	if _, err := a.Apply(ctx, &state.RegisterNode{At: 1, Node: node}); err != nil {
		return err
	}
	_, err := a.Apply(ctx, &state.NodeStatus{At: 1, ID: node.ID, Status: cluster.NodeStatusReady})
	return err
}

func (a *testAPI) Renew(ctx context.Context, forget *state.DeleteNode, node *cluster.Node) (state.Result, error) {
	result, err := a.Apply(ctx, forget)
	if err == nil {
		err = a.Register(ctx, node)
	}
	return result, err
}

func (a *testAPI) Report(ctx context.Context, _ cluster.ID, updates []cluster.AllocUpdate) error {
	a.reports <- updates
	_, err := a.Apply(ctx, &state.ReportAllocs{At: 1, Updates: updates})
	return err
}

// newNode returns a schedulable node.
func newNode(id cluster.ID, name string) *cluster.Node {
	n := &cluster.Node{ID: id, Name: name, Datacenter: "dc1", NodePool: "default", HTTPAddr: "127.0.0.1:4646",
		Attributes: map[string]string{"os.name": "linux"}, SchedulingEligibility: cluster.NodeEligible,
		Drivers: map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true}}}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 4000, 8000, 50000
	n.NodeResources.NodeNetworks = []cluster.NodeNetwork{{Mode: "host", Device: "lo",
		Addresses: []cluster.NodeAddress{{Family: "ipv4", Alias: "default", Address: "127.0.0.1"}}}}
	return n
}

// jobText returns the JSON of a small job.
func jobText(id string) string {
	return fmt.Sprintf(`{"ID": %q, "Type": "service", "Meta": {"team": %q}, "TaskGroups": [{"Name": "app", "Count": 2,
		"Networks": [{"DynamicPorts": [{"Label": "http"}]}],
		"Services": [{"Name": "web", "PortLabel": "http", "Tags": ["blue", "v1"], "Provider": "nomad"}],
		"Tasks": [{"Name": "main", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}`, id, "team-"+id)
}

// populate registers a node and, in the default namespace, a job with a running allocation whose
// service passes.
func (a *testAPI) populate(jobs ...string) []*cluster.Allocation {
	a.t.Helper()
	if err := a.Register(context.Background(), newNode(nodeID, "one")); err != nil {
		a.t.Fatal(err)
	}
	var placed []*cluster.Allocation
	for _, id := range jobs {
		response := a.register(id)
		placed = append(placed, a.placeAlloc(id, response.EvalID))
	}
	return placed
}

func (a *testAPI) register(id string) api.JobRegisterResponse {
	a.t.Helper()
	var response api.JobRegisterResponse
	_, err := a.client.Put(context.Background(), "/v1/jobs", api.Query{}, json.RawMessage(`{"Job": `+jobText(id)+`}`), &response)
	if err != nil {
		a.t.Fatal(err)
	}
	return response
}

// placeAlloc places one allocation of the job as a plan would, and reports it as running.
func (a *testAPI) placeAlloc(jobID string, evalID cluster.ID) *cluster.Allocation {
	a.t.Helper()
	sn := a.Snapshot()
	job, eval := sn.Job("default", jobID), *sn.Eval(evalID)
	eval.Status = cluster.EvalComplete
	deployment := cluster.Deployment{ID: cluster.IDFrom(evalID, 1), Namespace: "default", JobID: jobID, JobVersion: job.Version,
		JobCreateIndex: job.CreateIndex, Status: cluster.DeploymentRunning, TaskGroups: map[string]cluster.DeploymentGroup{"app": {DesiredTotal: 2}}}
	result := a.apply(&state.CommitPlan{At: 5, Seed: evalID, Plan: cluster.Plan{Eval: eval, Namespace: "default", JobID: jobID,
		CreateIndex: job.CreateIndex, Version: job.Version, SnapshotIndex: sn.Index(),
		Deployments: []cluster.Deployment{deployment},
		Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app", DeploymentID: deployment.ID,
			Ports: []cluster.AllocatedPort{{Label: "http", Value: 20000 + int32(a.index), To: 8080}}}}}})
	if !result.Plan.IsComplete() {
		a.t.Fatalf("the plan was only partly committed: %+v", result.Plan)
	}
	for alloc := range a.Snapshot().AllocsByEval(evalID) {
		a.reportRunning(alloc, 1)
		return a.Snapshot().Alloc(alloc.ID)
	}
	a.t.Fatal("nothing was placed")
	return nil
}

// reportRunning reports the allocation as running. passing is the bit mask of its healthy services.
func (a *testAPI) reportRunning(alloc *cluster.Allocation, passing uint64) {
	a.t.Helper()
	a.apply(&state.ReportAllocs{At: 6, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientRunning, Passing: passing,
		TaskStates: []cluster.TaskState{{Name: "main", State: cluster.TaskRunning, StartedAt: 6, Events: []cluster.TaskEvent{{Type: cluster.EventStarted, Time: 6}}}}}}})
}

// reportComplete returns the command that reports the allocation as complete.
func reportComplete(alloc *cluster.Allocation) state.Command {
	return &state.ReportAllocs{At: 7, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientComplete,
		TaskStates: []cluster.TaskState{{Name: "main", State: cluster.TaskDead, StartedAt: 6, FinishedAt: 7}}}}}
}

// testResponse is the response to a raw request.
type testResponse struct {
	status int
	header http.Header
	body   string
}

// do sends a raw request, after applying edits to it.
func (a *testAPI) do(method, path, body string, edits ...func(*http.Request)) testResponse {
	a.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var reader io.Reader
	if body != "" {
		reader = strings.NewReader(body)
	}
	req, err := http.NewRequestWithContext(ctx, method, a.url+path, reader)
	if err != nil {
		a.t.Fatal(err)
	}
	for _, edit := range edits {
		edit(req)
	}
	transport := &http.Transport{DisableCompression: true, DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		a.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		a.t.Fatal(err)
	}
	return testResponse{resp.StatusCode, resp.Header, string(text)}
}

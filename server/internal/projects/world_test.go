package projects

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

var (
	shop   = Key{"default", "shop"}
	nodeID = cluster.ID{0xa}
	root   = api.ProjectOwner{Name: "user root"}
)

// xorSealer hides a secret from a search of the state, and binds it to its purpose.
type xorSealer struct{}

func xor(text []byte) []byte {
	out := slices.Clone(text)
	for i := range out {
		out[i] ^= 0x55
	}
	return out
}

func (xorSealer) SealSecret(purpose string, secret []byte) ([]byte, error) {
	return xor(append([]byte(purpose+"\x00"), secret...)), nil
}

func (xorSealer) OpenSecret(purpose string, sealed []byte) ([]byte, error) {
	secret, ok := bytes.CutPrefix(xor(sealed), []byte(purpose+"\x00"))
	if !ok {
		return nil, errors.New("sealed for another purpose")
	}
	return secret, nil
}

// world is a state store with one node, the leader's loop, a repository and a registry. Tests act as
// the users and as the runs.
type world struct {
	clockLag time.Duration // how far the leader's clock is behind the cluster time

	t      *testing.T
	store  *state.Store
	checks Checks
	keys   vars.Keys
	stop   func() // ends the leader's term

	mu          sync.Mutex // guards what follows, and the order of commands
	ids         uint32
	head        api.GitHead
	polls       []api.GitRemote
	images      map[string]api.ImageCheck // by qualified name
	imageChecks []api.ImageCheckRequest
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, store: state.New(), head: api.GitHead{Commit: "c1"}, images: map[string]api.ImageCheck{}, stop: func() {}}
	w.keys.Safe = xorSealer{}
	w.registerNode(func(*cluster.Node) {})
	return w
}

// inWorld runs a test with a leader, on a fake clock.
func inWorld(t *testing.T, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.elect()
		defer func() { w.stop() }()
		test(w)
	})
}

// elect starts a new leader, which has nothing but the state.
func (w *world) elect() {
	w.stop()
	ctx, cancel := context.WithCancel(w.t.Context())
	var leader sync.WaitGroup
	leader.Go(func() {
		if err := Deploy(ctx, Config{Store: w.store, Apply: w.admit, ApplyWithoutAdmission: w.apply,
			Sealer: xorSealer{}, Open: w.keys.Open, CallNode: w.callNode, Checks: &w.checks, ClusterTime: func() time.Time { return time.Now().Add(w.clockLag) }, Logger: slog.New(slog.DiscardHandler)}); err != nil {
			w.t.Error(err)
		}
	})
	w.stop = func() {
		cancel()
		leader.Wait()
	}
	synctest.Wait()
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) apply(_ context.Context, command state.Command) (state.Result, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	entry, err := state.EncodeTyped(func() bool { return true }, command)
	if err != nil {
		return state.Result{}, err
	}
	results, err := w.store.Apply(w.store.Snapshot().Index()+1, entry)
	if err != nil {
		return state.Result{}, err
	}
	return results[0], results[0].Err
}

func (w *world) admit(ctx context.Context, command state.Command) (state.Result, error) {
	return w.apply(ctx, w.store.Snapshot().WrapForAdmission(command))
}

func (w *world) commit(command state.Command) {
	w.t.Helper()
	_, err := w.apply(w.t.Context(), command)
	w.must(err)
}

func (w *world) newID() cluster.ID {
	w.ids++
	return cluster.IDFrom([16]byte{1}, w.ids)
}

func (w *world) callNode(_ context.Context, _ cluster.ID, _, url string, body []byte, out any) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if url == api.NodeGitResolve.Path {
		w.polls, *out.(*api.GitHead) = append(w.polls, api.GitRemote{}), w.head
		return json.Unmarshal(body, &w.polls[len(w.polls)-1])
	}
	var r api.ImageCheckRequest
	err := json.Unmarshal(body, &r)
	result := w.images[r.Image]
	if result.Error == "" {
		result.Outdated = slices.DeleteFunc(slices.Clone(r.Deployed), func(digest string) bool { return digest == result.Digest })
	}
	w.imageChecks, *out.(*api.ImageCheck) = append(w.imageChecks, r), result
	return err
}

func (w *world) registerNode(edit func(*cluster.Node)) {
	n := &cluster.Node{ID: nodeID, Name: "a", Datacenter: "dc1", NodePool: "default", SchedulingEligibility: cluster.NodeEligible,
		Attributes: map[string]string{syncjob.GitAttribute: "1"}, Drivers: map[string]cluster.DriverState{syncjob.Driver: {Detected: true, Healthy: true}}}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 40000, 80000, 50000
	edit(n)
	w.commit(&state.RegisterNode{Node: n})
	w.commit(&state.NodeStatus{ID: nodeID, Status: cluster.NodeStatusReady})
}

// pass lets the leader work for a while.
func (w *world) pass(d time.Duration) {
	synctest.Sleep(d)
}

func (w *world) try(key Key, change func(*Edit) error) error {
	e := NewEdit(w.store.Snapshot(), key, time.Now())
	if err := change(e); err != nil {
		return err
	}
	if swaps := e.Swaps(); len(swaps) > 0 {
		w.commit(&state.SwapMeta{Swaps: swaps})
	}
	return nil
}

func (w *world) edit(key Key, change func(*Edit) error) {
	w.t.Helper()
	w.must(w.try(key, change))
	synctest.Wait()
}

func (w *world) write(key Key, r api.ProjectWriteRequest) (response api.ProjectWriteResponse, _ error) {
	err := w.try(key, func(e *Edit) (err error) {
		response, err = e.Write(xorSealer{}, r, root, "hook-secret")
		return err
	})
	return response, err
}

func gitSettings(url string) api.ProjectSettings {
	return api.ProjectSettings{Git: &api.GitSource{URL: url}}
}

func (w *world) configure(key Key, settings api.ProjectSettings) {
	w.t.Helper()
	_, err := w.write(key, api.ProjectWriteRequest{Settings: settings})
	w.must(err)
	w.pass(time.Second)
}

// addShop adds the project, and completes its first sync.
func (w *world) addShop() {
	w.t.Helper()
	w.configure(shop, gitSettings("https://git.example.org/shop.git"))
	w.submit(shop, "web", "web:1")
	w.report(api.ProjectRunResult{State: api.RunSucceeded})
}

func (w *world) project() *Project { return Read(w.store.Snapshot(), shop) }

func (w *world) setHead(head api.GitHead) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.head = head
}

// push changes the repository's head, and sends a webhook.
func (w *world) push(commit string) {
	w.setHead(api.GitHead{Commit: commit})
	w.checks.Request(shop, CheckRepository)
	w.pass(time.Second)
}

func (w *world) request(r api.ProjectRunRequest) {
	w.t.Helper()
	w.edit(shop, func(e *Edit) error {
		_, err := e.Request(xorSealer{}, NewID(w.newID().String()), r, root)
		return err
	})
}

func (w *world) running() *Run {
	w.t.Helper()
	run := w.project().newestRun(func(r *Run) bool { return r.State == api.RunRunning })
	if run == nil || w.store.Snapshot().Job("default", run.JobID) == nil {
		w.t.Fatalf("no run has a job: %s", w.runs())
	}
	return run
}

// report sends a report of the running run. Unless it names a commit, the run has fetched the polled one.
func (w *world) report(result api.ProjectRunResult) {
	w.t.Helper()
	run := w.running()
	if result.Commit == nil && run.needsGit() {
		result.Commit = &api.GitCommit{Hash: run.Target.Commit}
	}
	w.edit(shop, func(e *Edit) error {
		return e.Report(xorSealer{}, e.Run(run.ID), api.ProjectRunReportRequest{ProjectRunResult: result})
	})
	w.pass(time.Second)
}

// runs describes the runs, oldest first, such as "c1 succeeded, c2 running".
func (w *world) runs() string {
	var all []string
	for _, run := range slices.Backward(w.project().Runs) {
		subject := run.Target.Commit
		if !run.needsGit() {
			subject = string(run.Kind)
		}
		all = append(all, fmt.Sprintf("%s %s", subject, run.State))
	}
	return strings.Join(all, ", ")
}

func (w *world) expectRuns(want string) {
	w.t.Helper()
	if got := w.runs(); got != want {
		w.t.Fatalf("runs = %q, want %q", got, want)
	}
}

func (w *world) view() *api.Project {
	return View{w.store.Snapshot(), func(*cluster.Job) api.JobCondition { return api.JobCondition{} }}.Project(shop)
}

func (w *world) expectSync(state api.ProjectSyncState, detail string) {
	w.t.Helper()
	if p := w.view(); p.Sync != state || !strings.Contains(p.SyncDetail, detail) {
		w.t.Fatalf("sync = %s (%s), want %s (%s)", p.Sync, p.SyncDetail, state, detail)
	}
}

// newJob returns a project's job with one container. group has more JSON fields of its group.
func newJob(t *testing.T, key Key, service, task, group string) *cluster.Job {
	t.Helper()
	job, err := cluster.DecodeJob(fmt.Appendf(nil, `{"ID": "%s-%s", "Namespace": %q, "Meta": {"compose_project": %[1]q},
		"TaskGroups": [{%[5]s "Name": %[2]q, "Tasks": [{"Name": %[2]q, %[4]s}]}]}`, key.Name, service, key.Namespace, task, group))
	if err != nil {
		t.Fatal(err)
	}
	return job
}

func container(image string) string {
	return fmt.Sprintf(`"Driver": "docker", "Config": {"image": %q}`, image)
}

func (w *world) submit(key Key, service, image string) {
	w.t.Helper()
	w.commit(&state.RegisterJob{Job: newJob(w.t, key, service, container(image), "")})
}

// place gives the running run an allocation.
func (w *world) place() cluster.ID {
	w.t.Helper()
	sn := w.store.Snapshot()
	job := sn.Job("default", w.running().JobID)
	eval := *slices.Collect(sn.EvalsByJob(job.Namespace, job.ID))[0]
	eval.Status = cluster.EvalComplete
	w.commit(&state.CommitPlan{Seed: eval.ID, Plan: cluster.Plan{Namespace: job.Namespace, JobID: job.ID, CreateIndex: job.CreateIndex,
		SnapshotIndex: sn.Index(), Eval: eval, Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: syncjob.TaskName}}}})
	id := slices.Collect(w.store.Snapshot().AllocsByEval(eval.ID))[0].ID
	w.setStatus(id, cluster.ClientRunning)
	return id
}

func (w *world) setStatus(alloc cluster.ID, status cluster.ClientStatus, events ...cluster.TaskEvent) {
	w.commit(&state.ReportAllocs{Updates: []cluster.AllocUpdate{{ID: alloc, ClientStatus: status,
		TaskStates: []cluster.TaskState{{Name: syncjob.TaskName, Events: events}}}}})
	synctest.Wait()
}

func (w *world) putVariable(path string, items map[string]string) {
	w.t.Helper()
	r := &vars.Record{Namespace: "default", Path: path}
	swaps, err := w.keys.Seal(w.store.Snapshot(), r, items, 1)
	w.must(err)
	swap, err := vars.Put(w.store.Snapshot(), r)
	w.must(err)
	w.commit(&state.SwapMeta{Swaps: append(swaps, swap)})
}

// stateText returns all meta values.
func (w *world) stateText() (text string) {
	for _, value := range w.store.Snapshot().Metas("") {
		text += string(value)
	}
	return text
}

func (w *world) polled() []api.GitRemote {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.polls)
}

func (w *world) countImageChecks() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.imageChecks)
}

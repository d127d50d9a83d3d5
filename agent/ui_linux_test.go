package agent

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/ui"
	"github.com/cluster/cluster/server/web"
)

// soloCore is the API core of a single server that is always the leader.
type soloCore struct{ store *state.Store }

func (c soloCore) Snapshot() *state.Snapshot   { return c.store.Snapshot() }
func (c soloCore) Store() *state.Store         { return c.store }
func (soloCore) Time() time.Time               { return time.Now() }
func (soloCore) Barrier(context.Context) error { return nil }
func (soloCore) Leadership() server.Leadership { return server.Leadership{Self: true} }

func (soloCore) Apply(context.Context, state.Command) (state.Result, error) {
	return state.Result{}, cluster.Errorf(cluster.CodeUnavailable, "the state is read-only")
}

// largeCluster returns the state and web UI of 200 nodes that run 500 jobs with 20 allocations
// each.
func largeCluster(t testing.TB) (*state.Store, http.Handler) {
	const nodes, jobs, allocs = 200, 500, 20
	s, at, index := state.New(), time.Now().Add(-time.Hour).UnixNano(), uint64(0)
	apply := func(commands ...state.Command) {
		t.Helper()
		entry, err := state.Encode(commands...)
		if err != nil {
			t.Fatal(err)
		}
		index++
		if results, err := s.Apply(index, entry); err != nil || results[0].Err != nil {
			t.Fatal(err, results)
		}
	}
	id := func(kind, n int) cluster.ID { return cluster.ID{byte(kind), byte(n >> 8), byte(n)} }
	apply(&state.NumberAllocs{At: at, Key: [16]byte{1}})
	for n := range nodes {
		apply(&state.RegisterNode{At: at, Node: &cluster.Node{ID: id(1, n), Name: fmt.Sprintf("node-%03d", n), Datacenter: "dc1", Status: cluster.NodeStatusReady, SchedulingEligibility: cluster.NodeEligible,
			NodeResources: cluster.NodeResources{Cpu: cluster.NodeCPU{CpuShares: 8000, TotalCpuCores: 4}, Memory: cluster.NodeMemory{MemoryMB: 16000}}}})
	}
	for j := range jobs {
		job := cluster.DefaultJob(cluster.JobTypeService)
		job.ID = fmt.Sprintf("service-%03d", j)
		job.Name = job.ID
		group := cluster.DefaultGroup(&job)
		group.Name, group.Count = "web", allocs
		task := cluster.DefaultTask(&group)
		task.Name, task.Driver = "server", "raw_exec"
		group.Tasks = []cluster.Task{task}
		job.TaskGroups = []cluster.TaskGroup{group}
		eval := cluster.Evaluation{ID: id(2, j), Namespace: job.Namespace, JobID: job.ID, Type: job.Type, Priority: 50, TriggeredBy: cluster.TriggerJobRegister, Status: cluster.EvalPending}
		apply(&state.RegisterJob{At: at, Job: &job, Eval: &eval})
		eval.Status = cluster.EvalComplete
		plan := cluster.Plan{Namespace: job.Namespace, JobID: job.ID, CreateIndex: index, SnapshotIndex: index, Eval: eval}
		for i := range allocs {
			plan.Places = append(plan.Places, cluster.Placement{NodeID: id(1, (j*allocs+i)%nodes), TaskGroup: "web", Index: int32(i)})
		}
		apply(&state.CommitPlan{At: at, Seed: [16]byte{8: byte(j), 9: byte(j >> 8)}, Plan: plan})
	}
	var updates []cluster.AllocUpdate
	for a := range s.Snapshot().Allocs() {
		updates = append(updates, cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy, HealthTime: at,
			TaskStates: []cluster.TaskState{{Name: "server", State: cluster.TaskRunning, StartedAt: at, Events: []cluster.TaskEvent{{Time: at, Type: cluster.EventStarted}}}}})
	}
	apply(&state.ReportAllocs{At: at, Updates: updates})
	handler := web.NewHandler(web.Config{ID: id(1, 0), Core: soloCore{s}, Logger: slog.New(slog.DiscardHandler),
		Reach: func(cluster.ID) (web.ForwardFunc, error) {
			return nil, cluster.Errorf(cluster.CodeUnavailable, "not here")
		},
		Cluster: func(context.Context) api.ClusterView { return api.ClusterView{} }})
	return s, ui.New(ui.Config{API: handler, Logger: slog.New(slog.DiscardHandler)})
}

// browse requests a page with gzip, as a browser does.
func browse(t testing.TB, pages http.Handler, path string) *httptest.ResponseRecorder {
	t.Helper()
	hr := httptest.NewRequest(http.MethodGet, path, nil)
	hr.Header.Set("Accept-Encoding", "gzip")
	rw := httptest.NewRecorder()
	pages.ServeHTTP(rw, hr)
	if rw.Code != http.StatusOK {
		t.Fatalf("%s: %d %s, want status 200", path, rw.Code, rw.Body)
	}
	return rw
}

// The first page must load quickly over a slow connection, even in a large cluster.
func TestUIFirstPageIsSmall(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	_, pages := largeCluster(t)
	hr := httptest.NewRequest(http.MethodGet, "/ui/", nil)
	rw := httptest.NewRecorder()
	pages.ServeHTTP(rw, hr)
	text, _ := io.ReadAll(rw.Body)
	sum := browse(t, pages, "/ui/").Body.Len()
	for _, asset := range regexp.MustCompile(`(?:href|src)="(/ui/-/[^"]+)"`).FindAllSubmatch(text, -1) {
		sum += browse(t, pages, string(asset[1])).Body.Len()
	}
	t.Logf("%d bytes, %d before they are compressed", sum, len(text))
	if sum > 100_000 {
		t.Errorf("the first page and its assets have %d bytes, want at most 100,000", sum)
	}
}

// awaitPage reloads a page on every change event, like the page's script, until it contains shown.
func awaitPage(t testing.TB, client *http.Client, url string, ticks *bufio.Reader, shown string) {
	t.Helper()
	for {
		line, err := ticks.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(line, "data:") {
			continue
		}
		resp, err := client.Get(url)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(text), shown) {
			return
		}
	}
}

// An open page shows a change promptly, also in a large cluster. The test uses fake time, so it
// measures the delays that timers add and not the host's speed; BenchmarkPages measures CPU time.
func TestOpenPagesUpdatePromptly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testOpenPagesUpdatePromptly)
}

func testOpenPagesUpdatePromptly(t *testing.T) {
	s, pages := largeCluster(t)
	listener, server := memconn.Listen("pages"), &http.Server{Handler: pages}
	go server.Serve(listener)
	defer server.Close()
	client := listener.HTTPClient()
	const url = "http://localhost/ui/"
	index := s.Snapshot().Index()
	stream, err := client.Get(fmt.Sprintf("%schanges?topic=Job&topic=Allocation&topic=Deployment&topic=Node&index=%d", url, index))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Body.Close()
	ticks := bufio.NewReader(stream.Body)
	for i := range 5 {
		job := cluster.DefaultJob(cluster.JobTypeService)
		job.ID = fmt.Sprintf("new-%d", i)
		entry, err := state.Encode(&state.RegisterJob{At: time.Now().UnixNano(), Job: &job, Eval: &cluster.Evaluation{ID: cluster.ID{9, byte(i)}, Namespace: job.Namespace, JobID: job.ID, Type: job.Type,
			Priority: 50, TriggeredBy: cluster.TriggerJobRegister, Status: cluster.EvalPending}})
		if err != nil {
			t.Fatal(err)
		}
		index++
		if results, err := s.Apply(index, entry); err != nil || results[0].Err != nil {
			t.Fatal(err, results)
		}
		start := time.Now()
		awaitPage(t, client, url, ticks, job.ID)
		if took, limit := time.Since(start), 100*time.Millisecond; took > limit {
			t.Errorf("the page showed job %s after %v, want at most %v", job.ID, took, limit)
		}
	}
}

// BenchmarkPages renders each page after a change, with 10,000 allocations. It reports CPU time,
// because wall time means little on a busy host.
//
// For the cluster page, half of the CPU goes to job conditions and recent events, and an eighth to
// listing each node's allocations.
func BenchmarkPages(b *testing.B) {
	s, pages := largeCluster(b)
	var alloc *cluster.Allocation
	for alloc = range s.Snapshot().Allocs() {
		break
	}
	entry, err := state.Encode(&state.SetMeta{At: time.Now().UnixNano(), Key: "bench", Value: []byte("changed")})
	if err != nil {
		b.Fatal(err)
	}
	for name, path := range map[string]string{"cluster": "/ui/", "jobs": "/ui/jobs", "job": "/ui/jobs/service-007@default", "machine": api.NodePage(alloc.NodeID), "instance": api.AllocationPage(alloc.ID),
		"services": "/ui/services"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			before := cpuTime(b)
			for b.Loop() {
				if _, err := s.Apply(s.Snapshot().Index()+1, entry); err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(float64(browse(b, pages, path).Body.Len()), "bytes")
			}
			b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/1000/float64(b.N), "ms-of-CPU/op")
		})
	}
}

// cpuTime returns the CPU time that this process has used.
func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

package nodecmd

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

// The reason why a drain is waiting is reported once.
func TestDrainMessagesAreReportedOnce(t *testing.T) {
	job := &cluster.Job{ID: "web", Namespace: "default", TaskGroups: []cluster.TaskGroup{{Name: "app"}}}
	a := &cluster.Allocation{ID: cluster.ID{0xaa}, Job: job, TaskGroup: "app", ClientStatus: cluster.ClientRunning}
	blocked := &cluster.Evaluation{Status: cluster.EvalBlocked, Namespace: "default", JobID: "web", FailedTGAllocs: map[string]cluster.AllocMetric{"app": {NodesEvaluated: 1, NodesExhausted: 1}}}
	v := &drainMonitor{id: cluster.ID{1}, zone: time.UTC, allocMessages: map[cluster.ID]string{}, blockedMessages: map[cluster.JobKey]string{},
		node:   &cluster.Node{DrainStrategy: &cluster.DrainStrategy{DrainSpec: cluster.DrainSpec{Deadline: -1}}},
		allocs: []*cluster.Allocation{a}, blocked: []*cluster.Evaluation{blocked, {Namespace: "default", JobID: "other"}}}
	want := []string{`Node "01000000" is draining immediately; allocations remaining: 1`,
		`Job "web" is waiting for capacity; group "app": Resources exhausted on 1 node`}
	if got := v.newMessages(); !slices.Equal(got, want) {
		t.Errorf("first messages = %q, want %q", got, want)
	}
	if got := v.newMessages(); len(got) != 0 {
		t.Errorf("repeated messages = %q, want none", got)
	}
	v.node = &cluster.Node{LastDrain: &cluster.LastDrain{Status: cluster.DrainStatusComplete}}
	if lines, err := v.result(); err != nil || !strings.Contains(lines[1], "except those of system jobs (1)") {
		t.Errorf("result = %q, %v; want a note about 1 system allocation", lines, err)
	}
}

// handlerTransport calls a handler without a network, so that it works in a synctest bubble.
type handlerTransport func(http.ResponseWriter, *http.Request)

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp := httptest.NewRecorder()
	h(resp, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return resp.Result(), nil
}

// A placement failure can occur long after the drain starts, and it changes nothing on the node.
func TestDrainReportsLateBlockedEvaluation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		job := &cluster.Job{ID: "web", Namespace: "default", TaskGroups: []cluster.TaskGroup{{Name: "app"}}}
		node := &cluster.Node{ID: cluster.ID{1}, DrainStrategy: &cluster.DrainStrategy{}}
		started := time.Now()
		client, err := api.New(api.Config{HTTP: &http.Client{Transport: handlerTransport(func(reply http.ResponseWriter, r *http.Request) {
			resp, change := any(node), 2*time.Minute // when the index exceeds 5
			switch {
			case strings.HasSuffix(r.URL.Path, "/allocations"):
				resp = []*cluster.Allocation{{ID: cluster.ID{2}, Job: job, TaskGroup: "app", ClientStatus: cluster.ClientRunning}}
			case strings.HasSuffix(r.URL.Path, "/evaluations"):
				resp, change = []*cluster.Evaluation{}, 30*time.Second
			}
			if r.URL.Query().Get("index") == "5" {
				select {
				case <-r.Context().Done():
				case <-time.After(change - time.Since(started)):
				}
			}
			index := "5"
			if time.Since(started) >= change {
				index, resp = "6", []*cluster.Evaluation{{Status: cluster.EvalBlocked, Namespace: "default", JobID: "web"}}
			}
			reply.Header().Set(api.HeaderIndex, index)
			_ = json.NewEncoder(reply).Encode(resp)
		})}})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s := &clitest.Session{}
		var out bytes.Buffer
		p := s.App(&out, &out)
		c := p.NewContext(ctx)
		_ = monitorDrain(c, client, node.ID) // runs until the timeout
		if !strings.Contains(out.String(), `Job "web" is waiting for capacity`) {
			t.Errorf("got %s, want a note that web is waiting for capacity", &out)
		}
	})
}

// An interrupt stops only the monitoring.
func TestDrainMonitorInterruptLeavesDrainRunning(t *testing.T) {
	s := newSession(t)
	ctx, cancel := context.WithCancel(t.Context())
	s.Context = ctx
	done := make(chan string)
	go func() {
		out, status := s.Run("node", "drain", "-enable", "-no-deadline", "n1")
		if status != exitcode.Interrupted {
			t.Errorf("status %d, want %d", status, exitcode.Interrupted)
		}
		done <- out
	}()
	s.Fake.Mu.Lock()
	for s.Fake.Nodes[0].DrainStrategy == nil || s.Fake.Polling || s.Fake.Seen < s.Fake.Index {
		s.Fake.Changed.Wait()
	}
	s.Fake.Mu.Unlock()
	cancel()
	if out := <-done; !strings.Contains(out, "Monitoring stopped; the drain continues") {
		t.Errorf("got %s, want \"the drain continues\"", out)
	}
	if s.Fake.Nodes[0].DrainStrategy == nil {
		t.Error("the interrupt canceled the drain")
	}
}

// A pending replacement shares capacity with the allocation that it replaces on the same node.
func TestAllocatedCountsSharedCapacityOnce(t *testing.T) {
	job := func(memory int) *cluster.Job {
		return &cluster.Job{ID: "web", TaskGroups: []cluster.TaskGroup{{Name: "g", Tasks: []cluster.Task{{Resources: cluster.Resources{MemoryMB: memory}}}}}}
	}
	old := &cluster.Allocation{ID: cluster.ID{1}, Job: job(600), TaskGroup: "g", ClientStatus: cluster.ClientRunning}
	next := &cluster.Allocation{ID: cluster.ID{2}, Job: job(700), TaskGroup: "g", Rare: &cluster.AllocationExtra{PreviousAllocation: old.ID}}
	ended := &cluster.Allocation{ID: cluster.ID{3}, Job: job(50), TaskGroup: "g", ClientStatus: cluster.ClientComplete}
	if got := allocatedCapacity([]*cluster.Allocation{next, old, ended}).MemoryMB; got != 700 {
		t.Errorf("%d MB are allocated, want 700", got)
	}
}

// TestDrainIsMonitoredWithoutReadingJobs uses the permission "drain nodes".
func TestDrainIsMonitoredWithoutReadingJobs(t *testing.T) {
	s := newSession(t)
	node := s.Fake.Nodes[0]
	node.LastDrain = &cluster.LastDrain{Status: cluster.DrainStatusComplete}
	s.Fake.Handlers[api.NodeRead] = func(string, url.Values, []byte) (any, error) { return node, nil }
	s.Fake.Handlers[api.EvalsList] = clitest.Forbidden
	if out, status := s.Run("node", "drain", "-monitor", node.ID.String()); status != exitcode.OK || !strings.Contains(out, "drain complete") {
		t.Errorf("status %d:\n%s\nwant status 0 and \"drain complete\"", status, out)
	}
}

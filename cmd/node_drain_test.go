package cmd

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
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// changeNode replaces a node with a modified copy.
func (f *fakeCluster) changeNode(id string, change func(*cluster.Node) error) (any, error) {
	i := slices.IndexFunc(f.nodes, func(n *cluster.Node) bool { return n.ID.String() == id })
	if i < 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "node not found")
	}
	next := *f.nodes[i]
	if err := change(&next); err != nil {
		return nil, err
	}
	f.nodes[i] = &next
	return api.NodeUpdateResponse{NodeModifyIndex: f.index}, nil
}

func (f *fakeCluster) setEligibility(id string, body []byte) (any, error) {
	var req api.NodeEligibilityRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	return f.changeNode(id, func(n *cluster.Node) error {
		if n.DrainStrategy != nil && req.Eligibility == cluster.NodeEligible {
			return cluster.Errorf(cluster.CodeRejected, "make node %s eligible: it is being drained", n.ID)
		}
		n.SchedulingEligibility = req.Eligibility
		return nil
	})
}

// drain migrates the allocations to the other node one at a time. A drain without a deadline makes
// no progress.
func (f *fakeCluster) drain(id string, body []byte) (any, error) {
	var req api.NodeDrainRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	f.index++
	last := &cluster.LastDrain{StartedAt: fakeNow, UpdatedAt: fakeNow, Status: cluster.DrainStatusDraining, Meta: req.Meta}
	resp, err := f.changeNode(id, func(n *cluster.Node) error {
		if n.DrainStrategy = nil; req.DrainSpec == nil {
			last.Status = cluster.DrainStatusCanceled
			if n.SchedulingEligibility = cluster.NodeIneligible; req.MarkEligible {
				n.SchedulingEligibility = cluster.NodeEligible
			}
		} else {
			n.DrainStrategy = &cluster.DrainStrategy{DrainSpec: *req.DrainSpec, StartedAt: fakeNow, ForceDeadline: fakeNow.Add(req.DrainSpec.Deadline)}
			n.SchedulingEligibility = cluster.NodeIneligible
		}
		n.LastDrain = last
		return nil
	})
	if req.DrainSpec == nil || req.DrainSpec.Deadline == 0 || err != nil {
		return resp, err
	}
	for i, a := range f.allocs {
		if a.NodeID.String() != id || a.Terminal() {
			continue
		}
		f.steps = append(f.steps, func() {
			next := *a
			next.ID, next.NodeID, next.NodeName = f.id(0x80), f.nodes[1].ID, f.nodes[1].Name
			f.allocs = append(f.allocs, &next)
			f.allocs[i] = a.WithDetails(func(r *cluster.AllocationExtra) { r.NextAllocation = next.ID })
			f.allocs[i].DesiredStatus = cluster.DesiredStop
		}, func() { f.allocs[i] = f.stoppedCopy(f.allocs[i], "node n1 is being drained") })
	}
	f.steps = append(f.steps, func() {
		_, err := f.changeNode(id, func(n *cluster.Node) error {
			ended := *last
			ended.Status = cluster.DrainStatusComplete
			n.DrainStrategy, n.LastDrain = nil, &ended
			return nil
		})
		if err != nil {
			f.t.Error(err)
		}
	})
	return resp, nil
}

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
		t.Errorf("at first %q", got)
	}
	if got := v.newMessages(); len(got) != 0 {
		t.Errorf("twice %q", got)
	}
	v.node = &cluster.Node{LastDrain: &cluster.LastDrain{Status: cluster.DrainStatusComplete}}
	if lines, err := v.result(); err != nil || !strings.Contains(lines[1], "except those of system jobs (1)") {
		t.Errorf("in the end %q, %v", lines, err)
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
		s := &session{}
		var out bytes.Buffer
		p := s.app(&out, &out)
		c := &cmdContext{Context: cli.NewContext(nil, nil, &cli.Context{Context: ctx}), app: p, out: p.newOutput(true)}
		_ = c.monitorDrain(client, node.ID) // runs until the timeout
		if !strings.Contains(out.String(), `Job "web" is waiting for capacity`) {
			t.Errorf("got %s", &out)
		}
	})
}

// An interrupt stops only the monitoring.
func TestDrainMonitorInterruptLeavesDrainRunning(t *testing.T) {
	s := newSession(t)
	ctx, cancel := context.WithCancel(t.Context())
	s.context = ctx
	done := make(chan string)
	go func() {
		out, status := s.run("node", "drain", "-enable", "-no-deadline", "n1")
		if status != exitcode.Interrupted {
			t.Errorf("status %d", status)
		}
		done <- out
	}()
	s.fake.mu.Lock()
	for s.fake.nodes[0].DrainStrategy == nil || s.fake.polling || s.fake.seen < s.fake.index {
		s.fake.changed.Wait()
	}
	s.fake.mu.Unlock()
	cancel()
	if out := <-done; !strings.Contains(out, "Monitoring stopped; the drain continues") {
		t.Errorf("got %s", out)
	}
	if s.fake.nodes[0].DrainStrategy == nil {
		t.Error("the drain has ended")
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
	node := s.fake.nodes[0]
	node.LastDrain = &cluster.LastDrain{Status: cluster.DrainStatusComplete}
	s.fake.handler[api.NodeRead] = func(string, url.Values, []byte) (any, error) { return node, nil }
	s.fake.handler[api.EvalsList] = forbidden
	if out, status := s.run("node", "drain", "-monitor", node.ID.String()); status != exitcode.OK || !strings.Contains(out, "drain complete") {
		t.Errorf("status %d:\n%s", status, out)
	}
}

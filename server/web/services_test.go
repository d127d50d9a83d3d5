package web

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestUnhealthyServiceInstancesAreListed(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	for _, c := range []struct {
		passing uint64
		want    bool
	}{{1, true}, {0, false}, {1, true}} {
		w.reportRunning(alloc, c.passing)
		list, _, err := w.client.Service(context.Background(), "web", api.Query{})
		if err != nil || len(list) != 1 || list[0].AllocID != alloc.ID || list[0].Passing != c.want {
			t.Errorf("passing %v: %+v, %v; want the allocation in that state", c.want, list, err)
		}
		stubs, _, err := w.client.Services(context.Background(), api.Query{})
		if err != nil || len(stubs) != 1 || stubs[0].Services[0].Endpoints != 1 || (stubs[0].Services[0].Passing == 1) != c.want {
			t.Errorf("passing %v: the list of services is %+v, %v; want 1 endpoint in that state", c.want, stubs, err)
		}
		if own, _, err := w.client.JobServices(context.Background(), "web", api.Query{}); err != nil || len(own) != 1 {
			t.Errorf("passing %v: job services = %+v, %v; want 1", c.want, own, err)
		}
	}
	w.apply(reportComplete(alloc))
	if list, _, err := w.client.Service(context.Background(), "web", api.Query{}); err != nil || len(list) != 0 {
		t.Errorf("services of a stopped allocation = %+v, %v; want none", list, err)
	}
}

// TestServiceNamesAreInterpolated checks that the API uses the same names as DNS.
func TestServiceNamesAreInterpolated(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	type found struct {
		list []cluster.ServiceRegistration
		err  error
	}
	woken := make(chan found, 1)
	go func() {
		list, _, err := w.client.Service(context.Background(), "kafka-0", api.Query{Index: w.Snapshot().Index(), Wait: 20 * time.Second})
		woken <- found{list, err}
	}()
	text := strings.NewReplacer(`"Name": "web"`, `"Name": "kafka-${NOMAD_ALLOC_INDEX}"`, `"blue"`, `"${node.datacenter}"`).Replace(jobText("log"))
	var registered api.JobRegisterResponse
	if _, err := w.client.Put(context.Background(), "/v1/jobs", api.Query{}, api.JobRegisterRequest{Job: []byte(text)}, &registered); err != nil {
		t.Fatal(err)
	}
	alloc := w.placeAlloc("log", registered.EvalID)
	if got := <-woken; got.err != nil || len(got.list) != 1 || got.list[0].ServiceName != "kafka-0" || got.list[0].AllocID != alloc.ID {
		t.Errorf("blocking query = %+v, %v; want kafka-0", got.list, got.err)
	}
	lists, _, err := w.client.Services(context.Background(), api.Query{})
	if err != nil || len(lists) != 1 || len(lists[0].Services) != 1 || lists[0].Services[0].ServiceName != "kafka-0" || strings.Join(lists[0].Services[0].Tags, " ") != "dc1 v1" {
		t.Errorf("the list is %+v, %v; want kafka-0 with tags dc1 v1", lists, err)
	}
	if raw, _, err := w.client.Service(context.Background(), "kafka-${NOMAD_ALLOC_INDEX}", api.Query{}); err != nil || len(raw) != 0 {
		t.Errorf("lookup by the uninterpolated name = %+v, %v; want none", raw, err)
	}
}

// A promotion can keep the job version, and must still wake the queries for the service.
func TestPromotionReplacesCanaryMeta(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	text := strings.Replace(jobText("web"), `"Provider"`, `"Meta": {"track": "stable-${node.datacenter}"}, "CanaryMeta": {"track": "canary"}, "Weights": {"Passing": 5}, "Provider"`, 1)
	var registered api.JobRegisterResponse
	if _, err := w.client.Put(t.Context(), "/v1/jobs", api.Query{}, api.JobRegisterRequest{Job: []byte(text)}, &registered); err != nil {
		t.Fatal(err)
	}
	commit := func(plan cluster.Plan) {
		sn := w.Snapshot()
		job := sn.Job("default", "web")
		plan.Eval, plan.Namespace, plan.JobID = *sn.Eval(registered.EvalID), "default", "web"
		plan.CreateIndex, plan.Version, plan.SnapshotIndex = job.CreateIndex, job.Version, sn.Index()
		w.apply(&state.CommitPlan{At: 5, Seed: registered.EvalID, Plan: plan})
	}
	commit(cluster.Plan{Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app", Role: cluster.RoleCanary, Ports: []cluster.AllocatedPort{{Label: "http", Value: 20000}}}}})
	alloc := slices.Collect(w.Snapshot().AllocsByJob("default", "web"))[0]
	w.reportRunning(alloc, 1)
	list, before, err := w.client.Service(t.Context(), "web", api.Query{})
	if err != nil || len(list) != 1 || list[0].Meta["track"] != "canary" || *list[0].Weights != (cluster.ServiceWeights{Passing: 5, Warning: 1}) {
		t.Fatalf("the canary is %+v, %v; want track canary and weights 5 and 1", list, err)
	}
	commit(cluster.Plan{Updates: []cluster.Update{{ID: alloc.ID, Settled: true}}})
	list, after, err := w.client.Service(t.Context(), "web", api.Query{})
	if err != nil || len(list) != 1 || list[0].Meta["track"] != "stable-dc1" || after.Index <= before.Index {
		t.Errorf("after the promotion: %+v, %v, at index %d after %d; want stable-dc1 at a newer index", list, err, after.Index, before.Index)
	}
}

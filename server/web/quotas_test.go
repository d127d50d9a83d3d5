package web

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/diagnosis"
)

func TestQuotaHoldsUnderConcurrency(t *testing.T) {
	w := newTestAPI(t)
	w.mustDo("PUT", "/v1/quota", `{"Name": "ten", "Limits": [{"Region": "global", "RegionLimit": {"Instances": 10, "CPU": null}}]}`)
	w.mustDo("PUT", "/v1/namespace/shop", `{"Quota": "ten"}`)
	w.mustDo("PUT", "/v1/jobs?namespace=shop", `{"Job": `+jobText("first")+`}`) // two allocations
	w.mustDo("PUT", "/v1/jobs?namespace=shop", `{"Job": {"ID": "sum", "Type": "batch", "ParameterizedJob": {}, "TaskGroups": [{"Name": "app", "Tasks": [{"Name": "main", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}}`)
	var passed atomic.Int64
	var group sync.WaitGroup
	for i := range 30 {
		group.Go(func() {
			var err error
			size := int64(2)
			switch i % 3 {
			case 0, 1:
				_, err = w.client.Put(context.Background(), "/v1/jobs", api.Query{Namespace: "shop"}, json.RawMessage(fmt.Sprintf(`{"Job": %s}`, jobText(fmt.Sprint("job-", i)))), nil)
			case 2:
				size = 1
				_, err = w.client.Put(context.Background(), "/v1/job/sum/dispatch", api.Query{Namespace: "shop"}, json.RawMessage(`{}`), nil)
			}
			if err == nil {
				passed.Add(size)
			} else if cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), `exceeds quota "ten"`) {
				t.Error(err)
			}
		})
	}
	group.Wait()
	usage, _, err := w.client.NamespaceUsage(t.Context(), "shop", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	instances := usage.Resources[3]
	if instances.Used != 10 || int(passed.Load()) != 8 || *instances.Limit != 10 || *instances.Left != 0 || len(usage.Broken) > 0 {
		t.Errorf("%d admitted, usage %+v; want 8, and 10 of 10 used", passed.Load(), usage)
	}
}

func TestLaunchBlockedByQuotaIsReported(t *testing.T) {
	w := newTestAPI(t)
	w.mustDo("PUT", "/v1/quota/one", `{"Limits": [{"RegionLimit": {"Instances": 1}}]}`)
	w.mustDo("PUT", "/v1/namespace/default", `{"Quota": "one"}`)
	w.submit(batchText("nightly", `"Periodic": {"Specs": ["@daily"]}`))
	job, tomorrow := w.Snapshot().Job("default", "nightly"), time.Now().Add(24*time.Hour)
	if got := diagnosis.BlockedLaunch(w.Snapshot(), job, tomorrow); got != "" {
		t.Errorf("within the quota: %s, want no reason", got)
	}
	w.submit(batchText("other", `"Priority": 50`))
	if got := diagnosis.BlockedLaunch(w.Snapshot(), job, tomorrow); !strings.Contains(got, `job "nightly/periodic-`) || !strings.Contains(got, `exceeds quota "one": it requests 1 more allocation`) {
		t.Errorf("over the quota: %s, want the launch and quota named", got)
	}
	if got := diagnosis.BlockedLaunch(w.Snapshot(), job, time.Unix(0, job.SubmitTime)); got != "" {
		t.Errorf("before the launch time: %s, want no reason", got)
	}
}

// TestNamespaceViolationsWarn checks that existing jobs keep running under a new rule, with a
// warning.
func TestNamespaceViolationsWarn(t *testing.T) {
	w := newTestAPI(t)
	w.mustDo("PUT", "/v1/namespace/shop", `{}`)
	w.mustDo("PUT", "/v1/jobs?namespace=shop", `{"Job": `+jobText("web")+`}`)
	w.mustDo("PUT", "/v1/quota/one", `{"Limits": [{"RegionLimit": {"Instances": 1}}]}`)
	got := w.mustDo("PUT", "/v1/namespace/shop", `{"Quota": "one", "Capabilities": {"DisabledTaskDrivers": ["raw_exec"]}}`)
	for _, want := range []string{`quota \"one\": usage of 2 allocations exceeds the limit of 1: running jobs continue, but cannot grow`,
		`job \"web\", group \"app\", task \"main\": namespace \"shop\" does not allow driver \"raw_exec\": use another`} {
		if !strings.Contains(got, want) {
			t.Errorf("%s lacks %s", got, want)
		}
	}
	if got := w.mustDo("PUT", "/v1/quota/one", `{"Limits": [{"RegionLimit": {"Instances": 2}}]}`); got != "null" {
		t.Errorf("within the quota: got %s, want null", got)
	}
	for _, c := range []struct{ method, path, body, want string }{
		{"PUT", "/v1/job/web/plan?namespace=shop", `{"Job": ` + strings.Replace(jobText("web"), "team-web", "other", 1) + `}`, `does not allow driver "raw_exec"`},
		{"PUT", "/v1/job/web/scale?namespace=shop", `{"Count": 3, "Target": {"Group": "app"}}`, `does not allow driver "raw_exec"`},
		{"DELETE", "/v1/quota/one", "", `delete quota "one": namespace "shop" uses it`},
	} {
		if got := w.do(c.method, c.path, c.body); got.status != 400 || !strings.Contains(got.body, c.want) {
			t.Errorf("%s %s: %d %s, want 400 %q", c.method, c.path, got.status, got.body, c.want)
		}
	}
	w.mustDo("PUT", "/v1/job/web/scale?namespace=shop", `{"Count": 1, "Target": {"Group": "app"}}`)
	w.mustDo("PUT", "/v1/namespace/shop", `{"NodePoolConfiguration": {"Default": "gpu", "Allowed": []}}`)
	w.mustDo("PUT", "/v1/jobs?namespace=shop", `{"Job": `+jobText("other")+`}`)
	if job := w.Snapshot().Job("shop", "other"); job.NodePool != "gpu" {
		t.Errorf("a job that names no pool is in %q, want gpu", job.NodePool)
	}
	w.mustDo("DELETE", "/v1/quota/one", "")
}

// mustDo sends a request that must succeed.
func (a *testAPI) mustDo(method, path, body string) string {
	a.t.Helper()
	got := a.do(method, path, body)
	if got.status != 200 {
		a.t.Fatalf("%s %s: %d %s, want 200", method, path, got.status, got.body)
	}
	return strings.TrimSpace(got.body)
}

func TestQuotaLimitsVolumes(t *testing.T) {
	w, _ := newVolumeTest(t)
	addReplicated(t, w)
	w.mustDo("PUT", "/v1/quota/q", `{"Limits": [{"RegionLimit": {"Storage": {"HostVolumesMB": 3000, "VariablesMB": 0}}}]}`)
	w.mustDo("PUT", "/v1/namespace/default", `{"Quota": "q"}`)
	usage, _, err := w.client.NamespaceUsage(t.Context(), "default", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	if volumes := usage.Resources[len(usage.Resources)-1]; volumes.Name != "volumes" || volumes.Used != 2048 || *volumes.Left != 952 {
		t.Errorf("last resource = %+v, want 2048 MB of volumes, and 952 left", volumes)
	}
	if got := w.do("PUT", "/v1/quota/q", `{"Limits": [{"RegionLimit": {"Storage": {"VariablesMB": 1}}}]}`); !strings.Contains(got.body, "VariablesMB would not be enforced") {
		t.Errorf("limit on variables: %+v, want a refusal", got)
	}
}

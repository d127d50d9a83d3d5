package kubedeploy

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

func workload(kind, name, pod string) string {
	version := map[string]string{"Job": "batch/v1", "Deployment": "apps/v1"}[kind]
	return fmt.Sprintf("---\n{apiVersion: %s, kind: %s, metadata: {name: %s}, spec: {template: {metadata: {labels: {app: %[3]s}},"+
		"spec: {%s containers: [{name: a, image: a, envFrom: [{configMapRef: {name: c, optional: true}}]}]}}}}\n", version, kind, name, pod)
}

func service(app string) string {
	return "---\n{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {selector: {app: " + app + "}, ports: [{port: 80}]}}\n"
}

func TestBatchesHaveOnlyAffectedJobs(t *testing.T) {
	var stored []*kube.Object
	jobs := map[string]api.JobListStub{"blue": {}, "green": {}, "other": {}, "stopped": {Stop: true}, "once": {}}
	failed := map[string]bool{}
	expect := func(project, text string, complete bool, want string) {
		t.Helper()
		merged := kube.Merge(stored, loadObjects(t, text), kube.MergeOptions{Project: project})
		n := &Namespace{Name: "default", jobs: jobs, failed: failed, source: kube.Source{Namespace: "default"}}
		n.change(stored, merged.Objects, merged.Changes, merged.Changes)
		var got []string
		for _, b := range n.Batches {
			got = append(got, fmt.Sprint(b.Project, b.jobIDs()))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got the batches %q, want %q", got, want)
		}
		stored = merged.Objects
		for _, o := range stored {
			if o.Applied = false; complete {
				o.Affects, o.Started = nil, o.RunsOnce()
			}
		}
	}
	once := workload("Job", "once", "restartPolicy: Never,")
	expect("a", workload("Deployment", "blue", "")+workload("Deployment", "stopped", "")+service("blue")+once, true, "a[blue stopped once]")
	expect("b", workload("Deployment", "green", "")+workload("Deployment", "other", ""), true, "b[green other]")
	expect("a", service("blue")+once, true, "")
	expect("a", service("green"), false, "a[blue] b[green]")
	expect("a", service("green"), true, "a[blue] b[green]") // it completes the interrupted run
	expect("a", service("green"), true, "")
	expect("a", "{apiVersion: v1, kind: ConfigMap, metadata: {name: c}}", true, "a[blue] b[green other]")
	failed["once"] = true
	expect("a", once, true, "a[once]")
	failed["once"], jobs["bare"] = false, api.JobListStub{Status: cluster.JobStatusRunning}
	expect("c", "{apiVersion: v1, kind: Pod, metadata: {name: bare, labels: {app: bare}}, spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}", true, "c[bare]")
	expect("a", service("bare"), true, "b[green] c[bare]")
	expect("a", strings.Replace(once, "image: a", "image: b", 1), true, "a[once]")
}

func TestJobHasFailedIfLastAttemptOfPodHas(t *testing.T) {
	job := &cluster.Job{ID: "j", Type: cluster.JobTypeBatch, TaskGroups: []cluster.TaskGroup{{Name: "j", Count: 2}}}
	for attempts, want := range map[string]bool{
		"0:failed":                       true,
		"0:failed 1:complete":            true, // a pod that is stopped for the other's failure is complete too
		"0:failed 1:complete 0:complete": false,
		"0:complete 1:complete":          false,
	} {
		var allocs []api.AllocListStub
		var summary cluster.GroupSummary
		for i, attempt := range strings.Fields(attempts) {
			index, status, _ := strings.Cut(attempt, ":")
			allocs = append(allocs, api.AllocListStub{AllocFields: api.AllocFields{ID: cluster.ID{byte(i + 1)}, Name: "j.j[" + index + "]",
				TaskGroup: "j", CreateIndex: uint64(i), ClientStatus: cluster.ClientComplete}})
			if status == "failed" {
				allocs[i].ClientStatus = cluster.ClientFailed
				summary.Failed++
			} else {
				summary.Complete++
			}
		}
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			json.NewEncoder(w).Encode(map[string]any{"j": job, "allocations": allocs}[path.Base(r.URL.Path)])
		}))
		defer server.Close()
		client, err := api.New(api.Config{Address: server.URL})
		if err != nil {
			t.Fatal(err)
		}
		stub := api.JobListStub{ID: "j", Status: cluster.JobStatusDead, JobSummary: &cluster.JobSummary{Summary: map[string]cluster.GroupSummary{"j": summary}}}
		if got, err := (&Deployer{Client: client}).hasFailed(t.Context(), stub); got != want || err != nil {
			t.Errorf("%s: got %t, %v; want %t", attempts, got, err, want)
		}
	}
}

func TestDeletionKeepsChartSecretsWithData(t *testing.T) {
	stored := loadObjects(t, "# Source: shop/templates/a.yaml\n---\n{apiVersion: v1, kind: Secret, metadata: {name: s}}\n")
	all := func(*kube.Object) bool { return true }
	for name, c := range map[string]struct {
		named            []kube.Ref
		dataStays, keeps bool
	}{
		"with data":    {nil, true, true},
		"without data": {nil, false, false},
		"by name":      {[]kube.Ref{stored[0].Ref}, true, false},
	} {
		if _, kept := chooseDeleted(stored, Selection{Matches: all, Named: c.named}, c.dataStays); len(kept) > 0 != c.keeps {
			t.Errorf("%s: %d Secrets are kept", name, len(kept))
		}
	}
}

func TestVolumeOfRemainingClaimStays(t *testing.T) {
	claim := loadObjects(t, "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}}")
	for name, c := range map[string]struct {
		selection          Selection
		deleted, remaining []*kube.Object
		want               bool
	}{
		"with its claim":             {Selection{}, claim, nil, true},
		"left by the project":        {Selection{Project: "app"}, nil, nil, true},
		"left by another project":    {Selection{Project: "other"}, nil, nil, false},
		"claimed by another project": {Selection{Project: "app", Given: claim, AllClaims: true}, nil, claim, false},
	} {
		if got := c.selection.deletesVolume("app", "data", c.deleted, c.remaining); got != c.want {
			t.Errorf("%s: the volume is deleted: %t", name, got)
		}
	}
}

func TestAcceptanceCoversOnlyPresentProblems(t *testing.T) {
	merged := kube.Merge(nil, loadObjects(t, workload("Deployment", "a", "hostUsers: false,")+workload("Deployment", "b", "")), kube.MergeOptions{Accept: true})
	new(Namespace).change(nil, merged.Objects, merged.Changes, nil)
	if a, b := merged.Objects[0], merged.Objects[1]; !a.Accepted || b.Accepted {
		t.Errorf("a is accepted: %t, and b: %t; want only a", a.Accepted, b.Accepted)
	}
}

func TestChartSecretOutlastsExternalData(t *testing.T) {
	const chart = "# Source: shop/templates/a.yaml\n---\n{apiVersion: v1, kind: Secret, metadata: {name: s}}\n"
	for _, data := range []string{
		"---\n{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {local: {path: /srv}}}\n",
		workload("Deployment", "db", "volumes: [{name: v, hostPath: {path: /srv}}],"),
	} {
		stored := kube.Merge(nil, loadObjects(t, chart+data), kube.MergeOptions{}).Objects
		for i := range 2 {
			if _, stored = chooseDeleted(stored, Selection{Matches: func(*kube.Object) bool { return true }}, false); len(stored) != 1 {
				t.Errorf("deletion %d does not keep the Secret of %s", i+1, data)
			}
		}
	}
}

func TestSyncWaves(t *testing.T) {
	job := func(name, annotations string) string {
		return strings.Replace(workload("Job", name, "restartPolicy: Never,"), "{name: "+name+"}", "{name: "+name+", annotations: {"+annotations+"}}", 1)
	}
	const hook, wave = "argocd.argoproj.io/hook: ", "argocd.argoproj.io/sync-wave: "
	merged := kube.Merge(nil, loadObjects(t, workload("Deployment", "web", "")+job("migrate", hook+"Sync, "+wave+"'-1'")+job("seed", wave+"'2'")+
		job("a", hook+"PreSync")+job("b", hook+"PreSync, "+wave+"'-5'")), kube.MergeOptions{})
	var got []string
	for _, b := range chooseBatches(merged.Objects, nil, nil, nil) {
		got = append(got, strings.Join(b.jobIDs(), "+"))
	}
	if want := "b a migrate web seed"; strings.Join(got, " ") != want {
		t.Errorf("got the batches %q, want %s", got, want)
	}
}

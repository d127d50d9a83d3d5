package kubedeploy

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/server/api"
)

func TestObjectWithKeepPolicyIsDeletedOnlyByName(t *testing.T) {
	stored := loadObjects(t, "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, annotations: {helm.sh/resource-policy: keep}}}")
	all := Selection{Matches: func(*kube.Object) bool { return true }}
	if deleted, _ := chooseDeleted(stored, all, false); len(deleted) > 0 {
		t.Error("it is deleted with the other objects")
	}
	all.Named = []kube.Ref{stored[0].Ref}
	if deleted, _ := chooseDeleted(stored, all, false); len(deleted) != 1 {
		t.Error("it is not deleted by name")
	}
}

func TestVolumesAreDeletedOnlyOnRequest(t *testing.T) {
	record := cluster.Variable{Namespace: "default", Path: project.RecordPath(kube.EngineName("app")), ModifyIndex: 1,
		Items: map[string]string{project.RecordItem: project.Record{Volumes: []string{"data"}}.Encode()}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var response any = []string{}
		switch path := r.URL.Path; {
		case path == api.VariablesList.Path && strings.HasPrefix(record.Path, r.FormValue("prefix")):
			response = []cluster.Variable{record}
		case path == "/v1/var/"+record.Path:
			response = record
		case path == api.VolumesList.Path:
			response = []api.VolumeStub{{ID: cluster.ID{1}, Namespace: "default", Name: "data"}}
		case path == api.JobFeaturesRead.Path, path == api.NamespaceRead.URL("default"):
			response = struct{}{}
		}
		json.NewEncoder(w).Encode(response)
	}))
	defer server.Close()
	client, err := api.New(api.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	d := &Deployer{Client: client, OnEvent: func(string, deploy.Event) {}}
	for _, volumes := range []bool{false, true} {
		plan, err := d.PlanDelete(t.Context(), []Selection{{Namespace: "default", Project: "app"}}, volumes)
		if err != nil {
			t.Fatal(err)
		}
		deletes := func(r *Removal) bool { return slices.Contains(r.Plan.Volumes, "data") }
		if got := slices.ContainsFunc(plan.Namespaces[0].Removals, deletes); got != volumes {
			t.Errorf("with volumes = %v, the volume is deleted: %v", volumes, got)
		}
	}
}

func TestWholeNamespaceIsDeletedOnlyAfterAQuestion(t *testing.T) {
	stored := loadObjects(t, `
{apiVersion: v1, kind: Namespace, metadata: {name: default}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}
---
{apiVersion: v1, kind: Secret, metadata: {name: password, labels: {heritage: Helm}}}`)
	whole := WholeNamespace("default")
	deleted, kept := chooseDeleted(stored, whole, true)
	if len(deleted) != 2 || len(kept) != 1 || kept[0].Kind != kube.Secret {
		t.Errorf("deleted %v and kept %v, want to keep only the Secret that the data needs", deleted, kept)
	}
	if asked := whole.confirmations(deleted); len(asked) != 1 || !strings.Contains(asked[0].Question, "(configmap/settings)") {
		t.Errorf("confirmations = %v, want one that lists the ConfigMap", asked)
	}
	if asked := (Selection{Project: "app"}).confirmations(deleted); len(asked) > 0 {
		t.Errorf("the deletion of a project asks %v", asked)
	}
}

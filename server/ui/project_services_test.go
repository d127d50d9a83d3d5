package ui

import (
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// runShopWeb gives the service web two running replicas and one that has ended, and returns the first.
func (test *testUI) runShopWeb() *cluster.Allocation {
	job := &cluster.Job{ID: "shop-web", Namespace: "prod", Type: cluster.JobTypeService, Meta: map[string]string{cluster.MetaComposeProject: "shop"},
		TaskGroups: []cluster.TaskGroup{{Name: "web", Count: 2, Tasks: []cluster.Task{{Name: "web"}, {Name: "seed"}}}}}
	first := &cluster.Allocation{ID: cluster.ID{1}, Job: job, TaskGroup: "web", NodeID: cluster.ID{7}, NodeName: "attic", ClientStatus: cluster.ClientRunning,
		TaskStates: []cluster.TaskState{{Name: "web", State: cluster.TaskRunning}, {Name: "seed", State: cluster.TaskDead}}}
	second, ended := *first, *first
	second.ID, second.Index, second.NodeID, second.NodeName = cluster.ID{2}, 1, cluster.ID{8}, "cellar"
	ended.ID, ended.NodeName, ended.ClientStatus = cluster.ID{3}, "study", cluster.ClientComplete
	test.responses["GET /v1/job/shop-web"], test.responses["GET /v1/job/shop-web/why"] = job, cluster.Diagnosis{}
	test.responses["GET /v1/job/shop-web/submission"] = api.JobSubmission{Source: "generated {}"}
	test.responses["GET /v1/job/shop-web/allocations"] = []api.AllocListStub{api.StubOf(&second), api.StubOf(&ended), api.StubOf(first)}
	test.responses["GET "+api.AllocRead.URL(first.ID.String())] = first
	test.responses["GET "+api.ApplicationsUsage.Path] = api.Usage{Tasks: []api.TaskUsage{
		{JobID: "shop-web", AllocID: first.ID, Task: "web", CPU: 4, Memory: 8 << 20}, {JobID: "shop-web", AllocID: second.ID, Task: "web", CPU: -1, Memory: -1}}}
	return first
}

func TestProjectPageListsContainers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newProjectUI(t)
		first := api.AllocationPage(w.runShopWeb().ID)
		w.wantPage(shopPage, ">shop/web<", "attic", "cellar", "at least 4 %", ">shop/web-1<", "attic", "4 %", "8 MiB", ">shop/web-2<", "cellar", "unknown",
			"!study", "!shop/seed", "!Restart…", "!Terminal")
		w.allow(api.AllocLifecycle, api.AllocExec)
		w.wantPage(shopPage, `action="/ui/jobs/shop-web@prod/restart"`, first+`/terminal"`, `action="`+first+`/restart"`, `name="task" value="web"`, first+"/terminal?task=web")
		w.responses["PUT "+api.AllocRestart.URL(cluster.ID{1}.String())] = struct{}{}
		w.expect(w.submit(first+"/restart", "task=web&from=project"), http.StatusSeeOther, shopPage+"?done=restarted")
		w.responses["GET /v1/job/shop-web/allocations"] = errDenied
		w.wantPage(shopPage, "Cannot list its containers")
	})
}

func TestPagesUseTheNamesOfTheProject(t *testing.T) {
	w, _ := newProjectUI(t)
	w.allow(api.AllocExec, api.AllocLifecycle)
	first := api.AllocationPage(w.runShopWeb().ID)
	w.serveLogs(nil)
	w.responses["PUT "+api.SearchFuzzy.Path] = api.FuzzySearchResponse{Matches: map[string][]api.FuzzyMatch{
		"jobs": {{ID: "shop-web", Scope: []string{"prod", "shop-web"}, DisplayName: "shop/web"}}, "allocs": {{ID: "shop-web.web[0]", Scope: []string{"prod", "a"}, DisplayName: "shop/web-1"}}}}
	for page, names := range map[string][]string{
		"/ui/jobs/shop-web@prod":               {"<h1>shop/web</h1>", "2 containers", ">shop/web-1<", ">shop/web-2<"},
		first:                                  {">shop/web<", "<h1>shop/web-1</h1>"},
		first + "/terminal":                    {"Terminal in shop/web-1", "cluster exec -namespace=prod shop/web-1 sh"},
		"/ui/logs?namespace=prod&job=shop-web": {">shop/web<"},
		"/ui/search?q=web":                     {">shop/web<", ">shop/web-1<"},
	} {
		w.wantPage(page, append(names, "!web[", "!>shop-web<")...)
	}
	w.expect(w.submit("/ui/jobs/shop-web@prod/restart", "batch=1&from=project"), http.StatusOK, "Restart shop/web", "2 containers", ">shop/web-2<", "Back to shop<", "!web[")
	var drain drainPage
	drain.addPreview(&api.NodeImpact{}, []cluster.Move{{Namespace: "default", Name: "shop-web.web[1]", ContainerName: "shop/web-2"}})
	if got := drain.Moves.Rows[0].Name; got != "shop/web-2" {
		t.Errorf("the drain moves %s, want shop/web-2", got)
	}
}

func TestEditOpensTheUsersOwnSourceOrSaysWhereItIs(t *testing.T) {
	w, p := newProjectUI(t)
	w.runShopWeb()
	w.respond(api.ProjectUploadRead, api.ProjectUpload{Files: map[string]string{"compose.yaml": "services: mine"}})
	w.wantPage("/ui/jobs/shop-web@prod", `href="`+shopPage+`/edit"`, "!generated {}", "!jobs/run")
	w.expect(w.get("/ui/jobs/run?from=shop-web@prod"), http.StatusSeeOther, shopPage+"/edit")

	p.Settings.Git.Path = "deploy/prod"
	w.wantPage(shopPage+"/edit", "https://git.example.org/shop.git", "deploy/prod", "!<textarea")
	w.wantPage(shopPage+"/edit?upload=u1", "services: mine")

	p.Source, p.Settings = api.SourceUpload, &api.ProjectSettings{}
	w.wantPage(shopPage+"/edit", "services: mine", "!What runs now")
	w.respond(api.ProjectRevisionsList, []api.ProjectRevision{{By: "bob", Source: api.SourceCLI, RollbackTo: 1}, {By: "ada", Source: api.SourceCLI, Location: "/home/ada/shop"}})
	w.wantPage(shopPage+"/edit", "What runs now was deployed by ada from /home/ada/shop", "services: mine")

	p.Source, p.Settings = api.SourceCLI, nil
	w.wantPage(shopPage, `href="`+shopPage+`/edit"`)
	w.wantPage(shopPage+"/edit", "/home/ada/shop", "ada", "cluster up -namespace=prod -p shop", "!bob", "!<textarea")
}

func TestRemovingAProjectRemovesItsServicesByDefault(t *testing.T) {
	w, _ := newProjectUI(t)
	w.wantPage(shopPage, `name="jobs" value="true" checked`)
}

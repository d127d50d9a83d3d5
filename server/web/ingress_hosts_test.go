package web

import (
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
)

// composeJob returns the registration of a project's service "web".
func composeJob(project, namespace string, tags ...string) string {
	job := strings.Replace(taggedJob(project+"-web", namespace, tags...), `"Name": "t"`, `"Name": "web"`, 1)
	return `{"Job": {"Meta": {"compose_project": "` + project + `"}, ` + job[1:] + `}`
}

func variableBody(items map[string]string) string {
	text, _ := json.Marshal(cluster.Variable{Items: items})
	return string(text)
}

// storedIngress returns the variable of an Ingress that is named after its project.
func storedIngress(project, host string) string {
	return variableBody(map[string]string{"format": "1", "state": `{"Project": "` + project + `"}`, "object": `{"metadata": {"name": "` + project +
		`"}, "spec": {"rules": [{"host": "` + host + `", "http": {"paths": [{"backend": {"service": {"name": "web"}}}]}}]}}`})
}

func recordWithRoute(job, host string) string {
	return variableBody(map[string]string{"record": `{"Routes": {"` + job + `": [{"Service": "web", "Tags": ["ingress.host=` + host + `"]}]}}`})
}

func TestIngressGetsDeclaredRoutesWithoutBackends(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "in", Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
	var index uint64
	after := func(request, body, want string) {
		t.Helper()
		w.expect("", request, body, 200, "")
		response, err := w.asNode(nodeID).IdleServices(t.Context(), nodeID, api.Query{Index: index, Params: map[string][]string{"changed": {"true"}}})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, s := range response.Services {
			if s.Unavailable && !slices.Contains(response.Unchanged, api.IdleJob{Namespace: s.Namespace, Job: s.Job}) {
				got = append(got, s.Job)
			}
		}
		if index = response.Index; strings.Join(got, " ") != want {
			t.Errorf("after %s: unavailable %q, want %q", request, got, want)
		}
	}
	after("PUT /v1/jobs", `{"Job": `+taggedJob("file", "default", "ingress.host=file.test")+`}`, "")
	after("DELETE /v1/job/file", "", "")
	after("PUT /v1/var/compose/shop", recordWithRoute("shop-web", "a.test"), "shop-web")
	after("PUT /v1/jobs", composeJob("shop", "default", "ingress.host=a.test"), "")
	after("DELETE /v1/job/shop-web", "", "shop-web")
	after("PUT /v1/var/compose/shop", `{"Items": {"record": "{}"}}`, "shop-web")
	job := w.Snapshot().Job("default", "shop-web")
	rolledBack := fmt.Sprintf(`{"Stops": {"shop-web": {"Version": %d, "CreateIndex": %d}}}`, job.Version, job.CreateIndex)
	after("PUT /v1/var/compose/shop", variableBody(map[string]string{"record": rolledBack}), "")
	after("PUT /v1/jobs", composeJob("blog", "default", "ingress.host=b.test", "traefik.http.middlewares.m.redirectregex.replacement=/${1}"), "blog-web")
	after("PUT /v1/var/kube/ingress/notes", `{"Items": {"not": "an object"}}`, "blog-web")
	after("PUT /v1/var/kube/ingress/panel", storedIngress("panel", "c.test"), "ingress/panel blog-web")
}

func TestHostNameStaysWithItsProject(t *testing.T) {
	w := newProjectAPI(t)
	const owner = `belongs to project "shop"`
	staging := composeJob("staging", "default", "ingress.host=a.test")
	w.expect("", "PUT /v1/jobs", staging, 200, "")
	w.expect("", "PUT /v1/jobs", composeJob("staging", "default", "ingress.host=b.test"), 200, "")
	w.expect("", "PUT /v1/jobs", composeJob("shop", "prod", "ingress.host=a.test"), 200, "")
	w.expect("", "DELETE /v1/job/shop-web?namespace=prod", "", 200, "")

	w.expect("dev", "PUT /v1/jobs", staging, 400, owner)
	w.expect("dev", "PUT /v1/job/staging-web/plan", staging, 400, owner)
	w.expect("dev", "PUT /v1/job/staging-web/revert", `{"JobVersion": 0}`, 400, owner)
	w.expect("dev", "PUT /v1/var/compose/copy", recordWithRoute("copy-web", "a.test"), 400, owner)
	w.expect("dev", "PUT /v1/var/kube/ingress/copy", storedIngress("copy", "a.test"), 400, owner)
	w.expect("dev", "PUT /v1/var/kube/ingress/all", storedIngress("all", "*.test"), 400, "give the Compose router a priority above 1000100")
	w.expect("deployer", "PUT /v1/jobs", staging, 400, "belongs to a project in another namespace")
	w.expect("deployer", "PUT /v1/jobs", `{"Job": `+taggedJob("file", "default", "ingress.host=a.test")+`}`, 200, "")

	const handover = `{"Host": "A.test", "Project": "staging"}`
	w.expect("deployer", "PUT /v1/ingress/handover", handover, 403, "each project that has it")
	w.expect("dev", "PUT /v1/ingress/handover", `{"Host": "x.test", "Project": "staging"}`, 400, "no project has")
	w.expect("dev", "PUT /v1/ingress/handover", `{"Host": "a.test"}`, 400, "specify")
	w.expect("dev", "PUT /v1/ingress/handover", `{"Host": "https://a.test/", "Project": "staging"}`, 400, "without a scheme")
	w.expect("dev", "PUT /v1/ingress/handover", handover, 200, "")
	w.expect("dev", "PUT /v1/ingress/handover?namespace=prod", `{"Host": "a.test", "Project": "shop"}`, 200, "")
	w.expect("dev", "PUT /v1/jobs", staging, 400, owner)
	w.expect("dev", "PUT /v1/ingress/handover", handover, 200, "")
	w.clockOffset += routes.HandoverTTL
	w.expect("dev", "PUT /v1/jobs", staging, 400, owner)
	w.expect("dev", "PUT /v1/ingress/handover", handover, 200, "")
	w.expect("deployer", "PUT /v1/jobs", staging, 200, "")
	w.clockOffset += routes.HandoverTTL
	w.expect("deployer", "PUT /v1/jobs", composeJob("staging", "default", "ingress.host=a.test,c.test"), 200, "")
}

func TestOnlyOneConcurrentClaimIsAdmitted(t *testing.T) {
	w := newTestAPI(t)
	var admitted atomic.Int32
	var claims sync.WaitGroup
	w.beforeApply = func(state.Command) { runtime.Gosched() }
	for i := range 20 {
		claims.Go(func() {
			if w.doAs(hostOperator, "", "PUT", "/v1/jobs", composeJob(fmt.Sprint("p", i), "default", "ingress.host=a.test")).Code == 200 {
				admitted.Add(1)
			}
		})
	}
	if claims.Wait(); admitted.Load() != 1 {
		t.Errorf("%d claims were admitted, want 1", admitted.Load())
	}
}

func TestDeclaringRoutesNeedsSubmitJob(t *testing.T) {
	w := newTestAPI(t).requireAuth(map[string]string{"writer": "namespace \"default\" {\nvariables {\npath \"*\" { capabilities = [\"write\"] }\n}\n}"})
	w.expect("writer", "PUT /v1/var/compose/notes", `{"Items": {"a": "b"}}`, 200, "")
	w.expect("writer", "PUT /v1/var/compose/shop", recordWithRoute("shop-web", "a.test"), 403, "submit-job")
	w.expect("writer", "PUT /v1/var/kube/ingress/shop", storedIngress("shop", "a.test"), 403, "submit-job")
}

func TestDownReleasesRoutesOfProjectWithoutJobs(t *testing.T) {
	for path, body := range map[string]string{"compose/shop": recordWithRoute("shop-web", "a.test"), "kube/ingress/shop": storedIngress("shop", "a.test")} {
		w := newProjectAPI(t)
		w.expect("dev", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}}`, 200, "")
		w.expect("dev", "PUT /v1/var/"+path, body, 200, "")
		w.expect("", "PUT /v1/project/shop/down", "", 200, "")
		w.expect("dev", "PUT /v1/jobs", composeJob("next", "default", "ingress.host=a.test"), 200, "")
	}
}

func TestNameInDefaultDomainStaysWithItsProject(t *testing.T) {
	w := newProjectAPI(t)
	settings, _ := json.Marshal(api.IngressSettings{Enabled: true, Domain: "home.lan"})
	w.apply(&state.SwapMeta{At: 1, Swaps: []state.MetaSwap{{Key: metakey.IngressSettings, New: settings}}})
	const hostless = "traefik.enable=true"
	w.expect("", "PUT /v1/jobs", composeJob("shop", "prod", hostless), 200, "")
	w.expect("", "PUT /v1/jobs", composeJob("shop", "prod", hostless, "changed"), 200, "")
	w.expect("", "DELETE /v1/job/shop-web?namespace=prod", "", 200, "")

	const owner = `belongs to project "shop"`
	for _, host := range []string{"shop-web.prod.home.lan", "shop-web.prod." + cluster.IngressDomain} {
		w.expect("", "PUT /v1/jobs", composeJob("blog", "default", "ingress.host="+host), 400, owner)
		w.expect("", "PUT /v1/var/kube/ingress/blog", storedIngress("blog", host), 400, owner)
	}
	w.expect("", "PUT /v1/ingress/handover", `{"Host": "shop-web.prod.home.lan", "Project": "blog"}`, 200, "")
	w.expect("", "PUT /v1/jobs", composeJob("blog", "default", "ingress.host=shop-web.prod.home.lan,wiki-web.home.lan"), 200, "")
	w.expect("", "PUT /v1/jobs", composeJob("wiki", "default", hostless), 400, `belongs to project "blog"`)
}

package web

import (
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
)

// registerWithTemplate registers a job whose task has the template. fields are further JSON members
// of the job.
func (a *testAPI) registerWithTemplate(id, fields, template string) {
	a.t.Helper()
	job := strings.Replace(string(templateJob(template)), `"ID": "shop", "Type": "service"`, `"ID": "`+id+`"`+fields, 1)
	if got := a.doAs(root, "", "PUT", "/v1/jobs", `{"Job": `+job+`}`); got.Code != http.StatusOK {
		a.t.Fatal(got.Body)
	}
}

func (a *testAPI) taskMayRead(job, path string) bool {
	a.t.Helper()
	sn := a.Snapshot()
	authorizer, err := acl.TaskAuthorizer(sn, &cluster.Allocation{Job: sn.Job("default", job), TaskGroup: "app"}, "main")
	if err != nil {
		a.t.Fatal(err)
	}
	return authorizer.Variable(acl.ReadVariable, "default", path)
}

func TestFirstTokenPreservesJobVariableAccess(t *testing.T) {
	const periodic, parameterized = `, "Type": "batch", "Periodic": {"Specs": ["@yearly"]}`, `, "Type": "batch", "ParameterizedJob": {"MetaRequired": ["who"]}`
	jobs := []struct {
		id, fields, template string
		paths                []string
		undetermined         bool
	}{
		{"db", "", `{{ with nomadVar "shop/db" }}{{ with nomadVar (printf "%s" .next) }}{{ end }}{{ end }}`, []string{"shop/db", "shop/next"}, false},
		{"dump", periodic, `{{ with nomadVar "shop/db" }}{{ end }}`, []string{"shop/db"}, false},
		{"fallback", "", `{{ if nomadVarExists "shop/absent" }}{{ nomadVar "shop/unreached" }}{{ end }}`, []string{"shop/absent", "shop/unreached"}, false},
		{"named.by.job", "", `{{ nomadVar (printf "by/%s" (env "NOMAD_GROUP_NAME")) }}`, []string{"by/app"}, false},
		{"own", "", `{{ nomadVar "nomad/jobs/own" }}{{ nomadVar "shop/db@other" }}`, nil, false},
		{"wildcard", "", `{{ nomadVarExists "shop/*" }}`, nil, false},
		{"lister", "", `{{ range nomadVarList "shop" }}{{ .Path }}{{ end }}`, []string{"shop/db", "shop/next"}, true},
		{"report", parameterized, `{{ nomadVar "shop/db" }}{{ nomadVar (printf "users/%s" (env "NOMAD_META_who")) }}`, []string{"shop/db"}, true},
		{"shadowed", "", `{{ nomadVar "shop/db" }}`, []string{"shop/db"}, true},
	}
	for _, route := range [][2]string{
		{"/v1/acl/bootstrap", ""},
		{"/v1/acl/token", `{"Type": "management"}`},
		{"/v1/acl/token/11111111-1111-4111-8111-111111111111", `{"Type": "client", "Policies": ["p"], "SecretID": "22222222-2222-4222-8222-222222222222"}`},
	} {
		t.Run(route[0], func(t *testing.T) {
			w := newACLTestAPI(t, nil)
			w.populate()
			w.putVariable("shop/db", map[string]string{"next": "shop/next"})
			w.putVariable("shop/next", map[string]string{"k": "v"})
			w.putVariable("by/app", map[string]string{"k": "v"})
			w.putVariable("other", map[string]string{"k": "v"})
			w.bindPolicy("shadowed", `namespace "*" { policy = "read" }`)
			for _, job := range jobs {
				w.registerWithTemplate(job.id, job.fields, job.template)
			}
			grants := decodeOK[cluster.ACLToken](t, w.doAs(root, "", "PUT", route[0], route[1])).VariableGrants
			if grants == nil {
				t.Fatal("the response lists no grants")
			}
			for _, job := range jobs {
				var paths []string
				for _, g := range grants.Granted {
					if g.JobID == job.id {
						paths = append(paths, g.Paths...)
					}
				}
				undetermined := slices.ContainsFunc(grants.Undetermined, func(u cluster.UndeterminedJob) bool { return u.JobID == job.id })
				if !reflect.DeepEqual(paths, job.paths) || undetermined != job.undetermined {
					t.Errorf("job %s: granted %q, undetermined %v; want %q, %v", job.id, paths, undetermined, job.paths, job.undetermined)
				}
				for _, path := range append(job.paths, "other", "shop/future") {
					if got := w.taskMayRead(job.id, path); got != slices.Contains(job.paths, path) {
						t.Errorf("job %s may read %s: %v, want %v", job.id, path, got, !got)
					}
				}
			}
			w.registerWithTemplate("later", "", `{{ nomadVar "shop/db" }}`)
			second := decodeOK[cluster.ACLToken](t, w.doAs(root, "", "PUT", "/v1/acl/token", `{"Type": "management"}`))
			if second.VariableGrants != nil || w.taskMayRead("later", "shop/db") {
				t.Errorf("the second token granted %+v, want nothing", second.VariableGrants)
			}
		})
	}
}

func TestDiagnosisFlagsBlockedRestart(t *testing.T) {
	const periodic = `, "Type": "batch", "Periodic": {"Specs": ["@yearly"]}`
	w := newTestAPI(t)
	w.populate()
	w.putVariable("shop/db", map[string]string{"k": "v"})
	w.createFirstToken("somebody")
	for id, test := range map[string]struct{ template, want string }{
		"denied":   {`{{ nomadVar "shop/db" }}`, "cluster acl policy apply -job denied NAME FILE"},
		"tests":    {`{{ nomadVarExists "shop/absent" }}`, "cluster acl policy apply -job tests NAME FILE"},
		"missing":  {`{{ with nomadVar "nomad/jobs/missing" }}{{ .k }}{{ end }}`, "cluster var put nomad/jobs/missing k=VALUE"},
		"fallback": {`{{ if nomadVarExists "nomad/jobs/fallback" }}{{ nomadVar "shop/db" }}{{ end }}`, ""},
		"mixed":    {`{{ nomadVar (printf "nodes/x%s" (env "node.unique.name")) }}{{ nomadVar "shop/db" }}`, "cluster acl policy apply -job mixed NAME FILE"},
		"by-node":  {`{{ nomadVar (printf "nodes/x%s" (env "node.unique.name")) }}`, ""},
	} {
		w.registerWithTemplate(id, periodic, test.template)
		d, _, err := w.client.JobWhy(t.Context(), id, api.Query{})
		if err != nil {
			t.Fatal(err)
		}
		if flagged := d.Condition == cluster.ConditionUnhealthy; flagged != (test.want != "") || flagged && d.Causes[0].Remedies[0].Command != test.want {
			t.Errorf("job %s: %+v, want the remedy %q", id, d, test.want)
		}
	}
}

package web

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// templateJob returns a job whose task has the template.
func templateJob(text string) json.RawMessage {
	data, _ := json.Marshal(text)
	return json.RawMessage(`{"ID": "shop", "Type": "service", "TaskGroups": [{"Name": "app", "Tasks": [{"Name": "main", "Driver": "raw_exec",
		"Config": {"command": "/bin/true"}, "Templates": [{"DestPath": "local/a", "EmbeddedTmpl": ` + string(data) + `}]}]}]}`)
}

// TestPlanListsVariableUses includes missing variables and those that another variable names.
func TestPlanListsVariableUses(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	w.putVariable("shop/db", map[string]string{"replica": "shop/replica", "password": "geheim"})
	text := `{{ with nomadVar "shop/db" }}{{ .password }}{{ with nomadVar (printf "%s" .replica) }}{{ .host }}{{ end }}{{ end }}{{ key "config/port" }}`
	var plan api.JobPlanResponse
	if _, err := w.client.Put(t.Context(), "/v1/job/shop/plan", api.Query{}, map[string]any{"Job": templateJob(text)}, &plan); err != nil {
		t.Fatal(err)
	}
	var have []string
	for _, use := range plan.Variables {
		line := use.Group + "/" + use.Task + " " + use.Path
		if use.Missing {
			line += " missing"
		}
		have = append(have, line)
	}
	for _, want := range []string{"app/main shop/db", "app/main shop/replica missing"} {
		if !strings.Contains(strings.Join(have, "\n")+"\n", want+"\n") {
			t.Errorf("want %q in\n%s", want, strings.Join(have, "\n"))
		}
	}
	if !strings.Contains(plan.Warnings, "cluster var put shop/replica") || strings.Contains(plan.Warnings, "geheim") {
		t.Errorf("the warnings are\n%s\nwant a hint at shop/replica and no secret", plan.Warnings)
	}
	var registered api.JobRegisterResponse
	if _, err := w.client.Put(t.Context(), "/v1/jobs", api.Query{}, map[string]any{"Job": templateJob(text)}, &registered); err != nil || !strings.Contains(registered.Warnings, "shop/replica") {
		t.Errorf("got %v, the warnings are\n%s\nwant one about shop/replica", err, registered.Warnings)
	}
}

func TestPlanWarnsOnlyOfRequiredValues(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	w.putVariable("shop/db", map[string]string{"password": "geheim"})
	w.putVariable("config/app", map[string]string{"port": "80"})
	for text, want := range map[string]string{
		`{{ key "config/app/port" }}{{ keyOrDefault "config/level" "info" }}{{ if nomadVarExists "shop/no" }}x{{ end }}`: "",
		`{{ with secret "shop/data/db" }}{{ .Data.data.passwort }}{{ end }}`:                                             "line 1: no value for .Data.data.passwort",
		`{{ with nomadVar "shop/a" }}{{ .user }}{{ .password }}{{ end }}`:                                                "cluster var put shop/a user=VALUE password=VALUE",
		`{{ with nomadVar "shop/a" }}{{ with secret "kv/b" }}{{ .Data.key }}{{ end }}{{ end }}`:                          "cluster var put kv/b key=VALUE",
	} {
		var plan api.JobPlanResponse
		if _, err := w.client.Put(t.Context(), "/v1/job/shop/plan", api.Query{}, map[string]any{"Job": templateJob(text)}, &plan); err != nil {
			t.Fatal(err)
		}
		if strings.Contains(plan.Warnings, "template") != strings.Contains(want, "line") || !strings.Contains(plan.Warnings, want) || want == "" && strings.Contains(plan.Warnings, "var put") {
			t.Errorf("%s: want %q, the warnings are\n%s", text, want, plan.Warnings)
		}
	}
}

func TestPlanWarnsOfDeniedVariables(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	w.putVariable("config/app", map[string]string{"port": "80"})
	w.createFirstToken("somebody")
	for text, want := range map[string]string{
		`{{ key "config/app/port" }}`: `"config/app"`, `{{ range tree "config" }}{{ .Value }}{{ end }}`: `"config/*"`, `{{ range tree "conf" }}{{ .Value }}{{ end }}`: "",
	} {
		var plan api.JobPlanResponse
		if _, err := w.client.Put(t.Context(), "/v1/job/shop/plan", api.Query{}, map[string]any{"Job": templateJob(text)}, &plan); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(plan.Warnings, want) || strings.Contains(plan.Warnings, "may read") != (want != "") {
			t.Errorf("%s: want %s, the warnings are\n%s", text, want, plan.Warnings)
		}
	}
}

func TestPlanReportsMissingVariableOnlyToListers(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{
		"lister": `namespace "default" {
			capabilities = ["submit-job", "read-job"]
			variables {
				path "shop/*" { capabilities = ["list"] }
			}
		}`,
		"deployer": `namespace "default" { capabilities = ["submit-job", "read-job"] }`,
	})
	w.populate()
	job, root := `{"Job": `+string(templateJob(`{{ with nomadVar "shop/db" }}{{ .password }}{{ end }}`))+`}`, HostIdentity{Standing: Operator, Name: "root"}
	expect := func(token string, missing bool) {
		t.Helper()
		got := w.doAs(root, token, "PUT", "/v1/job/shop/plan", job)
		var plan api.JobPlanResponse
		if err := json.Unmarshal(got.Body.Bytes(), &plan); err != nil || len(plan.Variables) != 1 || !plan.Variables[0].Refused || plan.Variables[0].Missing != missing ||
			!strings.Contains(plan.Warnings, "may read") || strings.Contains(plan.Warnings, "cluster var put shop/db password=") != missing {
			t.Errorf("token %q: want it missing: %v\n%s", token, missing, got.Body)
		}
	}
	expect("", true)
	expect("lister", true)
	expect("deployer", false)
	if got := w.doAs(root, "", "PUT", "/v1/var/shop/db", `{"Items": {"password": "geheim"}}`); got.Code != 200 {
		t.Fatal(got.Body)
	}
	expect("", false)
}

func TestInvalidTemplateIsRejected(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	for _, text := range []string{"a\n{{ if }}", `{{ nonsense "x" }}`, `{{ executeTemplate "x" }}`} {
		got := w.do("PUT", "/v1/jobs", `{"Job": `+string(templateJob(text))+`}`)
		if got.status < 400 || !strings.Contains(got.body, `task "main" > template[0]`) {
			t.Errorf("%q: %d %s, want an error that names the template", text, got.status, got.body)
		}
	}
}

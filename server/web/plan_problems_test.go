package web

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestPlanProblemsHaveCodesAlsoWhenDecodedFromText(t *testing.T) {
	w := newTestAPI(t)
	node := newNode(otherID, "two")
	node.Drivers = map[string]cluster.DriverState{"docker": {Detected: true, Healthy: true}}
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	response := w.plan(`{"ID": "web", "TaskGroups": [{"Name": "g", "Networks": [{"DynamicPorts": [{"Label": "http"}]}],
		"Services": [{"Name": "web", "PortLabel": "http", "Tags": ["ingress.host=example.org"]}],
		"Tasks": [{"Name": "t", "Driver": "docker", "KillSignal": "SIGNONE", "Config": {"image": "a", "runtime": "nvidia"},
			"Templates": [{"EmbeddedTmpl": "{{ with nomadVar \"nomad/jobs/web\" }}{{ .x }}{{ end }}", "DestPath": "local/x"}]}]}]}`)
	subjects := map[cluster.ProblemCode]string{}
	for _, p := range response.Problems {
		subjects[p.Code] = p.Subject
	}
	for code, want := range map[cluster.ProblemCode]string{cluster.ProblemUnrunnable: "nvidia requires Docker Engine; remove",
		cluster.ProblemIngressTag: "ingress.host", cluster.ProblemVariable: "nomad/jobs/web"} {
		if !strings.HasPrefix(subjects[code], want) {
			t.Errorf("subject of %s = %q, want it to start with %q", code, subjects[code], want)
		}
	}
	older := api.JobPlanResponse{Warnings: response.Warnings}
	if got := older.AllProblems(); !slices.Equal(got, response.Problems) {
		t.Errorf("decoded problems = %#v, want %#v", got, response.Problems)
	}
}

func TestPlanNamesAllowanceOfGroupWhoseConstraintsFail(t *testing.T) {
	w := newTestAPI(t)
	node := newNode(otherID, "two")
	node.Drivers = map[string]cluster.DriverState{"docker": {Detected: true, Healthy: true}}
	node.Attributes = map[string]string{cluster.AttributeTaskOptions: "true", "driver.docker." + cluster.AttributePrivileged: "false",
		"driver.docker." + cluster.AttributeAllowable: "allow_privileged"}
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	for attribute, lacksEngine := range map[string]bool{"attr.driver.docker.version": true, "meta.rack": false} {
		problems := w.plan(`{"ID": "web", "Type": "system", "TaskGroups": [{"Name": "g", "Constraints": [{"LTarget": "${` + attribute + `}", "Operand": "is_set"}],
			"Tasks": [{"Name": "t", "Driver": "docker", "Config": {"image": "a", "privileged": true}}]}]}`).Problems
		has := func(code cluster.ProblemCode) bool {
			return slices.ContainsFunc(problems, func(p cluster.Problem) bool { return p.Code == code })
		}
		if !has(cluster.ProblemAllowance) || has(cluster.ProblemNoEngine) != lacksEngine {
			t.Errorf("%s: problems = %v, want the allowance, and the engine: %t", attribute, problems, lacksEngine)
		}
	}
}

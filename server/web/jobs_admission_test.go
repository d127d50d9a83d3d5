package web

import (
	"context"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// checkFakeTasks reports the options "wrong", "later" and "odd" of the first task as problems.
func checkFakeTasks(job *cluster.Job) TaskProblems {
	var all TaskProblems
	if len(job.TaskGroups) == 0 || len(job.TaskGroups[0].Tasks) == 0 {
		return all
	}
	config := job.TaskGroups[0].Tasks[0].Config
	for option, list := range map[string]*cluster.Problems{"wrong": &all.Wrong, "later": &all.Later, "odd": &all.Odd} {
		if config[option] != nil {
			*list = append(*list, cluster.Problem{Path: cluster.Path(option), Text: "it is " + option})
		}
	}
	return all
}

// Every route rejects a task that no node could start, unless a newer node might support it.
func TestUnstartableTasksAreRejected(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	with := func(options string) string {
		return `{"Job": ` + strings.Replace(jobText("web"), `"command": "/bin/true"`, options, 1) + `}`
	}
	w.expectError("PUT", "/v1/jobs", with(`"wrong": 1`), 400, "it is wrong")
	w.expectError("PUT", "/v1/job/web", with(`"later": 1`), 400, "it is later")
	w.expectError("PUT", "/v1/jobs", strings.Replace(with(`"command": "x"`), `"Name": "main",`, `"Name": "main", "KillSignal": "SIGTREM",`, 1), 400, `unknown signal "SIGTREM"; did you mean "SIGTERM"?`)
	for _, c := range []struct {
		route, options string
		want           []string
	}{
		{"/v1/validate/job", `"wrong": 1, "later": 1`, []string{`"ValidationErrors":["wrong: it is wrong"]`}},
		{"/v1/validate/job", `"later": 1, "odd": 1`, []string{`"ValidationErrors":null`, `"Warnings":"later: it is later\n` + cluster.RefusalNote + `\nodd: it is odd"`, `"Refused":1`}},
		{"/v1/job/web/plan", `"wrong": 1, "later": 1, "odd": 1`, []string{`"Warnings":"wrong: it is wrong\nlater: it is later\n` + cluster.RefusalNote + `\nodd: it is odd"`, `"Refused":2`}},
		{"/v1/jobs", `"odd": 1`, []string{`"Warnings":"odd: it is odd"`}},
	} {
		got := w.do("PUT", c.route, with(c.options))
		for _, want := range c.want {
			if got.status != 200 || !strings.Contains(got.body, want) {
				t.Errorf("%s %s: %d %s, want %s", c.route, c.options, got.status, got.body, want)
			}
		}
	}

	// Reverting to a version from before the check also fails.
	text := strings.Replace(jobText("old"), `"command": "/bin/true"`, `"wrong": 1`, 1)
	for _, text := range []string{text, jobText("old")} {
		job, err := cluster.DecodeJob([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		w.apply(&state.RegisterJob{At: 1, Job: job})
	}
	w.expectError("PUT", "/v1/job/old/revert", `{"JobID": "old", "JobVersion": 0}`, 400, "it is wrong")

	newer := newNode(otherID, "two")
	newer.Attributes = map[string]string{"cluster.version": "0.0.2"}
	if err := w.Register(context.Background(), newer); err != nil {
		t.Fatal(err)
	}
	if got := w.do("PUT", "/v1/jobs", with(`"wrong": 1`)); got.status != 200 || !strings.Contains(got.body, "it is wrong, unless node two, which runs version 0.0.2, supports it") {
		t.Errorf("with a newer node: %d %s, want 200 and a warning", got.status, got.body)
	}
}

func TestMissingDriversWarn(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	other := newNode(otherID, "two")
	other.Drivers = map[string]cluster.DriverState{"docker": {Detected: true, Healthy: true}, "raw_exec": {Detected: true}}
	if err := w.Register(context.Background(), other); err != nil {
		t.Fatal(err)
	}
	for driver, want := range map[string]string{"docker": "", "dokcer": `no node has driver \"dokcer\", so the task will wait for one that does; did you mean \"docker\"?`, "java": "available drivers: docker, raw_exec"} {
		got := w.do("PUT", "/v1/validate/job", `{"Job": `+strings.Replace(jobText("web"), `"raw_exec"`, `"`+driver+`"`, 1)+`}`)
		if got.status != 200 || !strings.Contains(got.body, want) || want == "" && strings.Contains(got.body, "no node has") {
			t.Errorf("%s: %d %s, want %s", driver, got.status, got.body, want)
		}
	}
}

func TestUnrunnableOptionsWarn(t *testing.T) {
	w := newTestAPI(t)
	node := newNode(otherID, "two")
	node.Drivers = map[string]cluster.DriverState{"docker": {Detected: true, Healthy: true}}
	job := `{"Job": {"ID": "web", "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "docker", "Config": {"image": "a", "runtime": "nvidia"}}]}]}}`
	const warning = `config > runtime: no node can run this, so the group will wait for one that can: option runtime of task \"t\": nvidia requires Docker Engine; remove`
	for _, hasEngine := range []bool{false, true} {
		if hasEngine {
			withEngine := *node
			withEngine.Attributes = map[string]string{"driver.docker.version": "28.0.0", "driver.docker.runtimes": "nvidia,runc"}
			node = &withEngine
		}
		if err := w.Register(context.Background(), node); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"/v1/job/web/plan", "/v1/jobs"} {
			got := w.do("PUT", path, job)
			if got.status != 200 || strings.Contains(strings.ReplaceAll(got.body, `\u003e`, ">"), warning) == hasEngine {
				t.Errorf("%s, with an engine %v: %d %s; want 200 and a warning only without an engine", path, hasEngine, got.status, got.body)
			}
		}
	}
}

// A first-release server would place such a job on any node.
func TestNewFeaturesRequireUpgradedServers(t *testing.T) {
	w := newUnlistenedAPI(t)
	for demand, named := range map[string]string{
		`"Services": [{"Name": "s", "Checks": [{"Type": "script", "Command": "x", "Interval": 1000000000, "Timeout": 1000000000}]}],`: "script or grpc checks",
		`"Templates": [{"EmbeddedTmpl": "x", "DestPath": "local/x"}],`:                                                                "files or secrets",
		`"Leader": true,`: "a lifecycle or a leader",
	} {
		job := `{"Job": ` + strings.Replace(jobText("new"), `"Name": "main",`, `"Name": "main", `+demand, 1) + `}`
		job = strings.Replace(job, `"Provider": "nomad"`, `"Provider": "consul"`, 1)
		c := w.handler.(*apiHandler).Config
		newest := c.Core
		c.Core = mixedVersionBackend{w}
		w.handler = NewHandler(c)
		want := `register job "new": its tasks use ` + named + `, which all servers must support: server b runs version 0.1.0`
		if got := w.doAs(root, "", "PUT", "/v1/jobs", job); got.Code == 200 || !strings.HasPrefix(got.Body.String(), want) {
			t.Errorf("%s: %d %s, want the error %q", named, got.Code, got.Body, want)
		}
		c.Core = newest
		w.handler = NewHandler(c)
		if got := w.doAs(root, "", "PUT", "/v1/jobs", job); got.Code != 200 {
			t.Errorf("%s, after the upgrade: %d %s, want 200", named, got.Code, got.Body)
		}
	}
}

func TestUpdateSettingsWithOlderServer(t *testing.T) {
	w := newUnlistenedAPI(t)
	if got := w.doAs(root, "", "PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`); got.Code != 200 {
		t.Fatal(got.Code, got.Body)
	}
	c := w.handler.(*apiHandler).Config
	c.Core = mixedVersionBackend{w}
	w.handler = NewHandler(c)
	with := func(id, update string) string {
		return `{"Job": ` + strings.Replace(jobText(id), `"Name": "app",`, `"Name": "app", "Update": {`+update+`},`, 1) + `}`
	}
	for id, warned := range map[string]bool{"web": true, "new": false} {
		if got := w.doAs(root, "", "PUT", "/v1/validate/job", with(id, `"Canary": 1`)); got.Code != 200 || strings.Contains(got.Body.String(), "canaries are disabled") != warned {
			t.Errorf("%s: %d %s, want 200, warning = %v", id, got.Code, got.Body, warned)
		}
	}
	if got := w.doAs(root, "", "PUT", "/v1/jobs", with("web", `"HealthCheck": "manual"`)); got.Code == 200 || !strings.Contains(got.Body.String(), `use health_check = "manual"`) {
		t.Errorf("got %d %s, want an error about manual health checks", got.Code, got.Body)
	}
}

package deploy

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func TestMissingDockerEngineIsReportedFirst(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `services: {web: {image: app, volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}}`)
		r := f.newRun()
		translated := &translation{Engine: r.Engine, in: r.in}
		f.must(translated.translate(r.record))
		j := translated.selected[0]
		j.dryRun = &api.JobPlanResponse{
			Problems: cluster.Problems{{Code: cluster.ProblemUnrunnable, Subject: "the host path is not allowed"}},
			FailedTGAllocs: map[string]cluster.AllocMetric{"web": {
				ConstraintFiltered: map[string]int{"key": 1},
				PlacementReasons:   map[string]cluster.PlacementReason{"key": {Attribute: "${attr.driver.docker.version}"}},
			}},
		}
		problems := (placementContext{}).placementProblems(j)
		// A node with the built-in runtime ignores an engine that is installed later.
		if len(problems) != 2 || problems[0].Code != project.ProblemNoDockerEngine || !strings.Contains(problems[0].Text, `engine = "docker"`) {
			t.Errorf("problems = %+v, want the missing engine with its setting, and then the path", problems)
		}
	})
}

func TestMissingDockerEngineOfGlobalServiceIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `services: {web: {image: app, deploy: {mode: global}, volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}}`)
		r := f.newRun()
		translated := &translation{Engine: r.Engine, in: r.in}
		f.must(translated.translate(r.record))
		j := translated.selected[0]
		j.dryRun = &api.JobPlanResponse{Problems: cluster.Problems{{Code: cluster.ProblemNoEngine, Subject: "web"}}}
		if problems := (placementContext{}).placementProblems(j); len(problems) != 1 || problems[0].Code != project.ProblemNoDockerEngine {
			t.Errorf("problems = %+v, want only the missing engine", problems)
		}
	})
}

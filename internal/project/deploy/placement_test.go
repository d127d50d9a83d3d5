package deploy

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

func TestPlacementProblemsAreLocated(t *testing.T) {
	task := cluster.Path("").Label("group", "web").Label("task", "web")
	failed := func(m cluster.AllocMetric) map[string]cluster.AllocMetric {
		return map[string]cluster.AllocMetric{"web": m}
	}
	portOf := func(job string) map[string]cluster.AllocMetric {
		return failed(cluster.AllocMetric{DimensionExhausted: map[string]int{"key": 1}, PlacementReasons: map[string]cluster.PlacementReason{
			"key": {Code: cluster.PlacementPortInUse, Port: 80, Holder: "HOLDER", HolderJob: job}}})
	}
	one := func(code cluster.ProblemCode, at cluster.Path, subject string) cluster.Problems {
		return cluster.Problems{{Code: code, Path: at, Subject: subject, Text: "TEXT"}}
	}
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", "services: {web: {image: app}}")
		r := f.newRun()
		translated := &translation{Engine: r.Engine, in: r.in}
		f.must(translated.translate(r.record))
		j := translated.selected[0]
		for name, c := range map[string]struct {
			dryRun api.JobPlanResponse
			want   string
		}{
			"own variable":   {api.JobPlanResponse{Problems: one(cluster.ProblemVariable, task, j.Variable)}, "^$"},
			"other variable": {api.JobPlanResponse{Problems: one(cluster.ProblemVariable, task, "other")}, "^false services.web: TEXT$"},
			"refused":        {api.JobPlanResponse{Problems: one("", task.Field("user"), ""), Refused: 1}, "^true services.web.user: TEXT$"},
			"route":          {api.JobPlanResponse{Problems: one(cluster.ProblemIngressTag, task.Field("tags"), "ingress.host")}, "web.x-cluster: "},
			"label":          {api.JobPlanResponse{Problems: one(cluster.ProblemIngressTag, task.Field("tags"), "traefik.x")}, "web.labels: "},
			"kept port":      {api.JobPlanResponse{FailedTGAllocs: portOf("keeps")}, "^true services.web.ports: port 80 is in use by HOLDER.*x-cluster"},
			"foreign port":   {api.JobPlanResponse{FailedTGAllocs: portOf("foreign")}, "^true services.web.ports"},
			"released port":  {api.JobPlanResponse{FailedTGAllocs: portOf("releases")}, "^$"},
			"no node":        {api.JobPlanResponse{FailedTGAllocs: failed(cluster.AllocMetric{})}, "^true services.web: no node can run it"},
			"option": {api.JobPlanResponse{FailedTGAllocs: failed(cluster.AllocMetric{}),
				Problems: one(cluster.ProblemUnrunnable, task.Field("config").Field("privileged"), "LACK")},
				"^true services.web.privileged: no node can run this: LACK$"},
			"option and constraint": {api.JobPlanResponse{FailedTGAllocs: failed(filteredBy(cluster.PlacementReason{Code: cluster.PlacementConstraint})),
				Problems: one(cluster.ProblemUnrunnable, task, "LACK")}, "LACKtrue services.web: no node can run it"},
		} {
			got := ""
			j.dryRun = &c.dryRun
			for _, p := range (placementContext{keptPorts: map[string][]int{"keeps": {80}, "releases": {81}}}).placementProblems(j) {
				p = r.in.Source.Explain(p)
				got += fmt.Sprintf("%t %s: %s", p.Fatal, p.Key, p.Text)
			}
			if !regexp.MustCompile(c.want).MatchString(got) {
				t.Errorf("%s: problems = %q, want %s", name, got, c.want)
			}
		}
	})
}

func TestSharedVolumeGoesToNodeThatRunsAllItsServices(t *testing.T) {
	const text = `
volumes: {data: {}}
services:
  first: {image: app, volumes: ["data:/data"]}
  second: {image: app, volumes: ["data:/data"], x-cluster: {node: b}}
`
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", text+`  third: {image: app, volumes: ["data:/data"], x-cluster: {node: a}}`)
		if err := f.newRun().up(); !strings.Contains(fmt.Sprint(err), "no single node") {
			t.Errorf("error = %v, want one that says that no single node fits", err)
		}
		f.write("compose.yaml", text)
		f.must(f.newRun().up())
		f.expect("shop_data: ready on b")
	})
}

func TestServersAreToldOfTheVolumesPlannedSoFar(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.onColocate = func(c api.Colocation) cluster.ID {
			return map[int]cluster.ID{0: nodeA, 2: nodeB}[len(c.PlannedVolumes)]
		}
		f.write("compose.yaml", `
volumes: {data: {}, logs: {}, other: {}}
services:
  first: {image: app, volumes: ["data:/data", "logs:/logs"]}
  second: {image: app, volumes: ["other:/data"]}
`)
		f.must(f.newRun().up())
		f.expect("shop_data: ready on a", "shop_logs: ready on a", "shop_other: ready on b")
	})
}

func TestDaemonSetIsCompleteWithoutSelectedNodes(t *testing.T) {
	selective := &cluster.Job{Type: cluster.JobTypeSystem, TaskGroups: []cluster.TaskGroup{{Constraints: make([]cluster.Constraint, 1)}}}
	pod := func(desired cluster.DesiredStatus, status cluster.ClientStatus) rollout.State {
		var a api.AllocListStub
		a.DesiredStatus, a.ClientStatus = desired, status
		return rollout.State{Allocs: []api.AllocListStub{a}}
	}
	for name, c := range map[string]struct {
		job   *cluster.Job
		state rollout.State
		want  bool
	}{
		"no pods":           {selective, rollout.State{}, true},
		"a stopped pod":     {selective, pod(cluster.DesiredStop, cluster.ClientComplete), true},
		"a stopping pod":    {selective, pod(cluster.DesiredStop, cluster.ClientRunning), false},
		"a failed pod":      {selective, pod(cluster.DesiredRun, cluster.ClientFailed), false},
		"no capacity":       {selective, rollout.State{Evals: []*cluster.Evaluation{{Status: cluster.EvalBlocked}}}, false},
		"without selectors": {&cluster.Job{Type: cluster.JobTypeSystem, TaskGroups: make([]cluster.TaskGroup, 1)}, rollout.State{}, false},
	} {
		if got := selectsNoNode(c.job, &c.state); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}

// optInClient plans as the servers do for a run whose jobs all need an opt-in and a node's allowance.
type optInClient struct{ *fakeClient }

func (c optInClient) PlanJob(ctx context.Context, job *cluster.Job, diff bool) (*api.JobPlanResponse, error) {
	plan, err := c.fakeClient.PlanJob(ctx, job, diff)
	if err == nil {
		plan.Refused, plan.Problems = 1, cluster.Problems{{Code: api.ProblemOptIn, Subject: "for " + job.ID, Text: "it needs an opt-in"},
			{Code: cluster.ProblemAllowance, Subject: containerpolicy.Allowance{{Kind: containerpolicy.Capability, Value: "net_admin"}}.Encode()}}
	}
	return plan, err
}

func TestPlanListsAllOptInsAndAllowances(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", withVolume(nfsOptions)+"  vpn: {image: app}\n")
		r := f.newRun()
		r.client = optInClient{r.connection}
		_, err := r.plan(project.Request{Unattended: true, MissingOptIns: []string{"driver_opts"}})
		var optIns []string
		for _, p := range wantError[*project.InvalidError](t, err).Problems {
			optIns = append(optIns, p.OptIn)
		}
		if got := strings.Join(optIns, ", "); got != "driver_opts, for shop-db, for shop-vpn" || !strings.Contains(err.Error(), "cluster node allow") {
			t.Errorf("opt-ins = %s, error = %v", got, err)
		}
		if _, err := planStoredJob(t.Context(), r.client, &cluster.Job{ID: "shop-db"}, false); !isDenial(err) {
			t.Errorf("the plan of a stored job: %v, want a denial", err)
		}
	})
}

func filteredBy(reason cluster.PlacementReason) cluster.AllocMetric {
	return cluster.AllocMetric{ConstraintFiltered: map[string]int{"key": 1}, PlacementReasons: map[string]cluster.PlacementReason{"key": reason}}
}

// missingVolumeClient plans each job without a node, because the volume media is missing.
type missingVolumeClient struct{ *fakeClient }

func (missingVolumeClient) PlanJob(context.Context, *cluster.Job, bool) (*api.JobPlanResponse, error) {
	return &api.JobPlanResponse{FailedTGAllocs: map[string]cluster.AllocMetric{
		"web": filteredBy(cluster.PlacementReason{Code: cluster.PlacementVolumeMissing, Volume: "media"})}}, nil
}

func TestPlanListsOptInsOfBuildsAndExternalVolumes(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", "services: {web: {build: {context: ., network: host}, volumes: ['media:/a']}}\nvolumes: {media: {external: true}}")
		for _, missing := range [][]string{{"host_namespaces", "other_projects"}, nil} {
			r := f.newRun()
			r.client = missingVolumeClient{r.connection}
			_, err := r.plan(project.Request{Unattended: true, MissingOptIns: missing})
			var optIns []string
			for _, p := range wantError[*project.InvalidError](t, err).Problems {
				optIns = append(optIns, strings.Fields(p.OptIn)...)
			}
			if !slices.Equal(optIns, missing) {
				t.Errorf("opt-ins = %q, want %q: %v", optIns, missing, err)
			}
		}
	})
}

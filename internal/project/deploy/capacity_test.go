package deploy

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// NamespaceUsage describes a namespace without a quota.
func (c *fakeClient) NamespaceUsage(ctx context.Context, _ string, _ api.Query) (*api.NamespaceUsage, api.Meta, error) {
	return &api.NamespaceUsage{Resources: []api.Share{{Name: "memory"}}}, api.Meta{}, c.reach(ctx)
}

// limitedClient adds limits on memory to the simulation.
type limitedClient struct {
	*fakeClient
	freeMB  int  // of all nodes
	quotaMB *int // that is left
}

func (c limitedClient) NamespaceUsage(context.Context, string, api.Query) (*api.NamespaceUsage, api.Meta, error) {
	return &api.NamespaceUsage{Resources: []api.Share{{Name: "memory", Left: c.quotaMB}}}, api.Meta{}, nil
}

func (c limitedClient) PlanJob(ctx context.Context, job *cluster.Job, diff bool) (*api.JobPlanResponse, error) {
	plan, err := c.fakeClient.PlanJob(ctx, job, diff)
	if err != nil {
		return nil, err
	}
	if err := job.Validate().Err(); err != nil {
		c.t.Errorf("planned an invalid job: %v", err)
	}
	if _, _, err := c.Job(ctx, job.ID, api.Query{}); err == nil {
		return plan, nil
	}
	for _, g := range job.TaskGroups {
		plan.Annotations.DesiredTGUpdates[g.Name] = cluster.DesiredUpdates{Place: uint64(g.Count)}
		if c.freeMB -= g.Count * g.Resources().MemoryMB; c.freeMB < 0 {
			plan.FailedTGAllocs[g.Name] = cluster.AllocMetric{DimensionExhausted: map[string]int{"memory": 1}}
		}
	}
	return plan, nil
}

func (f *fixture) newLimitedRun(freeMB int, quotaMB *int) *testRun {
	r := f.newRun()
	r.config.Client = limitedClient{r.connection, freeMB, quotaMB}
	r.client = r.config.Client
	return r
}

func (f *fixture) expectMemory(service, want string) {
	f.t.Helper()
	task := f.group(service).Tasks[0]
	if got := fmt.Sprint(task.Resources.MemoryMB, " of ", task.Config["memory_hard_limit"]); got != want {
		f.t.Errorf("%s reserves %s, want %s", service, got, want)
	}
}

func TestMemoryLimitIsReservedOnlyUnderQuotaOrIfDeployedSo(t *testing.T) {
	const old = "services:\n  old: {image: app, mem_limit: 600m}\n"
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", old)
		f.deployAsReleased()
		f.expectNoWrites(project.Request{})
		f.write("compose.yaml", old+"  new: {image: app, mem_limit: 600m}")
		f.must(f.newRun().up())
		f.expectMemory("old", "600 of <nil>")
		f.expectMemory("new", "64 of 600")
		f.expectNoWrites(project.Request{})
		f.must(f.newLimitedRun(1000, new(1000)).up())
		f.expectMemory("new", "600 of <nil>")
	})
}

func TestNothingStartsUnlessServicesFitTogether(t *testing.T) {
	services := func(a, b, c string) string {
		return fmt.Sprintf("services: {a: {image: app, %s}, b: {image: app, %s}, c: {image: app, %s}}", a, b, c)
	}
	const limit, small, large = "mem_limit: 400m", "mem_reservation: 100m", "mem_reservation: 400m"
	for name, c := range map[string]struct {
		before, after string
		freeMB        int
		quotaMB       *int
		want          string
		fatal         bool
	}{
		"limits":       {"", services(limit, limit, limit), 1000, nil, "", false},
		"reservations": {"", services(large, large, large), 1000, nil, "a, b, c do not fit on the nodes together, which leaves no memory for c", true},
		"one-shot":     {"", services(large, large, large+", deploy: {mode: replicated-job}"), 1000, nil, "", false},
		"quota":        {"", services(limit, limit, limit), 5000, new(1000), "another 1200 MB of memory, and the namespace's quota has 1000 left", true},
		"growth":       {services(small, small, large), services(large, large, large), 500, nil, "a, b do not fit", true},
		"growth fits":  {services(small, small, large), services(large, large, large), 600, nil, "", false},
		"release":      {services(small, small, large), services(large, large, small), 500, nil, "They can still fit", false},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				if c.before != "" {
					f.write("compose.yaml", c.before)
					f.must(f.newRun().up())
				}
				f.write("compose.yaml", c.after)
				plan, err := f.newLimitedRun(c.freeMB, c.quotaMB).plan(project.Request{})
				got := fmt.Sprint(err)
				if err == nil {
					got = strings.Trim(fmt.Sprint(plan.Warnings), "[]")
				}
				if (err != nil) != c.fatal || !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
					t.Errorf("got %q, want %q (fatal: %t)", got, c.want, c.fatal)
				}
			})
		})
	}
}

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func (c *fakeClient) JobFeatures(ctx context.Context, q api.Query) (api.JobFeatures, api.Meta, error) {
	return read(ctx, c, q, func() (api.JobFeatures, error) {
		if c.oldServers {
			return api.JobFeatures{}, errNotFound
		}
		return api.JobFeatures{Level: cmp.Or(c.nodeLevel, cluster.NewestFeatureLevel()), ServerLevel: cluster.NewestFeatureLevel()}, nil
	})
}

func (c *fakeClient) AnonymousVolumes(ctx context.Context, q api.Query) ([]api.AnonymousVolume, api.Meta, error) {
	return read(ctx, c, q, func() ([]api.AnonymousVolume, error) {
		if c.forbidden != nil && c.forbidden("list anonymous volumes") {
			return nil, cluster.Errorf(cluster.CodeForbidden, "permission denied")
		}
		return slices.Clone(c.anonymous), nil
	})
}

func (c *fakeClient) DeleteAnonymousVolume(ctx context.Context, _ string, id cluster.ID) error {
	return c.write(ctx, "delete anonymous volume", func() error {
		c.anonymous = slices.DeleteFunc(c.anonymous, func(v api.AnonymousVolume) bool { return v.ID == id })
		return nil
	})
}

func (f *fixture) keepsImageVolume() bool {
	return len(f.jobs["shop-db"].versions[0].TaskGroups[0].Tasks[0].AnonymousVolumes) > 0
}

// planWith returns the plan for a service db with these keys, and its warnings.
func (f *fixture) planWith(keys string) (*project.Plan, string) {
	f.write("compose.yaml", "services: {db: {image: app, "+keys+"}}")
	plan, err := f.newRun().plan(project.Request{})
	f.must(err)
	return plan, fmt.Sprint(plan.Warnings)
}

func TestRunningServiceIsNotReplacedToKeepItsImageVolume(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.imageVolumes, f.oldServers = []string{"/data"}, true
		if _, warnings := f.planWith(""); !strings.Contains(warnings, "upgrade all agents") {
			t.Errorf("with old servers, the warnings are %s", warnings)
		}
		f.must(f.newRun().up())

		f.oldServers = false
		if plan, warnings := f.planWith(""); plan.Writes() || f.keepsImageVolume() || !strings.Contains(warnings, "stores data in /data") {
			t.Errorf("after the upgrade, the plan is %s, want only a warning", toJSON(t, plan))
		}
		if _, warnings := f.planWith("command: new"); !strings.Contains(warnings, "loses what its old containers have stored in /data") {
			t.Errorf("for the first update, the warnings are %s", warnings)
		}
		f.must(f.newRun().up())
		if plan, _ := f.planWith("command: new"); plan.Writes() || !f.keepsImageVolume() || len(plan.Warnings) > 0 {
			t.Errorf("after an update, the job keeps its volume: %t, and the plan is %s", f.keepsImageVolume(), toJSON(t, plan))
		}
	})
}

func TestAnonymousDataIsDeletedOnlyWithTheVolumes(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.imageVolumes = []string{"/data"}
		f.planWith("")
		f.must(f.newRun().up())
		if plan, _ := f.planWith("command: new"); plan.Jobs[0].Groups[0].StopFirst {
			t.Error("without data, the plan has no rolling update")
		}
		for i, job := range []string{"shop-db", "blog-db"} {
			f.anonymous = append(f.anonymous, api.AnonymousVolume{InUse: true,
				AnonymousVolume: cluster.AnonymousVolume{ID: cluster.ID{byte(i)}, JobID: job, TaskGroup: "db", Task: "db", Path: "/data"}})
		}
		if plan, _ := f.planWith("command: new"); !plan.Jobs[0].Groups[0].StopFirst || len(plan.Warnings) > 0 {
			t.Errorf("with data, the plan is %s, want it to stop first", toJSON(t, plan))
		}
		if _, warnings := f.planWith("tmpfs: [/data]"); !strings.Contains(warnings, "no longer mounts its data in /data") {
			t.Errorf("with another mount, the warnings are %s", warnings)
		}

		f.must(f.newRun().down(DownRequest{}))
		r := f.newRun()
		removal, err := r.PlanDown(r.ctx, DownRequest{Volumes: true})
		if f.must(err); !strings.Contains(fmt.Sprint(removal.Confirmations), "shop-db-1:/data") {
			t.Errorf("the questions are %v, want one about the volume", removal.Confirmations)
		}
		r = f.newRun()
		r.connection.forbidden = func(request string) bool { return request == "list anonymous volumes" }
		if f.must(r.down(DownRequest{Volumes: true})); !strings.Contains(fmt.Sprint(r.events), "may not list anonymous volumes") {
			t.Errorf("with a token that cannot see the data, the events are %v, want a warning", r.events)
		}
		f.must(f.newRun().down(DownRequest{Volumes: true}))
		if len(f.anonymous) != 1 || f.anonymous[0].JobID != "blog-db" {
			t.Errorf("the volumes %+v remain, want that of the other project", f.anonymous)
		}
	})
}

func TestPreStartHooksRunBeforeNewContainersOnly(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const hooks = "pre_start: [{command: one}, {command: two}], "
		for _, c := range []struct {
			keys    string
			request project.Request
			runs    int
		}{
			{hooks, project.Request{Services: []string{"db"}, NoDependencies: true}, 1},
			{hooks, project.Request{}, 1},
			{hooks + "command: new", project.Request{}, 2},
		} {
			f.planWith(c.keys)
			r := f.newRun()
			f.must(r.upWith(c.request))
			if f.starts["shop-db-pre-start-1"] != c.runs || f.starts["shop-db-pre-start-2"] != c.runs {
				t.Fatalf("%s: the starts are %v, want %d of each hook", c.keys, f.starts, c.runs)
			}
			if got := r.statuses(); c.runs == 2 && !(strings.Index(got, "-1 completed") < strings.Index(got, "-2 completed") && strings.Index(got, "-2 completed") < strings.Index(got, "db healthy")) {
				t.Errorf("the order is %s", got)
			}
		}
		if f.must(f.newRun().down(DownRequest{Jobs: []string{"shop-db"}})); len(f.jobs) > 0 {
			t.Errorf("%d jobs remain after the service was removed", len(f.jobs))
		}
	})
}

func TestPlanRefusesSettingsThatOldServersLack(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.oldServers = true
		f.write("compose.yaml", "services: {db: {image: app, pre_stop: [{command: sync}]}}")
		_, err := f.newRun().plan(project.Request{})
		wantErrorText(t, err, "uses pre_stop, which a server of this cluster does not support")
	})
}

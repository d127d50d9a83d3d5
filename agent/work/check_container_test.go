package work

import (
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestConfiguredHealthCheckGatesServiceAndDeployment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.Drivers["docker"] = c.Drivers["fake"] })
		defer n.stop()
		var id cluster.ID
		for _, c := range []struct {
			status  string
			passing uint64
			health  cluster.HealthStatus
		}{
			{cluster.CheckPending, 0, cluster.HealthUnknown},
			{cluster.CheckSuccess, 1, cluster.HealthUnknown},
			{cluster.CheckFailure, 0, cluster.HealthUnhealthy},
			{cluster.CheckSuccess, 1, cluster.HealthUnhealthy},
		} {
			w.mu.Lock()
			w.driverHealth = func(string) (driver.Health, error) { return driver.Health{Status: c.status}, nil }
			w.mu.Unlock()
			if id.IsZero() {
				id = w.putAlloc(testAlloc('a', cluster.JobTypeService, func(j *cluster.Job) {
					g := &j.TaskGroups[0]
					g.Services, g.Update.MinHealthyTime = []cluster.Service{{Name: "db"}}, time.Minute
					g.Tasks[0].Driver, g.Tasks[0].Config = "docker", map[string]any{"healthchecks": map[string]any{"retries": 1}}
				}, "a"), func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{5} }).ID
			}
			sleep(10 * time.Second)
			if a := w.alloc(id); a.Passing != c.passing || a.Health != c.health {
				t.Errorf("%+v: passing %b, health %v; want %b, %v", c, a.Passing, a.Health, c.passing, c.health)
			}
			for _, s := range n.node.runner(id).checkStatuses() {
				if !s.IsContainerHealth() || s.Status != c.status {
					t.Errorf("%+v: reported as %+v, want container health %v", c, s, c.status)
				}
			}
		}
	})
}

// Callers take a running container without a status for one that has no health check.
func TestContainerIsStartingUntilItsHealthCheckIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		responded := make(chan struct{})
		w.driverHealth = func(string) (driver.Health, error) { <-responded; return driver.Health{}, nil }
		n := w.start(0, func(c *Config) { c.Drivers["docker"] = c.Drivers["fake"] })
		defer n.stop()
		id := w.putAlloc(testAlloc('a', cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Tasks[0].Driver = "docker" }, "a"), nil).ID
		sleep(2 * time.Second)
		before := slices.Collect(maps.Values(n.node.runner(id).checkStatuses()))
		if len(before) != 1 || !before[0].IsContainerHealth() || before[0].Task != "a" || before[0].Status != cluster.CheckPending {
			t.Errorf("the %v allocation has the checks %+v, want a pending container check", w.alloc(id).ClientStatus, before)
		}
		close(responded)
		synctest.Wait()
		if after := n.node.runner(id).checkStatuses(); len(after) != 0 {
			t.Errorf("a container without a health check has the checks %+v, want none", after)
		}
	})
}

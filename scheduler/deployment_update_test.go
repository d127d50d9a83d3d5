package scheduler

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// canaries returns a deployment of group a, with two canaries, and group b, with none. The
// allocations are the given number of healthy canaries, and one other.
func canaries(status string, healthy int) (*cluster.Deployment, []*cluster.Allocation) {
	d := &cluster.Deployment{ID: cluster.ID{0xd}, Status: status, StatusDescription: "why", TaskGroups: map[string]cluster.DeploymentGroup{
		"a": {DesiredCanaries: 2, DesiredTotal: 4, ProgressDeadline: time.Minute, RequireProgressBy: time.Unix(10, 0)}, "b": {DesiredTotal: 1}}}
	job := &cluster.Job{ID: "web", TaskGroups: []cluster.TaskGroup{{Name: "a"}, {Name: "b"}}}
	allocs := []*cluster.Allocation{{ID: cluster.ID{9}, Job: job, TaskGroup: "a", Health: cluster.HealthHealthy, ClientStatus: cluster.ClientRunning}}
	for i := range 2 {
		a := &cluster.Allocation{ID: cluster.ID{byte(i + 1)}, Job: job, TaskGroup: "a", DeploymentID: d.ID, Role: cluster.RoleCanary, ClientStatus: cluster.ClientRunning}
		if i < healthy {
			a.Health = cluster.HealthHealthy
		}
		allocs = append(allocs, a)
	}
	return d, allocs
}

func TestPromote(t *testing.T) {
	now := time.Unix(100, 0)
	for _, c := range []struct {
		name    string
		status  string
		healthy int
		groups  []string
		fault   string // "" for none
	}{
		{"all are healthy", cluster.DeploymentRunning, 2, nil, ""},
		{"the group by its name", cluster.DeploymentRunning, 2, []string{"a"}, ""},
		{"while it is paused", cluster.DeploymentPaused, 2, nil, ""},
		{"one is not healthy", cluster.DeploymentRunning, 1, nil, `promote deployment 0d000000: Task group "a" has 1/2 healthy allocations: wait until its canaries are healthy, or stop it with ` + "`cluster deployment fail 0d000000`"},
		{"a group without canaries", cluster.DeploymentRunning, 2, []string{"b"}, "promote deployment 0d000000: no canaries to promote: the deployment uses none"},
		{"no such group", cluster.DeploymentRunning, 2, []string{"c"}, `promote deployment 0d000000: group "c" not found; its groups are "a", "b"`},
		{"terminal deployment", cluster.DeploymentFailed, 2, nil, "can't promote terminal deployment: 0d000000 is failed (why)"},
	} {
		d, allocs := canaries(c.status, c.healthy)
		next, err := Promote(d, allocs, c.groups, now)
		if c.fault != "" {
			if err == nil || !strings.HasPrefix(err.Error(), c.fault) {
				t.Errorf("%s: %v, want %q", c.name, err, c.fault)
			}
			continue
		}
		if err != nil || !next.TaskGroups["a"].Promoted || next.TaskGroups["b"].Promoted || next.Status != c.status || d.TaskGroups["a"].Promoted {
			t.Errorf("%s: %+v, %v; want only group a promoted, in a copy", c.name, next, err)
			continue
		}
		if by := next.TaskGroups["a"].RequireProgressBy; !by.Equal(now.Add(time.Minute)) {
			t.Errorf("%s: progress deadline = %s, want %s", c.name, by, now.Add(time.Minute))
		}
		if _, err := Promote(next, allocs, nil, now); err == nil || !strings.HasSuffix(err.Error(), "no canaries to promote: they have already been promoted") {
			t.Errorf("%s, twice: %v; want \"already been promoted\"", c.name, err)
		}
	}
}

// Resuming after a long pause restores the full progress deadline.
func TestPauseAndResume(t *testing.T) {
	d, _ := canaries(cluster.DeploymentRunning, 0)
	paused, err := Pause(d)
	if err != nil || paused.Status != cluster.DeploymentPaused || !paused.Active() {
		t.Fatalf("paused: %+v, %v; want paused and active", paused, err)
	}
	if again, err := Pause(paused); err != nil || again.Status != cluster.DeploymentPaused {
		t.Errorf("paused twice: %+v, %v; want paused", again, err)
	}
	tomorrow := time.Unix(0, 0).Add(20 * time.Hour)
	next, err := Resume(paused, tomorrow)
	if err != nil || next.Status != cluster.DeploymentRunning || !next.TaskGroups["a"].RequireProgressBy.Equal(tomorrow.Add(time.Minute)) || !next.TaskGroups["b"].RequireProgressBy.IsZero() {
		t.Errorf("resumed: %+v, %v; want running, with a new deadline only for a", next, err)
	}
	if next, err := Resume(d, tomorrow); err != nil || !next.TaskGroups["a"].RequireProgressBy.Equal(time.Unix(10, 0)) {
		t.Errorf("resuming a running deployment: %+v, %v; want the deadline unchanged", next, err)
	}
	ended, _ := Fail(paused)
	for _, steer := range []func(*cluster.Deployment) (*cluster.Deployment, error){Pause, Fail, func(d *cluster.Deployment) (*cluster.Deployment, error) { return Resume(d, tomorrow) }} {
		if next, err := steer(ended); cluster.CodeOf(err) != cluster.CodeRejected {
			t.Errorf("terminal deployment: %+v, %v; want CodeRejected", next, err)
		}
	}
}

func TestManualHealthValidation(t *testing.T) {
	d, allocs := canaries(cluster.DeploymentRunning, 0)
	first, second, other := cluster.ID{1}, cluster.ID{2}, cluster.ID{9}
	if err := ValidateHealthUpdate(d, allocs, []cluster.ID{first}, []cluster.ID{second}); err != nil {
		t.Error(err)
	}
	for name, err := range map[string]error{
		"no allocations":             ValidateHealthUpdate(d, allocs, nil, nil),
		"of another deployment":      ValidateHealthUpdate(d, allocs, []cluster.ID{other}, nil),
		"both healthy and unhealthy": ValidateHealthUpdate(d, allocs, []cluster.ID{first}, []cluster.ID{first}),
		"terminal deployment":        ValidateHealthUpdate(&cluster.Deployment{Status: cluster.DeploymentFailed}, allocs, []cluster.ID{first}, nil),
	} {
		if err == nil {
			t.Errorf("%s: got no error", name)
		}
	}
	allocs[1].Health = cluster.HealthUnhealthy
	if err := ValidateHealthUpdate(d, allocs, []cluster.ID{first}, nil); err == nil || !strings.Contains(err.Error(), "cluster alloc stop 01000000") {
		t.Errorf("marking an unhealthy allocation healthy: %v, want a hint at alloc stop", err)
	}
}

// steer applies a user operation to the deployment, or returns the error.
func (c *clusterSim) steer(verb string, groups []string) string {
	d := c.deployment()
	next, err := map[string]func() (*cluster.Deployment, error){
		"promote": func() (*cluster.Deployment, error) { return Promote(d, c.allocs, groups, c.now) },
		"pause":   func() (*cluster.Deployment, error) { return Pause(d) },
		"resume":  func() (*cluster.Deployment, error) { return Resume(d, c.now) },
		"fail":    func() (*cluster.Deployment, error) { return Fail(d) },
	}[verb]()
	if err != nil {
		return "refused: " + strings.ReplaceAll(err.Error(), d.ID.Short(), "ID") + "\n"
	}
	c.storeDeployment(next)
	return ""
}

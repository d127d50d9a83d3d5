package scheduler

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestTaskIsPlacedOnlyWhereItsOptionsRun(t *testing.T) {
	w := newClusterSim()
	w.addNode(strings.Fields("n1 driver.exec.allow_caps=chown"))
	w.setJob("batch / web count=1")
	w.nodes[0].Drivers["exec"] = w.nodes[0].Drivers["raw_exec"]
	task := &w.job.TaskGroups[0].Tasks[0]
	task.Driver, task.Config = "exec", map[string]any{"cap_add": []any{"net_admin"}}
	plan := w.schedule()
	reasons := plan.Eval.FailedTGAllocs["web"].Reasons("default")
	if len(plan.Places) != 0 || !slices.Contains(reasons, `set allow_caps = ["chown", "net_admin"] in a node's plugin "exec" config`) || !strings.Contains(strings.Join(reasons, ""), "option cap_add of task") {
		t.Fatalf("placed %d allocations, with the reasons %q; want none because of cap_add", len(plan.Places), reasons)
	}
	w.nodes[0].Attributes["driver.exec.allow_caps"] = "chown,net_admin"
	if plan = w.schedule(); len(plan.Places) != 1 {
		t.Errorf("placed %d allocations after the node allowed the option, want 1", len(plan.Places))
	}
}

func TestRestrictedJobNeedsNodeThatAllowsOrChecksHostAccess(t *testing.T) {
	for _, c := range []struct {
		access          cluster.HostAccess
		mode, attribute string
		places          int
	}{
		{"", "host", "", 1},
		{cluster.HostAccessApproved, "host", "", 1},
		{cluster.HostAccessRestricted, "host", "cluster.host_access=1", 0},
		{cluster.HostAccessRestricted, "host", "driver.exec.privileged.enabled=true", 1},
		{cluster.HostAccessRestricted, "host", "driver.exec.default_pid_mode=host", 1},
		{cluster.HostAccessRestricted, "${MODE}", "", 0},
		{cluster.HostAccessRestricted, "${MODE}", "cluster.host_access=1", 1},
	} {
		w := newClusterSim()
		w.addNode(strings.Fields("n1 " + c.attribute))
		w.setJob("batch / web count=1")
		w.nodes[0].Drivers["exec"] = w.nodes[0].Drivers["raw_exec"]
		task := &w.job.TaskGroups[0].Tasks[0]
		w.job.HostAccess, task.Driver, task.Config = c.access, "exec", map[string]any{"pid_mode": c.mode}
		if got := len(w.schedule().Places); got != c.places {
			t.Errorf("%+v: placed %d allocations, want %d", c, got, c.places)
		}
	}
}

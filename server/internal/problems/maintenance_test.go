package problems

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

func (c *testCluster) setMaintenance(reboot *api.Reboot, nodes ...api.Maintenance) {
	swaps, _ := maintenance.Swap(c.Snapshot, &api.MaintenanceStatus{Nodes: nodes, Reboot: reboot})
	c.apply(&state.SwapMeta{Swaps: swaps})
}

func silenced(all []api.Problem) (objects []string) {
	for _, p := range all {
		if !p.SilencedUntil.IsZero() {
			objects = append(objects, p.Object)
		}
	}
	return objects
}

func TestMaintenanceSilencesOnlyWhatItExplains(t *testing.T) {
	c := newTestCluster(t)
	c.Peers = []api.RaftServer{{ID: nodeA, Voter: true, Leader: true}, {ID: nodeB, Voter: true}, {ID: nodeC, Voter: true}}
	c.run(newJob("db", cluster.JobTypeService, 1), nodeB)
	c.run(newJob("moved", cluster.JobTypeService, 1))
	c.run(newJob("other", cluster.JobTypeService, 1))
	m := api.Maintenance{NodeID: nodeB, Node: "b", Phase: api.MaintenanceReady, Until: c.Now.Add(time.Hour),
		Services: []api.MaintainedService{{ServiceDowntime: api.ServiceDowntime{Namespace: "default", JobID: "moved"}}}}
	c.setMaintenance(nil, m)
	c.setStatus(nodeB, cluster.NodeStatusDown)
	want := []string{"node-down critical: Node b is down for maintenance", "  quorum-at-risk", "  job-unhealthy", "job-blocked", "job-blocked"}
	if got := silenced(c.expect(want...)); !slices.Equal(got, []string{"b", "", "db", "moved"}) {
		t.Errorf("silenced %q, want all but the other job", got)
	}

	m.Expired, want[0] = true, "node-down critical"
	c.setMaintenance(nil, m)
	if got := silenced(c.expect(want...)); got != nil {
		t.Errorf("silenced %q after the timeout", got)
	}
}

func TestOverdueMaintenanceAndFailedReboot(t *testing.T) {
	c := newTestCluster(t)
	c.apply(&state.NodeEligibility{At: c.at(), ID: nodeB, Eligibility: cluster.NodeIneligible})
	m := api.Maintenance{NodeID: nodeB, Node: "b", Phase: api.MaintenanceRebooting, Until: c.Now.Add(time.Hour)}
	reboot := &api.Reboot{Status: api.RebootFailed, EndedAt: c.Now, Hosts: []api.RebootHost{{NodeID: nodeB, Node: "b", Status: api.RebootFailed}}}
	c.setMaintenance(reboot, m)
	if got := silenced(c.expect("reboot-failed warning")); got != nil {
		t.Error("the failed reboot is silenced")
	}
	m.Expired = true
	c.setMaintenance(reboot, m)
	c.expect("maintenance-overdue warning: Node b is still in maintenance", "reboot-failed")
	c.setStatus(nodeB, cluster.NodeStatusDown)
	c.expect("node-down critical", "  reboot-failed")
	c.Now = c.Now.Add(failedRebootNotice)
	c.expect("node-down critical")
}

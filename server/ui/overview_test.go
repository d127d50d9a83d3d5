package ui

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestOverviewWarnsOfHostProblems(t *testing.T) {
	var p overviewPage
	p.addNodes([]api.NodeListStub{
		{Name: "pi1", Status: cluster.NodeStatusReady, MissingCgroups: []string{"memory"}},
		{Name: "pi2", Status: cluster.NodeStatusReady, MissingCgroups: []string{"memory"}, FirewallWarning: "firewalld rejects traffic"},
	}, nil)
	if len(p.Issues) != 1 || p.Issues[0].Title != "Bridge networks are blocked on node pi2" {
		t.Errorf("issues: %+v", p.Issues)
	}
	if len(p.Notes) != 1 || !strings.HasPrefix(p.Notes[0].Text, "On 2 nodes, such as pi1, the memory cgroup") {
		t.Errorf("notes: %+v", p.Notes)
	}
}

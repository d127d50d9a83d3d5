package nodecmd

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

func respond(s *clitest.Session, route api.Route, response any) {
	s.Fake.Handlers[route] = func(string, url.Values, []byte) (any, error) { return response, nil }
}

// outage returns a prediction in which each of the node's services has a volume of its own.
func outage(node string, services int) api.NodeImpact {
	n := api.NodeImpact{Node: node, Outage: true}
	for i := range services {
		name := fmt.Sprintf("%s-app%d", node, i)
		n.Services = append(n.Services, api.ServiceImpact{Name: name, Outcome: api.OutcomeStaysDown, Reason: "its volume is on this node",
			Remedy: "Move it", Command: "cluster volume move " + name})
		n.Volumes = append(n.Volumes, api.VolumeImpact{Name: name})
	}
	return n
}

func TestImpactShortensOnlyLongLists(t *testing.T) {
	for _, c := range []struct {
		services int
		args     []string
		want     []string
		maxLines int
	}{
		{22, nil, []string{"a-app21 ", "b-app1 "}, 35},
		{22, []string{"n2"}, []string{"Stays Down (22)", "a-app21 ", "and 19 more like these"}, 60},
		{500, nil, []string{"a (500 services)", "and 489 more", "b-app1 "}, 35},
		{500, []string{"n2"}, []string{"Stays Down (500)", "and 475 more: add -verbose"}, 70},
		{500, []string{"-verbose"}, []string{"a-app499 "}, 520},
		{500, []string{"-verbose", "n2"}, []string{"cluster volume move a-app499\n"}, 1520},
	} {
		s := newSession(t)
		respond(s, api.NodesImpact, []api.NodeImpact{outage("a", c.services), outage("b", 2)})
		out, _ := s.Run(append([]string{"node", "impact"}, c.args...)...)
		if lines := strings.Count(out, "\n"); lines > c.maxLines {
			t.Errorf("%d services, %q: %d lines, want at most %d", c.services, c.args, lines, c.maxLines)
		}
		for _, want := range c.want {
			if !strings.Contains(out, want) {
				t.Errorf("%d services, %q: the output lacks %q:\n%s", c.services, c.args, want, out)
			}
		}
	}
}

func TestImpactFindsServerWithoutClient(t *testing.T) {
	s, witness := newSession(t), cluster.ID{9}
	respond(s, api.AgentCluster, api.ClusterView{Servers: []api.ServerView{{ID: witness, Name: "witness", Status: "alive"}}})
	s.Fake.Handlers[api.NodesImpact] = func(_ string, q url.Values, _ []byte) (any, error) {
		return []api.NodeImpact{{Node: q.Get("node")}}, nil
	}
	if out, status := s.Run("node", "impact", "witness"); status != exitcode.OK || !strings.Contains(out, witness.String()) {
		t.Errorf("status %d:\n%s\nwant the prediction for %s", status, out, witness)
	}
}

func TestImpactSaysWhyThereIsNoPrediction(t *testing.T) {
	s := newSession(t)
	respond(s, api.NodesImpact, []api.NodeImpact{})
	if out, status := s.Run("node", "impact", "n2"); status != exitcode.Error || !strings.Contains(out, "the node is not up") {
		t.Errorf("node is down: status %d:\n%s", status, out)
	}
	delete(s.Fake.Handlers, api.NodesImpact)
	if out, status := s.Run("node", "impact", "n2"); status != exitcode.Error || !strings.Contains(out, "`cluster upgrade`") {
		t.Errorf("old servers: status %d:\n%s", status, out)
	}
}

package cmd

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

func TestStatusMentionsDrain(t *testing.T) {
	s := newSession(t)
	draining := s.Fake.Nodes[0]
	draining.DrainStrategy = &cluster.DrainStrategy{DrainSpec: cluster.DrainSpec{Deadline: time.Hour}, ForceDeadline: time.Date(2026, 3, 1, 13, 0, 0, 0, time.UTC)}
	s.Fake.Handlers[api.NodeRead] = func(string, url.Values, []byte) (any, error) { return draining, nil }
	s.Fake.Handlers[api.NodesList] = func(string, url.Values, []byte) (any, error) {
		return []api.NodeListStub{
			{ID: draining.ID, Name: "n1", Status: cluster.NodeStatusReady, Drain: true, SchedulingEligibility: cluster.NodeIneligible},
			{Name: "n2", Status: cluster.NodeStatusReady, SchedulingEligibility: cluster.NodeIneligible},
			{Name: "n3", Status: cluster.NodeStatusDown, Drain: true},
		}, nil
	}
	want := "Nodes\n2 of 3 ready, 1 of them draining, 1 of them ineligible\n" +
		"No service would stay down if one node failed: see `cluster node impact`\n" +
		"Node n1 is draining until 2026-03-01 13:00:00: follow it with `cluster node drain -monitor " + draining.ID.Short() + "`\n\n"
	if out, status := s.Run("status"); status != exitcode.OK || !strings.Contains(out, want) {
		t.Errorf("status %d:\n%s\nwant status 0 and %q", status, out, want)
	}
}

// TestStatusOmitsForbiddenSections uses the permission "read metrics".
func TestStatusOmitsForbiddenSections(t *testing.T) {
	s := newSession(t)
	s.Fake.Handlers[api.NodesList], s.Fake.Handlers[api.JobsList] = clitest.Forbidden, clitest.Forbidden
	if out, status := s.Run("status"); status != exitcode.OK || !strings.Contains(out, "Servers") || strings.Contains(out, "Nodes") || strings.Contains(out, "Jobs") {
		t.Errorf("status %d:\n%s\nwant status 0 and only the Servers section", status, out)
	}
}

func TestStatusDoesNotClaimSafetyWithoutPrediction(t *testing.T) {
	for want, err := range map[string]error{
		"`cluster upgrade`": cluster.Errorf(cluster.CodeNotFound, "no route"),
		"Permission denied": cluster.Errorf(cluster.CodeForbidden, "Permission denied"),
		"too large":         cluster.Errorf(cluster.CodeRejected, "too large"),
	} {
		s := newSession(t)
		s.Fake.Handlers[api.NodesImpact] = func(string, url.Values, []byte) (any, error) { return nil, err }
		out, status := s.Run("status")
		if _, rest, _ := strings.Cut(out, "would stop is unknown: "); status != exitcode.OK || !strings.Contains(rest, want+"\n\nJobs") {
			t.Errorf("status %d:\n%s\nwant status 0, the reason %q, and the jobs", status, out, want)
		}
	}
}

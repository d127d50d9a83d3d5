package nodecmd

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

func expectRun(t *testing.T, s *clitest.Session, command string, status int, want ...string) {
	t.Helper()
	out, got := s.Run(strings.Fields(command)...)
	for _, text := range want {
		if got != status || !strings.Contains(out, text) {
			t.Errorf("%s exited with %d, want %d and %q:\n%s", command, got, status, text, out)
		}
	}
}

func TestRebootIsForcedOnlyAfterAConfirmation(t *testing.T) {
	s, forced := newSession(t), 0
	done := &api.Reboot{ID: cluster.ID{1}, Status: api.RebootComplete, StartedAt: clitest.Now, EndedAt: clitest.Now.Add(time.Minute),
		Hosts:    []api.RebootHost{{Node: "n1", Status: api.RebootComplete}},
		Services: []api.ServiceDowntime{{Namespace: "default", Name: "shop/db", Downtime: 1200 * time.Millisecond}, {Namespace: "default", Name: "shop/web"}}}
	respond(s, api.MaintenanceRead, api.MaintenanceStatus{Reboot: done})
	s.Fake.Handlers[api.RebootStart] = func(_ string, _ url.Values, body []byte) (any, error) {
		var req api.RebootRequest
		if err := json.Unmarshal(body, &req); err != nil || !req.Force {
			return nil, cluster.ErrorConfirmationRequired.Errorf(cluster.CodeRejected, "node n1 is the only server")
		}
		forced++
		return done, nil
	}
	if expectRun(t, s, "node reboot -all", exitcode.Error, "the only server\nAdd -yes"); forced != 0 {
		t.Fatal("the request was forced without -yes")
	}
	expectRun(t, s, "node reboot -all -yes", exitcode.OK, "the only server", "shop/db   2s\nshop/web  none\n", "Rebooted 1 host in 1m0s")
}

func TestFailedRebootNamesWhatIsLeft(t *testing.T) {
	s := newSession(t)
	respond(s, api.MaintenanceRead, api.MaintenanceStatus{Reboot: &api.Reboot{ID: cluster.ID{1}, Status: api.RebootFailed, EndedAt: clitest.Now,
		Error: "node n1 did not return in time", Waiting: api.Obstacle{Text: "the host to return"},
		Hosts:    []api.RebootHost{{Node: "n1", Status: api.RebootFailed}, {Node: "n2", Status: api.RebootPending}},
		Services: []api.ServiceDowntime{{Namespace: "default", Name: "db", DownSince: clitest.Now.Add(-time.Minute)}}}})
	expectRun(t, s, "node reboot -monitor", exitcode.Failed, "1m0s, and down at the end", "did not return in time", "Not touched: n2")
	expectRun(t, s, "node reboot -monitor -json", exitcode.Failed, `"Status": "failed"`)
	expectRun(t, s, "node reboot", exitcode.Error, "specify either")
	expectRun(t, s, "node reboot -all n1", exitcode.Error, "specify either")
	expectRun(t, s, "node reboot -cancel -yes", exitcode.Error, "need nodes or -all")
	expectRun(t, s, "node reboot -all -timeout 0", exitcode.Error, "positive duration")
}

func TestNodeStatusShowsRequiredReboots(t *testing.T) {
	s := newSession(t)
	respond(s, api.NodesList, []api.NodeListStub{{Name: "n1", Status: cluster.NodeStatusReady, RebootRequired: true}, {Name: "n2", Status: cluster.NodeStatusReady}})
	expectRun(t, s, "node status", exitcode.OK, "A reboot is required on n1: run")
}

package nodecmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

func TestUsableDriversIncludeHealthDescription(t *testing.T) {
	node := &cluster.Node{Drivers: map[string]cluster.DriverState{
		"docker":   {Detected: true, Healthy: true, HealthDescription: "Healthy, but no names"},
		"raw_exec": {Detected: true, Healthy: true, HealthDescription: "Healthy"},
		"exec":     {Detected: true, HealthDescription: "broken"},
		"java":     {HealthDescription: "not here"},
	}}
	want := []string{"docker (Healthy, but no names)", "exec (unhealthy: broken)", "raw_exec"}
	if got := usableDrivers(node); !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestNodeStatusReportsDuplicateNames(t *testing.T) {
	s := newSession(t)
	s.Fake.Nodes = append(s.Fake.Nodes, s.Fake.NewNode("n1", ""))
	const want = "2 nodes have the same name n1: 400001cd (192.0.2.7), 400003cd (192.0.2.7)."
	for _, args := range [][]string{{"node", "status"}, {"node", "status", "400003"}} {
		if out, status := s.Run(args...); status != exitcode.OK || !strings.Contains(out, "\n\n"+want) {
			t.Errorf("%q: status %d:\n%s\nwant status 0 and %q", args, status, out, want)
		}
	}
	if out, status := s.Run("node", "status", "400002"); status != exitcode.OK || strings.Contains(out, "same name") {
		t.Errorf("node with a unique name:\n%s\nwant no duplicate name warning", out)
	}
	if out, status := s.Run("node", "drain", "-enable", "-yes", "n1"); status != exitcode.Error || !strings.Contains(out, `find node "n1": the name has 2 matches; use an ID instead`) {
		t.Errorf("ambiguous name: status %d, want an error about 2 matches:\n%s", status, out)
	}
}

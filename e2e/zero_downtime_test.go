package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/e2e/load"
)

// TestRequestsSurviveClusterOperations sends requests to a service while a node is drained, the
// service is updated, and a host is lost. `make bench-failover` does the same for longer, with more
// requests.
//
// It does not run in parallel with other tests. Agents that get no CPU miss gossip probes, are
// declared dead and lose their connections, which is correct but is not one of the trial's events.
func TestRequestsSurviveClusterOperations(t *testing.T) {
	skipIfShort(t)
	if err := lan.Missing(); err != nil && os.Getenv("CLUSTER_FORBID_SKIP") == "" {
		t.Skipf("machines cannot be made: %v", err)
	}
	f := fleet.New(t, fleet.Config{Program: binaries.cluster})
	roles := map[string]fleet.Role{"a": fleet.Both, "b": fleet.Both, "c": fleet.Both}
	for name := range roles {
		if _, err := f.Node(name); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Bootstrap(t.Context(), roles, "a"); err != nil {
		t.Fatal(err)
	}
	for _, n := range f.Nodes() {
		if err := n.Ready(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	trial := load.Trial{Self: []string{self, "load"}, Rate: 100, Updates: 1, Timeout: 8 * time.Second, Say: t.Logf}
	result, err := trial.Run(t.Context(), f, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Log(result)
	allowed := 0
	if result.Late > time.Second/4 { // the host was too busy to send requests on time, so tasks can stop before they respond
		allowed = result.Sent / 100
	}
	if result.Failed() > allowed || result.Download.Failed != "" {
		t.Errorf("users noticed: %d requests failed, %d may on this machine", result.Failed(), allowed)
	}
}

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
// No request may fail, except on a connection to the lost host. The timeout is long, because a busy
// host delays responses.
func TestRequestsSurviveClusterOperations(t *testing.T) {
	endToEnd(t)
	if err := lan.Missing(); err != nil {
		t.Skipf("cannot create test hosts: %v", err)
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
	trial := load.Trial{Self: []string{self, "load"}, Rate: 40, Updates: 1, Timeout: 20 * time.Second, Say: t.Logf}
	result, err := trial.Run(t.Context(), f, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Log(result)
	if n := result.Failed(); n > 0 {
		t.Errorf("got %d requests failed, want none", n)
	}
	if result.Download.Failed != "" {
		t.Errorf("the download failed at %s", result.Download.Failed)
	}
}

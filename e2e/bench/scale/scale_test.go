package main

import (
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

func TestMain(m *testing.M) {
	if config := os.Getenv(nodeProcessVariable); config != "" {
		os.Exit(runNodeProcess(config))
	}
	os.Exit(m.Run())
}

func TestSmallClusterPassesItsChecks(t *testing.T) { checkRows(t, "full,leader") }

// TestSmallClusterReplacesLostNodes is slow, because the leader waits 30 seconds for a node that
// gossip has never seen.
func TestSmallClusterReplacesLostNodes(t *testing.T) {
	testhost.Slow(t)
	checkRows(t, "spread,full,loss,leader")
}

func checkRows(t *testing.T, rows string) {
	if testing.Short() || os.Getenv("CLUSTER_BIN") == "" {
		t.Skip("end-to-end test: `make e2e` runs it")
	}
	var out strings.Builder
	o, err := parseFlags([]string{"-bin", os.Getenv("CLUSTER_BIN"), "-rows", rows, "-nodes", "20", "-jobs", "5", "-count", "30", "-timeout", "4m"}, &out)
	if err == nil {
		err = run(t.Context(), o)
	}
	if err != nil || strings.Count(out.String(), "checked: ") != len(o.rows) {
		t.Fatalf("error %v after this output:\n%s", err, &out)
	}
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{"-rows huge", "-nodes 1", "-nodes 100000", "-jobs -1", "-count -1", "full"} {
		if _, err := parseFlags(strings.Fields(args), nil); err == nil {
			t.Errorf("%s: no error", args)
		}
	}
}

func TestAllJobsFitAfterTheLossOfNodes(t *testing.T) {
	rows, err := selectRows([]string{"large", "full", "loss", "leader"}, row{})
	if err != nil {
		t.Fatal(err)
	}
	if got := nodeCapacity(rows); got*4900 <= 1_010_000 || got > 220 {
		t.Errorf("each node has capacity for %d allocations", got)
	}
}

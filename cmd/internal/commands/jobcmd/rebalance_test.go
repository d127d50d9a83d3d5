package jobcmd

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func TestRebalanceCountsUnmovedGroups(t *testing.T) {
	for n, want := range map[int]string{1: "\n1 group is not moved: ", 2: "\n2 groups are not moved: "} {
		var out strings.Builder
		printMoves((&cli.Output{Printer: termfmt.Printer{Out: &out}}), &api.Rebalancing{Stays: make([]cluster.RebalanceSkip, n)}, false)
		if !strings.Contains(out.String(), want) {
			t.Errorf("%d groups: got\n%s\nwant %q", n, &out, want)
		}
	}
}

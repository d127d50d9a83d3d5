// This file shows a volume's test restores in its status.

package volumecmd

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/storage/testrestore"
)

func testRestorePairs(c *cli.Context, v *cluster.Volume) (list []cli.Pair) {
	h := v.History()
	if v.IsBackupTest() {
		return []cli.Pair{{Key: "Restore Test", Value: "a scratch copy of volume " + h.TestOf.Short() + ", deleted when the test ends"}}
	}
	if r := h.Tests.Passed; r != nil {
		text := "passed " + c.Out.Timestamp(r.At) + " in " + testrestore.Round(r.Duration).String() + ": " + testrestore.Describe(r)
		list = append(list, cli.Pair{Key: "Restore Test", Value: strings.Join(append([]string{text}, r.Notes...), "; ")})
	} else if h.Newest != nil {
		list = append(list, cli.Pair{Key: "Restore Test", Value: "none has passed: run `cluster backup test`"})
	}
	if r := h.Tests.Failed; r != nil {
		list = append(list, cli.Pair{Key: "Restore Test Failed", Value: c.Out.Timestamp(r.At) + ": " + r.Error})
	}
	return list
}

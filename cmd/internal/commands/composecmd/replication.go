// This file describes the replication of volumes in plans and converted projects.

package composecmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/project"
)

// describeReplication returns the plan's line for a step that has a replication change.
func describeReplication(v project.VolumeStep) string {
	const downtime = "its services stop while the data is copied and verified"
	switch change, size := v.Replication, termfmt.Bytes(v.Replication.To.Size); {
	case !change.To.Replicated():
		return fmt.Sprintf("Convert volume %s to a local one, which cannot fail over: %s", v.Name, downtime)
	case !v.CreateOn.IsZero():
		return fmt.Sprintf("New volume %s of %s, replicated on %s and %s", v.Name, size, v.NodeName, cmp.Or(change.SecondaryName, "another node"))
	case change.Converts():
		return fmt.Sprintf("Convert volume %s to a replicated one of %s: %s", v.Name, size, downtime)
	case change.To.Size > change.From.Size:
		return fmt.Sprintf("Grow volume %s from %s to %s", v.Name, termfmt.Bytes(change.From.Size), size)
	case change.To.Size < change.From.Size:
		return fmt.Sprintf("Cancel the growth of volume %s to %s, and keep it at %s", v.Name, termfmt.Bytes(change.From.Size), size)
	}
	return fmt.Sprintf("Update the replication settings of volume %s", v.Name)
}

// replicationArgs returns the flags of `cluster volume create` for the settings, which can be nil.
func replicationArgs(r *project.Replication) []string {
	if !r.Replicated() {
		return nil
	}
	args := []string{"-replicas", "2", "-capacity", strconv.FormatInt(r.Size, 10)}
	if r.SpansDatacenters() {
		args = append(args, "-cross-datacenter")
	}
	if r.RebuildAfter > 0 {
		args = append(args, "-rebuild-after", r.RebuildAfter.String())
	}
	for _, node := range slices.Sorted(maps.Keys(r.Devices)) {
		args = append(args, "-device", node+"="+r.Devices[node])
	}
	return args
}

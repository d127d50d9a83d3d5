// This file describes the replicas on the volume page.

package ui

import (
	"cmp"
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

type replicaSection struct {
	Size, Usage string
	ComparedAt  int64  // 0 if never
	Mismatch    string // the size that differed, or ""
	Rows        []replicaRow
}

type replicaRow struct {
	volumestatus.Row
	Node string
}

func (pr *pageRequest) describeReplicas(ctx context.Context, v *cluster.Volume) *replicaSection {
	nodes, _, err := pr.Nodes(ctx, api.Query{Stale: true}) // fails if the user may not read nodes
	names, alive := map[cluster.ID]string{}, map[cluster.ID]bool{}
	for _, n := range nodes {
		names[n.ID], alive[n.ID] = n.Name, n.Status == cluster.NodeStatusReady
	}
	last := volumestatus.LastComparison(v.Replication)
	s := &replicaSection{Size: volumestatus.Capacity(v), Usage: volumestatus.Usage(v.Replication), ComparedAt: last.VerifiedAt}
	if last.MismatchBytes > 0 {
		s.Mismatch = formatSize(last.MismatchBytes)
	}
	for _, row := range volumestatus.Rows(v.Replication, func(node cluster.ID) bool { return err == nil && !alive[node] }) {
		s.Rows = append(s.Rows, replicaRow{row, cmp.Or(names[row.NodeID], row.NodeID.Short())})
	}
	return s
}

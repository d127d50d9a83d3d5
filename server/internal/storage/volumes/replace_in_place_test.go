package volumes

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestNodeOfTheReplacementOfAFailedVolume(t *testing.T) {
	for name, test := range map[string]struct {
		kind         cluster.DiskFailureKind
		alone        bool
		chosen, want cluster.ID // want is zero for a refusal
	}{
		"another node is preferred": {kind: cluster.DiskIOError, want: nodeB},
		"own node is chosen":        {kind: cluster.DiskIOError, chosen: nodeA, want: nodeA},
		"no other node":             {kind: cluster.DiskPathMissing, alone: true, want: nodeA},
		"hung, and no other node":   {kind: cluster.DiskHung, alone: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := newTestCluster(t)
			lost, holder := c.addData(), *c.Snapshot().Node(nodeA)
			holder.VolumeFailures = []cluster.VolumeFailure{{ID: lost.ID, DiskFailure: cluster.DiskFailure{Kind: test.kind}}}
			c.mustApply(&state.RegisterNode{Node: &holder})
			if test.alone {
				c.markDown(nodeB)
				c.markDown(nodeC)
			}
			advice := AdviseRestore(c.Snapshot(), lost, time.Now()).Text
			if test.want == nodeA && strings.Contains(advice, "on another node") {
				t.Errorf("advice = %q, want no promise of another node", advice)
			}
			var got cluster.ID
			result, err := c.manager.Replace(t.Context(), lost, test.chosen)
			if err == nil {
				got = result.Volume.NodeID
			}
			if got != test.want {
				t.Errorf("node = %s (error: %v), want %s", got, err, test.want)
			}
			if kept := c.Snapshot().Volume(lost.ID) != nil; kept != test.want.IsZero() {
				t.Errorf("lost volume is kept = %t, want %t", kept, !kept)
			}
		})
	}
}

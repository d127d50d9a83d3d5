package volumestatus

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestOperationCoversAllKindsOfVolumes(t *testing.T) {
	const pending = cluster.VolumePending
	for name, test := range map[string]struct {
		volume cluster.Volume
		want   Activity
	}{
		"ready":           {cluster.Volume{State: cluster.VolumeReady}, Idle},
		"pending":         {cluster.Volume{State: pending}, Creating},
		"unavailable":     {cluster.Volume{State: cluster.VolumeUnavailable}, Deleting},
		"local move":      {cluster.Volume{Move: new(cluster.VolumeMove)}, MovingToNode},
		"replicated move": {cluster.Volume{Replication: &cluster.Replication{MoveTo: cluster.ID{1}}}, MovingToNode},
		"rebuild":         {cluster.Volume{Replication: &cluster.Replication{Replacement: new(cluster.Replica)}}, Idle},
		"class move":      {cluster.Volume{ClassMove: &cluster.ClassMove{Phase: cluster.MoveFinal}}, MovingToClass},
		"cleanup":         {cluster.Volume{ClassMove: &cluster.ClassMove{Phase: cluster.MoveCleanup}}, Idle},
		"conversion": {
			cluster.Volume{State: pending, Replication: &cluster.Replication{Conversion: cluster.ConvertToLocal}}, Converting},
	} {
		if got := Operation(&test.volume); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

package replica

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestRebuildInPlaceWaitsForTheOldStorage(t *testing.T) {
	for name, test := range map[string]struct {
		retired cluster.Replica
		device  string
		want    bool
	}{
		"file":         {cluster.Replica{NodeID: other}, "", true},
		"same device":  {cluster.Replica{NodeID: other, Device: "/dev/sdb"}, "/dev/sdb", true},
		"other device": {cluster.Replica{NodeID: other, Device: "/dev/sdb"}, "/dev/sdc", false},
		"other node":   {cluster.Replica{NodeID: cluster.ID{3}}, "", false},
		"deleted":      {cluster.Replica{NodeID: other, Status: cluster.ReplicaStatus{Deleted: true}}, "", false},
	} {
		r := healthyVolume().Replication
		r.Secondary().Device, r.Retired = test.device, []cluster.Replica{test.retired}
		if got := awaitsPredecessor(r, other); got != test.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

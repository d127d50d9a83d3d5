package shares

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func TestOverlappingVolumesCannotRemoveEachOthersFiles(t *testing.T) {
	for path, want := range map[string]struct{ warns, restores, deletesData bool }{
		"/export":               {true, false, true},
		"/":                     {true, false, true},
		"/export/data/data/sub": {true, true, false},
		"/export/database":      {false, true, true},
	} {
		w := newWorld(t)
		w.Commit(&state.SwapVolumes{Volumes: []*cluster.Volume{{ID: w.NewID(), Namespace: "default", Name: "other", NodeID: nodeA, State: cluster.VolumeReady,
			Share: &cluster.Share{Type: cluster.ShareNFS, Server: "nas", Path: path}, Sharing: &cluster.Sharing{}}}})
		sn, other := w.Snapshot(), w.Volume("other")
		warns := strings.Contains(strings.Join(Warnings(sn, other), ""), "its files")
		restores := Edit(sn, other).Grant(nodeA, api.ClaimGrant{Mode: cluster.ClaimMaintenance}, w.Now).Reason == ""
		deletesData := CheckDelete(sn, w.data()) == nil
		moves := Edit(sn, w.data()).BeginMove(cluster.ClassLocal, cluster.ID{}, w.NewID(), w.Now) == nil
		if warns != want.warns || restores != want.restores || deletesData != want.deletesData || moves != deletesData {
			t.Errorf("%s: warns %v, restores %v, deletes data %v, moves data %v; want %+v", path, warns, restores, deletesData, moves, want)
		}
	}
}

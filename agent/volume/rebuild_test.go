package volume

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestRebuiltVolumeIsUsableOnlyIfComplete(t *testing.T) {
	self, other := cluster.ID{1}, cluster.ID{2}
	for name, c := range map[string]struct {
		change        func(*cluster.Volume)
		found, usable bool
	}{
		"intact":          {func(*cluster.Volume) {}, true, true},
		"on another node": {func(v *cluster.Volume) { v.NodeID = other }, false, false},
		"moving here":     {func(v *cluster.Volume) { v.Move = &cluster.VolumeMove{From: other, To: self} }, true, false},
		"handed over":     {func(v *cluster.Volume) { v.NodeID, v.Move = other, &cluster.VolumeMove{From: self, To: other} }, true, false},
		"never restored":  {(*cluster.Volume).MarkRestoreTarget, true, false},
		"half restored":   {func(v *cluster.Volume) { os.Mkdir(filepath.Join(v.HostPath, "..", stagingDirName), 0o700) }, true, false},
		"unmounted disk":  {func(v *cluster.Volume) { os.Remove(v.HostPath); v.HostPath = t.TempDir() }, false, false},
	} {
		dir := t.TempDir()
		v, err := openManager(t, dir).Create(volumeRequest(1, "db"))
		if err == nil {
			err = os.Truncate(filepath.Join(dir, v.ID.String(), metadataFile), 0)
		}
		if err != nil {
			t.Fatal(err)
		}
		m, _, err := Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		wantError(t, m.CheckRebuilt(), cluster.CodeUnavailable, metadataFile)
		v.NodeID = self
		c.change(&v)
		if err := m.Rebuild(v.ID, &v, self); (err == nil) != c.found {
			t.Errorf("%s: Rebuild = %v, want success: %v", name, err, c.found)
		}
		if _, found, err := m.Find(v.Namespace, v.Name); (found && err == nil) != c.usable {
			t.Errorf("%s: Find = %v, %v; want usable: %v", name, found, err, c.usable)
		}
	}
}

package allocfs

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

func TestScratchVolumesAreCreatedOnceAndRemoved(t *testing.T) {
	testhost.NeedsRoot(t)
	d := Dir(t.TempDir())
	all := []cluster.ScratchVolume{{Name: "disk", FSGroup: new(7)}, {Name: "memory", Memory: true, SizeMB: 1, FSGroup: new(7)}}
	defer d.UnmountScratch(all)
	var tasks sync.WaitGroup
	for range 8 {
		tasks.Go(func() {
			for _, v := range all {
				if err := d.CreateScratch(v, false); err != nil {
					t.Error(err)
				}
			}
		})
	}
	tasks.Wait()
	for _, v := range all {
		if info, err := os.Stat(d.Scratch(v.Name)); err != nil || info.Mode() != os.ModeDir|os.ModeSetgid|0o777 {
			t.Errorf("%s: %v, %v", v.Name, info, err)
		}
		if err := os.WriteFile(filepath.Join(d.Scratch(v.Name), "file"), make([]byte, 2<<20), 0o644); (err != nil) != v.Memory {
			t.Errorf("%s: writing 2 MB returned %v", v.Name, err)
		}
	}
	if used := BytesUsedOn(t.Context(), string(d), []string{string(d)}); used>>20 != 2 {
		t.Errorf("%d bytes count as disk usage, want 2 MB", used)
	}
	if _, err := Tree(d).resolve(cluster.ScratchDirName + "/disk/file"); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("the file API returned %v", err)
	}
	if err := d.RemoveScratch(all); err != nil { // fails if the tmpfs was mounted twice
		t.Error(err)
	}
	if left, _ := os.ReadDir(d.ScratchRoot()); len(left) > 0 {
		t.Errorf("%v are left", left)
	}
}

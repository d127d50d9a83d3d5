package diskhealth

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// The configuration does not name a host volume's mount point. A link to /proc stands for its disk.
func TestUnmountedHostVolume(t *testing.T) {
	host, volume := New().disks, Target{Path: filepath.Join(t.TempDir(), "volume"), Access: ReadOnly}
	plain := t.TempDir()
	for i, step := range []struct {
		dir  string
		want error
	}{{plain, nil}, {"/proc", nil}, {plain, errUnmounted}, {"/proc", nil}} {
		if err := errors.Join(os.RemoveAll(volume.Path), os.Symlink(step.dir, volume.Path)); err != nil {
			t.Fatal(err)
		}
		if _, err := host.inspect(volume); !errors.Is(err, step.want) {
			t.Errorf("step %d: error = %v, want %v", i, err, step.want)
		}
	}
}

package work

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

func TestOnlyABusyNodeProbesItsDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTmpfsTestEnv(t)
		n := w.start(0, func(c *Config) { c.DataDirs = []string{w.dir} })
		defer n.stop()
		events, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
		if err != nil {
			t.Fatal(err)
		}
		defer unix.Close(events)
		if _, err := unix.InotifyAddWatch(events, w.dir, unix.IN_MODIFY|unix.IN_CREATE); err != nil {
			t.Fatal(err)
		}
		wrote := func() bool { n, _ := unix.Read(events, make([]byte, 4096)); return n > 0 }
		if sleep(3 * activeProbeInterval); wrote() {
			t.Error("the idle node wrote to its data directory, want no write")
		}
		w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		if sleep(2 * activeProbeInterval); !wrote() {
			t.Error("the node with an allocation wrote nothing, want a probe")
		}
	})
}

func TestVanishedHostVolumeDoesNotAffectTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, path := newTestEnv(t), t.TempDir()
		n := w.start(0, func(c *Config) {
			c.DataDirs, c.Volumes = []string{w.dir}, []cluster.HostVolume{{Name: "data", Path: path}}
		})
		defer n.stop()
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		sleep(20 * time.Second)
		if f := n.node.Self().FailedVolume("default", "data"); f == nil || f.Kind != cluster.DiskPathMissing {
			t.Errorf("volume failure = %v, want a missing directory", f)
		}
		if got := n.node.Self().Impediment; got != "" {
			t.Errorf("impediment = %q, want none", got)
		}
	})
}

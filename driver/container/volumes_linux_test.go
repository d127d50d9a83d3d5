package container

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMountsBelowProcAreVisibleOrRefused(t *testing.T) {
	v, dir := newContainer(t, map[string]string{"link": "->/proc/sys"}), t.TempDir()
	writeFiles(t, dir, "own")
	file := filepath.Join(dir, "own")
	v.Mounts = []Mount{{Source: file, Target: "/proc/meminfo", ReadOnly: true}}
	if got := runProbe(t, "", v, "read /proc/meminfo , see"); got["read /proc/meminfo"] != "own" || got["see"] != "1" {
		t.Errorf("got %q, want the mounted /proc/meminfo", got)
	}
	for _, m := range []Mount{{Source: dir, Target: "/proc"}, {Source: file, Target: "/proc/sys/kernel/hostname"}, {Source: dir, Target: "/link"}, {Target: "/proc/x", Tmpfs: &Tmpfs{}}} {
		v.Mounts = []Mount{m}
		if _, _, err := runContainer(t, "", v, Program{Command: "testprobe"}); !errors.Is(err, ErrUnrunnable) || !strings.Contains(err.Error(), "procfs cannot be replaced") {
			t.Errorf("%+v: %v, want ErrUnrunnable", m, err)
		}
	}
}

func TestAnonymousVolumesAreOutsideOverlay(t *testing.T) {
	v, own := newContainer(t, map[string]string{"data/old": "image", "app/cache/old": "image", "file": "x", "etc/mtab": "stale"}), t.TempDir()
	writeFiles(t, own, "cache/mine")
	v.Box.Volumes, v.Box.Links = []string{"/app/cache", "/data", "/file"}, map[string]string{"/etc/mtab": "/proc/mounts"}
	v.Mounts = []Mount{{Source: own, Target: "/app"}}
	got := runProbe(t, "", v, "read /data/old , write /data/new x , list /app/cache , link /etc/mtab")
	if got["read /data/old"] != "image" || got["list /app/cache"] != "mine" || got["link /etc/mtab"] != "/proc/mounts" {
		t.Errorf("got %q, want the content of the image and of the mount", got)
	}
	if _, err := os.Stat(filepath.Join(v.Box.Scratch, scratchVolumes, "1/new")); err != nil {
		t.Error(err)
	}
	if err := v.Box.Clear(); err != nil {
		t.Error(err)
	}
}

// With a device filter the root is not nodev, and the filter does not apply to the starting process.
func TestStartOpensNoDeviceOfImage(t *testing.T) {
	v := newContainer(t, map[string]string{"etc/group": ""})
	full := int(unix.Mkdev(1, 7)) // writes to it fail
	if err := unix.Mknod(filepath.Join(v.Box.Layers[0], "etc/hostname"), unix.S_IFCHR|0o666, full); err != nil {
		t.Skip(err)
	}
	v.Network.Hostname = "web"
	if out, status, err := runContainer(t, "", v, Program{Command: "testprobe", DeviceFilter: true}); err != nil || status != 0 {
		t.Errorf("%v, %v: %s; want exit status 0", err, status, out)
	}

	pts := t.TempDir()
	if err := unix.Mknod(filepath.Join(pts, "ptmx"), unix.S_IFCHR|0o666, full); err != nil {
		t.Fatal(err)
	}
	v.Mounts, v.Box.Terminal = []Mount{{Source: pts, Target: "/dev/pts"}}, true
	if _, _, err := runContainer(t, "", v, Program{Command: "testprobe", DeviceFilter: true}); err == nil || !strings.Contains(err.Error(), "not a devpts") {
		t.Errorf("with another device as ptmx: %v, want \"not a devpts\"", err)
	}
}

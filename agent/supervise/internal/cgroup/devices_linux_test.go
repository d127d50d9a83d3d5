package cgroup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/testhost"
)

// The supervisor's tests cover the filter of cgroup v2.
func TestDevicesControllerOfVersion1(t *testing.T) {
	testhost.NeedsCgroupV1(t, "devices")
	m, reason := Open(fmt.Sprint("cluster-devices-test-", os.Getpid()), false)
	if m == nil {
		t.Fatal(reason)
	}
	defer m.Close()
	if m.devices.parent == "" {
		t.Fatal("the devices controller was not found")
	}
	g := m.WithUnifiedParent("").Group("task")
	defer func() {
		if err := g.Remove(t.Context()); err != nil || g.hasV1DeviceRules() {
			t.Errorf("the cgroup was not removed: %v", err)
		}
	}()
	dir := t.TempDir()
	for name, minor := range map[string]uint32{"null": 3, "zero": 5} {
		if err := unix.Mknod(filepath.Join(dir, name), unix.S_IFCHR|0o666, int(unix.Mkdev(1, minor))); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.ReadFile(filepath.Join(dir, "null")); err != nil {
		t.Skip("the temporary directory is nodev: ", err)
	}
	if err := g.Create(Limits{}); err != nil {
		t.Fatal(err)
	}
	if err := g.AllowDevices([]container.DeviceRule{{Type: 'c', Major: 1, Minor: 3, Access: "r"}}); err != nil {
		t.Fatal(err)
	}
	container.OnLockedThread(func() {
		defer g.LeaveThread()
		if err := g.EnterThread(); err != nil {
			t.Error(err)
		}
		for _, c := range []struct {
			name string
			mode int
			want error
		}{{"null", unix.O_RDONLY, nil}, {"null", unix.O_WRONLY, unix.EPERM}, {"zero", unix.O_RDONLY, unix.EPERM}} {
			fd, err := unix.Open(filepath.Join(dir, c.name), c.mode|unix.O_CLOEXEC, 0)
			if err == nil {
				unix.Close(fd)
			}
			if err != c.want {
				t.Errorf("open %s with mode %d: %v, want %v", c.name, c.mode, err, c.want)
			}
		}
	})
}

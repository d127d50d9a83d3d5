package network

import (
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// Allocations that keep running on a hung disk still need updates of services and policies.
func TestHungDiskDoesNotBlockUpdates(t *testing.T) {
	host, disk := newTestHost(t), filepath.Join(t.TempDir(), "disk")
	host.command("sh", "-ec", `mkdir "$0"; truncate -s 4M "$0.img"; mkfs.ext4 -q "$0.img"; mount -o loop "$0.img" "$0"`, disk)
	var own, parent unix.Stat_t
	if unix.Stat(disk, &own) != nil || unix.Stat(filepath.Dir(disk), &parent) != nil || own.Dev == parent.Dev {
		t.Fatalf("%s is not a mount point, want a loop disk", disk)
	}
	defer func() { check(t, unix.Unmount(disk, unix.MNT_DETACH)) }()
	host.config.Dir = disk
	host.reopen()
	defer host.Known(func(cluster.ID) bool { return false })
	host.join()

	whileHung := func(name string, change func() error) {
		var running sync.WaitGroup
		defer running.Wait()
		host.command("fsfreeze", "--freeze", disk)
		defer host.command("fsfreeze", "--unfreeze", disk)
		thread, updated := make(chan int), make(chan bool, 1)
		running.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			thread <- unix.Gettid()
			if err := change(); err != nil {
				t.Errorf("%s = %v, want success after the disk has recovered", name, err)
			}
		})
		stat := "/proc/self/task/" + strconv.Itoa(<-thread) + "/stat"
		host.eventually(name+" waits in the kernel", func() bool {
			text, err := os.ReadFile(stat)
			check(t, err)
			return strings.Contains(string(text), ") D ")
		})
		running.Go(func() { host.SetServices(nil); updated <- true })
		host.eventually("SetServices returns during "+name, func() bool { return len(updated) > 0 })
	}
	id := cluster.ID{0xfe}
	whileHung("Join", func() error { _, err := host.Join(t.Context(), Spec{Alloc: id}); return err })
	whileHung("Leave", func() error { return host.Leave(t.Context(), id) })
}

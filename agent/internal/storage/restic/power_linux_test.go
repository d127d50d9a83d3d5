package restic

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// cutPower shuts an ext4 file system down without writing its journal or its dirty pages.
func cutPower(dir string) error {
	const shutdown, noLogFlush = 0x8004587d, 2
	top, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer top.Close()
	return unix.IoctlSetPointerInt(int(top.Fd()), shutdown, noLogFlush)
}

// The repository and the work directory share the disk. The power is cut after the first change of the
// repository's files, then after the second, and so on.
func TestPowerCutLosesNoBackup(t *testing.T) {
	t.Parallel()
	testhost.Slow(t)
	testhost.NeedsNamespaces(t)
	disk, image := t.TempDir(), t.TempDir()+"/image"
	shell := func(script string) {
		if out, err := exec.Command("sh", "-ec", script, image, disk).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	shell(`truncate -s 400M "$0"; mkfs.ext4 -q "$0"; mount -o loop "$0" "$1"`)
	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	v := newTestVolume(t, t.TempDir(), disk, disk)
	shell(`sync -f "$1"`)
	v.write("kept", 1<<20)
	settle()
	files := func() []string {
		top, _ := filepath.Glob(v.Location() + "/*/*")
		packs, _ := filepath.Glob(v.Location() + "/data/*/*")
		return append(top, packs...)
	}
	interrupted := map[string]int{}
	for changes := 1; changes <= 8; changes++ {
		for _, step := range []string{"backup", "prune"} {
			v.write("changed", 2<<20)
			earlier, content := v.backUp(), describeTree(t, v.dir)
			v.write("changed", 2<<20)
			os.Remove(v.Dir.volume(v.Volume) + "/pruned")
			l, done, seen := v.list(), make(chan error, 1), files()
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				var err error
				if step == "backup" {
					_, err = v.tryBackupAfter(ctx, l)
				} else {
					err = v.Expire(ctx, l, olderTimes(l, earlier))
				}
				done <- err
			}()
			for left := changes; left > 0 && len(done) == 0; <-time.After(time.Millisecond) {
				if now := files(); !slices.Equal(now, seen) {
					seen, left = now, left-1
				}
			}
			check(t, cutPower(disk))
			cancel() // restic would retry
			if <-done != nil {
				interrupted[step]++
			}
			shell(`umount "$1"; mount -o loop "$0" "$1"`)
			if got := v.describe(earlier); got != content {
				t.Fatalf("after a cut in a %s, the earlier backup has\n%s\nwant\n%s", step, got, content)
			}
		}
	}
	v.backUp()
	check(t, v.runLocked(t.Context(), invocation{args: []string{"check", "--read-data"}}))
	if interrupted["backup"] == 0 || interrupted["prune"] == 0 {
		t.Errorf("the cuts have interrupted only %v", interrupted)
	}
}

func olderTimes(l Listing, newest Snapshot) (times []time.Time) {
	for _, s := range l.Snapshots {
		if s.Time.Before(newest.Time) {
			times = append(times, s.Time)
		}
	}
	return times
}

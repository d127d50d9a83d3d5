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

	"github.com/cluster/cluster/internal/files/treecopy"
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

// mountCrashable mounts an ext4 file system. reboot mounts it again, after cutPower or without it.
func mountCrashable(t *testing.T) (disk string, reboot func()) {
	testhost.NeedsNamespaces(t)
	disk, image := t.TempDir(), t.TempDir()+"/image"
	shell := func(script string) {
		if out, err := exec.Command("sh", "-ec", script, image, disk).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	const mount = `mount -o loop,commit=600 "$0" "$1"`
	shell(`truncate -s 400M "$0"; mkfs.ext4 -q "$0"; ` + mount)
	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	// Another process's mount namespace can keep the file system alive after umount. It would then be neither
	// flushed nor read again, so reboot flushes it, which fails after cutPower, and mounts a copy of the image.
	return disk, func() {
		shell(`sync -f "$1" || :; umount "$1"; cp --sparse=always "$0" "$0.new"; mv "$0.new" "$0"; ` + mount)
	}
}

func TestBackupHasWriteWhoseCtimeWasLostInPowerCut(t *testing.T) {
	t.Parallel()
	disk, reboot := mountCrashable(t)
	v := newTestVolume(t, disk+"/volume", t.TempDir(), t.TempDir())
	v.write("db", 8192)
	settle()
	v.backUp()
	check(t, v.Dir.MarkStopped())
	reboot()
	for _, restart := range []string{"an orderly reboot", "a crash of the agent"} {
		check(t, v.Dir.MarkRunning("second boot"))
		if s := v.backUp().Summary; s.FilesUnmodified != 1 {
			t.Errorf("after %s, the backup has processed %+v, want it to skip the file", restart, s)
		}
	}
	db, err := os.OpenFile(v.dir+"/db", os.O_WRONLY, 0)
	check(t, err)
	_, err = db.WriteString("committed")
	check(t, err, unix.Fdatasync(int(db.Fd())), db.Close(), cutPower(disk))
	reboot()
	check(t, v.Dir.MarkRunning("third boot"))
	v.backUp()
}

// The repository and the work directory share the disk. The power is cut after the first change of the
// repository's files, then after the second, and so on.
func TestPowerCutLosesNoBackup(t *testing.T) {
	t.Parallel()
	testhost.Slow(t)
	disk, reboot := mountCrashable(t)
	v := newTestVolume(t, t.TempDir(), disk, disk)
	check(t, treecopy.SyncFilesystem(disk))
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
			reboot()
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

// This file manages the file system of a primary. While the device is suspended, its functions block
// until their context is done.

package drbd

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// MountPoint returns where a volume's file system is mounted. It is the same on all nodes.
func MountPoint(volume cluster.ID) string { return filepath.Join(mountsDir, volume.String()) }

// runner runs a command, and returns its output.
type runner func(name string, args ...string) (string, error)

// withFilesystem calls f once all earlier file system commands have exited.
func (r Resource) withFilesystem(ctx context.Context, f func(runner) error) error {
	lock, err := acquire(ctx, r.file("fs-lock"))
	if err != nil {
		return err
	}
	defer lock.Close()
	return f(func(name string, args ...string) (string, error) { return run(ctx, lock, name, args...) })
}

// MakeFilesystem formats the first capacity bytes of the device.
func (r Resource) MakeFilesystem(ctx context.Context, capacity int64) error {
	return r.withFilesystem(ctx, func(run runner) error {
		// The features are listed, because the peer's kernel and e2fsprogs may be older than this node's.
		const features = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super," +
			"large_file,huge_file,dir_nlink,extra_isize,metadata_csum"
		_, err := run("mkfs.ext4", "-q", "-F", "-T", "default", "-O", features, "-b", strconv.Itoa(blockSize), "-m", "0",
			"-E", "nodiscard,lazy_itable_init=1", r.device(), strconv.FormatInt(capacity/blockSize, 10))
		return err
	})
}

// IsMounted reports whether the file system is mounted at dir. It never blocks.
func (r Resource) IsMounted(dir string) bool {
	return slices.ContainsFunc(r.mountsOf("self"), func(m mount) bool { return m.point == dir })
}

// HasMountPoint reports whether Unmount has something to do. It never blocks.
func (r Resource) HasMountPoint() bool { return exists(r.file("mount")) }

// HasErrors reports whether ext4 has found the mounted file system damaged, and so refuses writes until
// the next Mount. It never blocks.
func (r Resource) HasErrors() bool {
	count, _ := strconv.Atoi(readText("/sys/fs/ext4/drbd" + r.minor() + "/errors_count"))
	return count > 0
}

func (r Resource) readSuperblock(run runner) ([]byte, error) {
	superblock, err := run("dd", "if="+r.device(), "bs=1024", "skip=1", "count=1")
	return []byte(superblock), err
}

// repair makes the safe repairs to a file system that is marked as damaged.
func (r Resource) repair(run runner) error {
	superblock, err := r.readSuperblock(run)
	if err != nil || !markedDamaged(superblock) {
		return err
	}
	const corrected = 1
	_, err = run("e2fsck", "-p", "-f", "-E", "nodiscard", r.device())
	if exit, failed := errors.AsType[*exec.ExitError](err); err == nil || failed && exit.ExitCode() == corrected {
		return nil
	}
	return fmt.Errorf("the file system is damaged: repair it with `e2fsck -f %s` on the primary's node, or restore a backup: %w", r.device(), err)
}

// markedDamaged reports whether an ext4 superblock records errors.
func markedDamaged(superblock []byte) bool {
	const state, hasErrors, errorCount = 0x3a, 2, 0x194
	return filesystemBytes(superblock) > 0 && (superblock[state]&hasErrors != 0 || binary.LittleEndian.Uint32(superblock[errorCount:]) > 0)
}

// Mount mounts the file system at dir, unless it is mounted there. It first repairs recorded errors.
func (r Resource) Mount(ctx context.Context, dir string) error {
	return r.withFilesystem(ctx, func(run runner) error {
		if r.IsMounted(dir) {
			return nil
		}
		if err := r.repair(run); err != nil {
			return err
		}
		if err := os.WriteFile(r.file("mount"), []byte(dir), 0o600); err != nil {
			return err
		}
		if err := os.MkdirAll(dir, 0); err != nil {
			return err
		}
		// Zeroing inode tables or extents makes a loop device log errors, or punch holes.
		if _, err := run("mount", "-n", "-t", "ext4", "-o", "noatime,nodiscard,noinit_itable,errors=remount-ro", r.device(), dir); err != nil {
			return err
		}
		return os.WriteFile("/sys/fs/ext4/drbd"+r.minor()+"/extent_max_zeroout_kb", []byte("0"), 0)
	})
}

// Unmount detaches the file system. The device stays open until the last user has exited.
func (r Resource) Unmount(ctx context.Context) error {
	return r.withFilesystem(ctx, func(run runner) error {
		for _, m := range slices.Backward(r.mountsOf("self")) {
			if _, err := run("umount", "-n", "-c", "-l", m.point); err != nil && r.IsMounted(m.point) {
				return err
			}
		}
		// Removing a mount point detaches the copies of the mount in all other mount namespaces.
		if dir := readText(r.file("mount")); exists(dir) {
			if _, err := run("rmdir", dir); err != nil {
				return err
			}
		}
		return os.RemoveAll(r.file("mount"))
	})
}

// AwaitPeer returns once a new write to the file system at dir is complete. By then the peer has
// acknowledged it, or DRBD has dropped the peer. An empty flush would not wait for the peer.
func (r Resource) AwaitPeer(ctx context.Context, dir string) error {
	return r.withFilesystem(ctx, func(run runner) error {
		_, err := run("sh", "-c", `touch -c "$0" && exec sync "$0"`, dir)
		return err
	})
}

// GrowFilesystem grows the mounted file system to capacity, unless it is larger, and returns its size.
func (r Resource) GrowFilesystem(ctx context.Context, capacity int64) (size int64, err error) {
	err = r.withFilesystem(ctx, func(run runner) error {
		superblock, err := r.readSuperblock(run)
		if err != nil {
			return err
		}
		if size = filesystemBytes(superblock); size <= 0 {
			return fmt.Errorf("%s has no ext4 superblock", r.device())
		}
		if size/blockSize >= capacity/blockSize {
			return nil
		}
		if err := r.eraseOldMetadata(run, size); err != nil {
			return err
		}
		_, err = run("resize2fs", r.device(), strconv.FormatInt(capacity/blockSize, 10))
		return err
	})
	return max(size, capacity), err
}

// eraseOldMetadata zeroes the space after a file system of that size. A clean Resize has left each
// replica's previous metadata there, which a comparison would report as a mismatch.
func (r Resource) eraseOldMetadata(run runner, size int64) error {
	const omittedGroup = 8 << 20 // ext4 leaves out a very small last block group
	sectors, err := strconv.ParseInt(readText("/sys/block/drbd"+r.minor()+"/size"), 10, 64)
	if length := min(sectors*512, fileBytes(size+omittedGroup)) - size; length > 0 {
		_, err = run("dd", "if=/dev/zero", "of="+r.device(), "bs=1M", "iflag=count_bytes", "oflag=seek_bytes,direct",
			"conv=nocreat,fsync", fmt.Sprint("seek=", size), fmt.Sprint("count=", length))
	}
	return err
}

// filesystemBytes returns the size in an ext4 superblock, or 0 if it is not one.
func filesystemBytes(superblock []byte) int64 {
	const blocksLow, blockSizeShift, magic, blocksHigh = 0x4, 0x18, 0x38, 0x150
	field := func(offset int) int64 { return int64(binary.LittleEndian.Uint32(superblock[offset:])) }
	if len(superblock) < 1024 || field(magic)&0xffff != 0xef53 || 1024<<field(blockSizeShift) != blockSize {
		return 0
	}
	return (field(blocksHigh)<<32 | field(blocksLow)) * blockSize
}

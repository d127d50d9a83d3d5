// This file creates, finds, grows and deletes the storage of a replica.

package drbd

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
)

// Storage is a preallocated file or a block device. Errors that a retry cannot fix have CodeRejected.
type Storage struct {
	Replica cluster.ID
	// Path is the file, or the name that the device had when the replica was created.
	Path     string
	IsDevice bool
	// Bytes is the result of the last Create or Resize. The metadata ends there or, if the agent has
	// missed its move, at the actual end of the storage.
	Bytes int64
}

const (
	// diskReserve is the space that a file leaves free on its disk.
	diskReserve = 64 << 20
	// noCopyOnWrite is FS_NOCOW_FL. Without it, btrfs needs free space to overwrite a preallocated file.
	noCopyOnWrite = 0x00800000
)

// Create prepares blank storage, and returns its Bytes. It may be repeated after an interruption.
// mirrored is the Status.SizeBytes of a peer that has data, or 0. DRBD refuses to connect with less.
func (r Resource) Create(ctx context.Context, s Storage, capacity, mirrored int64) (size int64, err error) {
	if err := r.checkMinorFree(); err != nil {
		return 0, err
	}
	disk := s.Path
	if s.IsDevice {
		size, err = s.claimDevice(capacity, mirrored)
	} else {
		size = fileBytes(capacity)
		err = allocate(s.Path, os.O_CREATE|os.O_TRUNC, size)
	}
	if err != nil {
		return 0, err
	}
	if !s.IsDevice {
		loop, err := r.openLoop(s.Path, size)
		if err != nil {
			return 0, err
		}
		defer r.removeLoop()
		defer loop.Close()
		disk = loop.Name()
	}
	if err := r.meta(ctx, disk, "create-md"); err != nil {
		return 0, err
	}
	return size, r.meta(ctx, disk, "write-dev-uuid", fmt.Sprintf("%016X", deviceUUID(s.Replica)))
}

func (r Resource) checkMinorFree() error {
	if exists("/sys/block/drbd"+r.minor()) || r.hasLoop() {
		return cluster.Errorf(cluster.CodeUnavailable, "%s or /dev/%s is still in use: if this lasts, check whether the disk hangs", r.device(), r.loopName())
	}
	return nil
}

var errUnreserved = errors.New("does not reserve preallocated space, so the replica could run out of it")

// allocate reserves every block of a file up to size. Its length changes in one step, and never shrinks.
func allocate(path string, flags int, size int64) error {
	file, err := os.OpenFile(path, os.O_RDWR|flags, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	var info unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &info); err != nil || info.Size >= size && info.Blocks*512 >= size {
		return err
	}
	if attrs, err := unix.IoctlGetUint32(int(file.Fd()), unix.FS_IOC_GETFLAGS); err == nil && info.Size == 0 {
		_ = unix.IoctlSetPointerInt(int(file.Fd()), unix.FS_IOC_SETFLAGS, int(attrs|noCopyOnWrite)) // only btrfs has it
	}
	if IgnoresPreallocation(filepath.Dir(path)) {
		return cluster.Errorf(cluster.CodeRejected, "the file system of %s %w: use ext4 or XFS, or a block device (on ZFS, a zvol)",
			filepath.Dir(filepath.Dir(path)), errUnreserved)
	}
	needed := size - info.Blocks*512 + diskReserve
	if usage, err := diskio.ReadUsage(path); err == nil && info.Size < size && int64(usage.Free) < needed {
		return cluster.Errorf(cluster.CodeRejected, "it needs %d MiB of free space in %s: free up disk space", needed>>20, filepath.Dir(filepath.Dir(path)))
	}
	err = fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size)
	if err == unix.EOPNOTSUPP {
		return cluster.Errorf(cluster.CodeRejected, "the file system of %s cannot preallocate space: use ext4 or XFS, or a block device", path)
	}
	if err == nil && info.Size < size {
		err = file.Truncate(size)
	}
	if err != nil {
		return fmt.Errorf("allocate %s: %w", path, err)
	}
	return file.Sync()
}

// fallocate is replaced by tests.
var fallocate = unix.Fallocate

// IgnoresPreallocation reports whether the file system of dir accepts fallocate but allocates no blocks,
// as ZFS does. It tests a file of its own, because a replica in use can get holes at any time.
func IgnoresPreallocation(dir string) bool {
	const size = 1 << 20
	probe, err := os.CreateTemp(dir, ".preallocate-*")
	if err != nil {
		return false
	}
	defer probe.Close()
	os.Remove(probe.Name())
	var info unix.Stat_t
	return fallocate(int(probe.Fd()), 0, 0, size) == nil && unix.Fstat(int(probe.Fd()), &info) == nil && info.Blocks*512 < size
}

// Refill allocates the holes in a file again. Older kernels punch them when ext4 zeroes a range, even
// without discards.
func (s Storage) Refill() error {
	if s.IsDevice {
		return nil
	}
	if err := allocate(s.Path, 0, s.Bytes); !errors.Is(err, errUnreserved) { // version 0.4.0 created such replicas
		return err
	}
	return nil
}

// location is where a replica's storage is now.
type location struct {
	path              string
	size, metadataEnd int64
}

// inspect returns an error that matches fs.ErrNotExist if path does not hold the replica.
func (s Storage) inspect(path string) (location, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return location{}, err
	}
	defer file.Close()
	size, err := alignedSize(file)
	if err != nil {
		return location{}, err
	}
	for _, end := range []int64{size, s.Bytes} {
		if size < s.Bytes || end < trailerSize {
			break
		}
		trailer, err := readUncached(file, end-trailerSize, trailerSize)
		if err != nil {
			return location{}, err
		}
		if owned, complete := inspectTrailer(trailer, s.Replica); complete || owned && end == s.Bytes {
			return location{path, size, end}, nil
		}
	}
	return location{}, fmt.Errorf("find the replica's metadata in %s: %w", path, fs.ErrNotExist)
}

func alignedSize(file *os.File) (int64, error) {
	size, err := file.Seek(0, io.SeekEnd)
	return size &^ (blockSize - 1), err
}

// readUncached bypasses the page cache, as DRBD's writes do.
func readUncached(file *os.File, offset int64, length int) ([]byte, error) {
	_ = unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
	data := make([]byte, length)
	_, err := file.ReadAt(data, offset)
	return data, err
}

func (s Storage) locate() (location, error) {
	at, err := s.inspect(s.Path)
	if err == nil || !s.IsDevice {
		return at, err
	}
	switch found := s.searchDevices(); len(found) {
	case 0:
		return at, err
	case 1:
		return found[0], nil
	default:
		return at, fmt.Errorf("both %s and %s hold this replica: disconnect the one that is a clone", found[0].path, found[1].path)
	}
}

// Check returns the value that Bytes should have. The error matches fs.ErrNotExist if the storage is
// gone, or Create has not completed.
func (s Storage) Check() (int64, error) {
	at, err := s.locate()
	return at.metadataEnd, err
}

// IsComplete reports whether DRBD has marked the data as consistent. It has not while the replica is
// blank, or the target of a resynchronization.
func (s Storage) IsComplete() (bool, error) {
	at, err := s.locate()
	if err != nil {
		return false, err
	}
	file, err := os.Open(at.path)
	if err != nil {
		return false, err
	}
	defer file.Close()
	flags, err := readUncached(file, at.metadataEnd-blockSize+flagsOffset, 4)
	return binary.BigEndian.Uint32(flags)&consistentFlag != 0, err
}

// openDisk returns a block device that ends with the metadata. A device that was enlarged while it was
// detached is also mapped through a loop device.
func (r Resource) openDisk(s Storage) (*os.File, error) {
	if err := r.checkMinorFree(); err != nil {
		return nil, err
	}
	at, err := s.locate()
	if err != nil {
		return nil, err
	}
	if s.IsDevice && at.metadataEnd == at.size {
		return os.Open(at.path)
	}
	return r.openLoop(at.path, at.metadataEnd)
}

// Holds reports whether Bytes is enough for a capacity.
func (s Storage) Holds(capacity int64) bool {
	if s.IsDevice {
		return s.Bytes >= capacity+metadataBytes(s.Bytes)
	}
	return s.Bytes >= fileBytes(capacity)
}

// Extend enlarges the storage of an attached resource, and returns the value that Bytes must get after
// Resize. If an earlier growth is unfinished it continues that one, so the result may be too small.
func (r Resource) Extend(s Storage, capacity int64) (int64, error) {
	at, err := s.locate()
	switch {
	case err != nil:
	case at.size > s.Bytes:
	case s.IsDevice:
		err = tooSmall(at.path, at.size, capacity)
	default:
		at.size = max(at.size, fileBytes(capacity))
		err = allocate(at.path, 0, at.size)
	}
	if err == nil && r.hasLoop() {
		err = r.resizeLoop(at.size)
	}
	return at.size, err
}

// Resize moves the metadata to the end of the storage, and grows the device to what both replicas hold.
// They must be InSync and Idle. With clean the new space is not resynchronized, so both stay UpToDate.
//
// On a primary, call AwaitPeer just before. The command waits for pending writes, and if the peer is lost
// meanwhile, it blocks the commands that would resume them.
func (r Resource) Resize(ctx context.Context, clean bool) error {
	if clean {
		return r.setup(ctx, "resize", r.minor(), "--assume-clean=yes")
	}
	return r.setup(ctx, "resize", r.minor())
}

// Delete removes a file, or makes a device blank. Missing storage is not an error.
func (s Storage) Delete() error {
	if !s.IsDevice {
		return os.RemoveAll(s.Path)
	}
	at, err := s.locate()
	switch {
	case err == nil:
		return wipeDevice(at)
	case s.Bytes == 0:
		return s.releaseClaim()
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

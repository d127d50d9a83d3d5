// This file guards the block devices that operators name.

package drbd

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// blankBytes is how much of each end of a device must be zero. That is where file systems, partition
// tables, RAID, LVM, LUKS and ZFS keep their signatures.
const blankBytes = 8 << 20

// claim starts a device until the replica's data overwrites it, so that an interrupted Create does not
// mistake its own metadata for foreign data.
func (s Storage) claim() []byte { return []byte("cluster replica " + s.Replica.String() + "\n") }

func (s Storage) hasClaim(device *os.File) bool {
	head, err := readUncached(device, 0, blockSize)
	return err == nil && bytes.HasPrefix(head, s.claim())
}

// openUnused opens a block device exclusively.
func openUnused(path string) (*os.File, error) {
	var info unix.Stat_t
	if err := unix.Stat(path, &info); err != nil || info.Mode&unix.S_IFMT != unix.S_IFBLK {
		return nil, cluster.Errorf(cluster.CodeRejected, "%.200s is not a block device on this node: see `lsblk`", path)
	}
	if found, _ := filepath.Glob("/sys/dev/block/" + deviceNumber(uint64(info.Rdev)) + "/*/partition"); len(found) > 0 {
		return nil, cluster.Errorf(cluster.CodeRejected, "%s has partitions: specify a blank partition, or another device", path)
	}
	device, err := os.OpenFile(path, os.O_RDWR|os.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return nil, cluster.Errorf(cluster.CodeRejected, "%s is mounted or otherwise in use: specify another device", path)
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EROFS) {
		return nil, cluster.Errorf(cluster.CodeRejected, "%s is not writable: specify another device", path)
	}
	return device, err
}

func tooSmall(path string, size, capacity int64) error {
	return cluster.Errorf(cluster.CodeRejected, "%s has %d MiB, but the volume and its metadata need %d MiB: "+
		"enlarge the device, or request a smaller capacity", path, size>>20, fileBytes(capacity)>>20)
}

// claimDevice marks a blank device as the replica's, and returns its size.
func (s Storage) claimDevice(capacity, mirrored int64) (int64, error) {
	device, err := openUnused(s.Path)
	if err != nil {
		return 0, err
	}
	defer device.Close()
	if s.Bytes, err = alignedSize(device); err != nil {
		return 0, err
	}
	if !s.Holds(capacity) {
		return 0, tooSmall(s.Path, s.Bytes, capacity)
	}
	if missing := mirrored - dataBytes(s.Bytes); missing > 0 {
		return 0, cluster.Errorf(cluster.CodeRejected, "%s is %d MiB smaller than the storage that the primary mirrors: "+
			"enlarge the device, or rebuild the replica on another node", s.Path, (missing+1<<20-1)>>20)
	}
	if s.hasClaim(device) {
		return s.Bytes, nil
	}
	if err := checkBlank(device); err != nil {
		return 0, err
	}
	if _, err := device.WriteAt(s.claim(), 0); err != nil {
		return 0, err
	}
	return s.Bytes, device.Sync()
}

func checkBlank(device *os.File) error {
	size, err := alignedSize(device)
	if err != nil {
		return err
	}
	for _, offset := range []int64{0, size - blankBytes} {
		data, err := readUncached(device, offset, blankBytes)
		if err != nil {
			return err
		}
		if bytes.Count(data, []byte{0}) != len(data) {
			return cluster.Errorf(cluster.CodeRejected, "%[1]s contains data: specify a blank device, or erase this one with `blkdiscard --zeroout --force %[1]s`", device.Name())
		}
	}
	return nil
}

// releaseClaim undoes an interrupted Create. It leaves a device without the claim untouched.
func (s Storage) releaseClaim() error {
	device, err := openUnused(s.Path)
	if err != nil {
		return nil
	}
	defer device.Close()
	size, err := alignedSize(device)
	if err != nil || !s.hasClaim(device) {
		return err
	}
	return zeroRanges(device, size-blankBytes, 0)
}

// wipeDevice erases the metadata last, so that a retry still recognizes the device.
func wipeDevice(at location) error {
	device, err := openUnused(at.path)
	if err != nil {
		return err
	}
	defer device.Close()
	return zeroRanges(device, 0, at.metadataEnd-blankBytes)
}

func zeroRanges(device *os.File, offsets ...int64) error {
	for _, offset := range offsets {
		if _, err := device.WriteAt(make([]byte, blankBytes), offset); err != nil {
			return err
		}
		if err := device.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// searchDevices finds the replica after a reboot has changed the device names. It skips the devices that
// only contain it, such as its whole disk or the members of its RAID array.
func (s Storage) searchDevices() (found []location) {
	dirs, _ := filepath.Glob("/sys/class/block/*")
	for _, dir := range dirs {
		isDRBD := func(path string) bool { return strings.HasPrefix(filepath.Base(path), "drbd") }
		sectors, _ := strconv.ParseInt(readText(dir+"/size"), 10, 64)
		partitions, _ := filepath.Glob(dir + "/*/partition")
		holders, _ := filepath.Glob(dir + "/holders/*")
		if s.Bytes == 0 || sectors*512 < s.Bytes || isDRBD(dir) || len(partitions)+len(slices.DeleteFunc(holders, isDRBD)) > 0 ||
			strings.HasPrefix(readText(dir+"/loop/backing_file"), "/dev/") && readText(dir+"/loop/autoclear") == "1" { // see openDisk
			continue
		}
		if at, err := s.inspect("/dev/" + filepath.Base(dir)); err == nil {
			found = append(found, at)
		}
	}
	return found
}

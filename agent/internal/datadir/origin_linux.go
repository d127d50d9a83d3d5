// This file detects a copied or moved data directory.

package datadir

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Origin records where a data directory is, to detect copies.
type Origin struct {
	Place string // result of Fingerprint
	Moved int64  `json:",omitempty"` // when a move was last detected, in Unix nanoseconds; 0 if never
}

// Update returns the origin of a directory that now has the given fingerprint, and whether it was
// moved or copied. The zero Origin never counts as moved.
func (previous Origin) Update(fingerprint string, now time.Time) (origin Origin, moved bool) {
	if previous.Place == "" || previous.Place == fingerprint {
		return Origin{fingerprint, previous.Moved}, false
	}
	return Origin{fingerprint, max(now.UnixNano(), previous.Moved+1)}, true // later than the source of the copy, regardless of clocks
}

// Origin returns the saved origin, or the zero value if it cannot be read.
func (d Dir) Origin() Origin {
	var previous Origin
	text, err := ReadPrefix(d.originFile(), 4096)
	if err == nil {
		err = json.Unmarshal(text, &previous)
	}
	if err != nil {
		return Origin{}
	}
	return previous
}

// SaveOrigin saves the origin if it has changed.
func (d Dir) SaveOrigin(origin Origin) error {
	if d.Origin() == origin {
		return nil
	}
	text, err := json.Marshal(origin)
	if err == nil {
		err = WriteFile(d.originFile(), string(text)+"\n")
	}
	if err != nil {
		return fmt.Errorf("record the location of the data directory: %w", err)
	}
	return nil
}

// hostIDFiles identify a host, where they are readable.
var hostIDFiles = []string{"/etc/machine-id", "/sys/class/dmi/id/product_uuid"}

// Fingerprint returns a digest of a file's inode, disk and host. A copy of the file has another
// fingerprint, on any host, and a reboot keeps it. The device number alone changes across reboots
// on some file systems, and the host IDs alone are equal in containers on one host. The combination
// errs on the side of reporting a move, which only delays the start.
func Fingerprint(file string) (string, error) {
	var stat unix.Stat_t
	if err := unix.Stat(file, &stat); err != nil {
		return "", fmt.Errorf("locate %s: %w", file, err)
	}
	disk := fmt.Sprintf("device %d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	if unix.Major(stat.Dev) == 0 { // anonymous devices are numbered in mount order; the file system ID is more stable
		var statfs unix.Statfs_t
		if err := unix.Statfs(file, &statfs); err != nil {
			return "", fmt.Errorf("locate %s: %w", file, err)
		}
		disk = fmt.Sprintf("file system %x", statfs.Fsid.Val)
	}
	digest := sha256.New()
	fmt.Fprintf(digest, "inode %d\n%s\n", stat.Ino, disk)
	for _, name := range hostIDFiles {
		text, err := ReadPrefix(name, 256)
		if err != nil {
			text = nil // missing, or readable only by root
		}
		fmt.Fprintf(digest, "%s %q\n", name, strings.TrimSpace(string(text)))
	}
	return fmt.Sprintf("%x", digest.Sum(nil)[:16]), nil
}

// ReadPrefix reads at most limit bytes of a regular file. It does not block on a FIFO.
func ReadPrefix(path string, limit int64) ([]byte, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil, errors.Join(err, fs.ErrInvalid)
	}
	return io.ReadAll(io.LimitReader(file, limit))
}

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

// Origin is what a data directory remembers of where it is.
type Origin struct {
	Place string // what Fingerprint said
	Moved int64  `json:",omitempty"` // when it was found elsewhere than before; 0: never. Unix nanoseconds
}

// Update is the residence of a directory that is at the place now, if this is what it remembers. The zero residence is of a
// directory that remembers nothing; another one was moved or copied if it is not where it was.
func (previous Origin) Update(fingerprint string, now time.Time) (origin Origin, moved bool) {
	if previous.Place == "" || previous.Place == fingerprint {
		return Origin{fingerprint, previous.Moved}, false
	}
	return Origin{fingerprint, max(now.UnixNano(), previous.Moved+1)}, true // later than of the one that this is a copy of, whatever the clocks
}

// Origin is what the directory remembers. What cannot be read counts as nothing: it is written anew.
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

// SaveOrigin has the directory remember where it is.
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

// What tells machines apart, where it can be read.
var hostIDFiles = []string{"/etc/machine-id", "/sys/class/dmi/id/product_uuid"}

// Fingerprint is a digest of where a file is: its inode, its disk, and the machine. A copy of the file, on this machine or
// another, has another place; the file itself has the same one after a reboot. The disk's number alone changes at
// reboots on some file systems, the machine's files alone are the same in containers on one host: together they err on
// the side of a wait.
func Fingerprint(file string) (string, error) {
	var stat unix.Stat_t
	if err := unix.Stat(file, &stat); err != nil {
		return "", fmt.Errorf("locate %s: %w", file, err)
	}
	disk := fmt.Sprintf("device %d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	if unix.Major(stat.Dev) == 0 { // numbered as they are mounted: the file system has a better name for itself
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
			text = nil // as on machines that have none, or tell only the privileged
		}
		fmt.Fprintf(digest, "%s %q\n", name, strings.TrimSpace(string(text)))
	}
	return fmt.Sprintf("%x", digest.Sum(nil)[:16]), nil
}

// ReadPrefix reads a regular file's beginning; it never waits for a writer.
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

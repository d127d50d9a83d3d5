// This file checks whether a server's log and snapshots together still hold its whole history.

package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/cluster/cluster/internal/files/atomicfile"
)

// Damage is the result of Inspect.
type Damage struct {
	Lost      error    // why the history is incomplete, or nil
	Snapshots []string // directories of the damaged snapshots
	ReadErr   error    // an I/O error that counted as damage, although it can be transient
}

// Inspect checks the log file and the snapshots beside it, and changes nothing. An error means that
// they could not be checked.
func Inspect(path string) (d Damage, err error) {
	dir := filepath.Join(filepath.Dir(path), SnapshotDir)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return d, err
	}
	var intact, newest uint64 // snapshot indexes
	for _, entry := range entries {
		var term, index uint64
		if _, err := fmt.Sscanf(entry.Name(), "%d-%d-", &term, &index); err != nil || strings.HasSuffix(entry.Name(), ".tmp") {
			continue
		}
		newest = max(newest, index)
		switch err := checkSnapshot(filepath.Join(dir, entry.Name())); {
		case err == nil:
			intact = max(intact, index)
		case !isDamage(err):
			return d, err
		case errors.Is(err, syscall.EIO):
			d.ReadErr = err
			fallthrough
		default:
			d.Snapshots = append(d.Snapshots, filepath.Join(dir, entry.Name()))
		}
	}
	if err = withFileLock(path, LockTimeout, func() error { return checkLog(path) }); err == nil {
		err = checkEntries(path, intact, newest)
	}
	if errors.Is(err, syscall.EIO) {
		d.ReadErr = err
	}
	if err != nil && isDamage(err) {
		d.Lost, err = err, nil
	}
	return d, err
}

// isDamage tells bad content from a failure to look at it, such as a missing permission.
func isDamage(err error) bool {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno == syscall.ENOENT || errno == syscall.EIO
	}
	return !errors.Is(err, bolterrors.ErrTimeout)
}

// checkSnapshot verifies a snapshot of raft.FileSnapshotStore, which cannot be opened without
// writing.
func checkSnapshot(dir string) error {
	var meta struct{ CRC []byte }
	err := atomicfile.ReadJSON(filepath.Join(dir, "meta.json"), &meta)
	if err != nil {
		return err
	}
	file, err := os.Open(filepath.Join(dir, "state.bin"))
	if err != nil {
		return err
	}
	defer file.Close()
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	if _, err := io.Copy(sum, file); err != nil {
		return err
	}
	if !bytes.Equal(sum.Sum(nil), meta.CRC) {
		return errors.New("checksum mismatch")
	}
	return nil
}

// checkEntries checks that the log has all entries after the index of a snapshot, at least up to
// the index through.
func checkEntries(path string, after, through uint64) error {
	options := &bolt.Options{ReadOnly: true, Timeout: LockTimeout}
	if !isInitializedLog(path, options) { // the first start was interrupted, or has not happened yet
		return nil
	}
	file, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options})
	if err != nil {
		return err
	}
	defer file.Close()
	last, err := file.LastIndex()
	for index := after + 1; err == nil && index <= max(last, through); index++ {
		if err = file.GetLog(index, new(raft.Log)); err != nil {
			err = fmt.Errorf("entry %d is neither in the log nor in an intact snapshot: %w", index, err)
		}
	}
	return err
}

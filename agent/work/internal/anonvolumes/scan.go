// This file detects writes to a volume from the metadata of its files.
//
// A driver copies the image's files and starts the container in one call, so the first scan can already
// include writes. The copy keeps the image's modification times, which tell those apart. Later writes
// change the digest, also if a program sets the times back.

package anonvolumes

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

const (
	// maxEntries limits the cost of a scan. A larger volume counts as written.
	maxEntries = 10_000
	// clockLag is how far file times can be behind the clock.
	clockLag = 50 * time.Millisecond
)

type scanResult struct {
	digest   string
	empty    bool
	modified bool // a file is newer than the volume, or the scan is incomplete
}

// isWritten reports whether the files differ from the image's. digest is that of an earlier scan, or "".
func (r scanResult) isWritten(digest string) bool {
	return r.modified || !r.empty && digest != "" && digest != r.digest
}

var errModified = errors.New("modified")

func scan(dir string, createdAt time.Time) scanResult {
	hash, entries := sha256.New(), 0
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		hasContent := info.Mode().IsRegular() && info.Size() > 0 // the runtime creates empty mount points
		if entries++; entries > maxEntries || hasContent && info.ModTime().After(createdAt.Add(-clockLag)) {
			return errModified
		}
		fmt.Fprintf(hash, "%q %d %d\n", name[len(dir):], info.Size(), changeTime(info))
		return nil
	})
	return scanResult{digest: hex.EncodeToString(hash.Sum(nil)), empty: entries == 1, modified: err != nil}
}

// hashUntracked identifies the content of a volume on which a write through mmap can leave all times
// the same. It returns "" for other volumes, and after an error.
func hashUntracked(dir string) string {
	top, err := os.Open(dir)
	if err != nil {
		return ""
	}
	defer top.Close()
	if fstree.TracksMappedWrites(top) {
		return ""
	}
	hash, err := treecopy.HashContent(context.Background(), dir)
	if err != nil {
		return ""
	}
	return hash
}

// This file copies directory trees between local disks, and reports disk usage.

package volume

import (
	"context"
	"io"
	"os"

	"github.com/cluster/cluster/internal/files/treecopy"
)

// CopyTree copies a directory tree into an empty directory, for example on another disk. It preserves
// content, sparse files, links, owners, modes, times and extended attributes, including those of
// the top directory. The source must not be modified meanwhile. Sockets are skipped, because their
// processes have exited. Device files that this process may not create are skipped and returned. On
// success everything else is synced to disk. After an error the copy is partial.
func CopyTree(ctx context.Context, from, to string) (skipped []string, err error) {
	return treecopy.CopyTree(ctx, from, to)
}

// CopyTreeUnsynced is like [CopyTree], for a copy that need not survive a power loss. It does not
// wait for the disk, which can take seconds if other programs are writing to it.
func CopyTreeUnsynced(ctx context.Context, from, to string) (skipped []string, err error) {
	return treecopy.CopyTreeUnsynced(ctx, from, to)
}

// ExtractDir extracts the archive of one directory, as `docker cp` writes it, into the empty
// directory dir. The first entry describes dir itself. Device files are skipped. On success the
// content is synced to disk; after an error it is partial.
func ExtractDir(ctx context.Context, from io.Reader, dir string) error {
	return treecopy.ExtractDir(ctx, from, dir)
}

// MakeDirs creates a directory in a volume, and the missing ones above it. Each has mode 0755 and
// the owner of its parent. A name that exists is left as it is.
func MakeDirs(root *os.Root, name string) error {
	return treecopy.MakeDirs(root, name)
}

// SyncFilesystem flushes the file system that contains dir.
func SyncFilesystem(dir string) error { return treecopy.SyncFilesystem(dir) }

// Size returns the disk space that the files in dir use, in bytes.
func Size(dir string) int64 { return diskUsage(dir) }

// Free returns the free bytes on the file system that contains dir, or a negative number if that is
// unknown.
func Free(dir string) int64 { return freeBytes(dir) }

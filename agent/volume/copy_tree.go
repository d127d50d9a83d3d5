// This file copies directory trees between local disks, and reports disk usage.

package volume

import "context"

// CopyTree copies a directory tree into an empty directory, for example on another disk. It preserves
// content, sparse files, links, owners, modes, times and extended attributes, including those of
// the top directory. The source must not be modified meanwhile. Sockets are skipped, because their
// processes have exited. Device files that this process may not create are skipped and returned. On
// success everything else is synced to disk. After an error the copy is partial.
func CopyTree(ctx context.Context, from, to string) (skipped []string, err error) {
	if skipped, err = CopyTreeUnsynced(ctx, from, to); err != nil {
		return nil, err
	}
	return skipped, syncFilesystem(to)
}

// CopyTreeUnsynced is like [CopyTree], for a copy that need not survive a power loss. It does not
// wait for the disk, which can take seconds if other programs are writing to it.
func CopyTreeUnsynced(ctx context.Context, from, to string) (skipped []string, err error) {
	c := &Copy{from: from, to: to, stamps: map[string]fileStamp{}}
	if err := c.Update(ctx); err != nil {
		return nil, err
	}
	return c.skipped, nil
}

// SyncFilesystem flushes the file system that contains dir.
func SyncFilesystem(dir string) error { return syncFilesystem(dir) }

// Size returns the disk space that the files in dir use, in bytes.
func Size(dir string) int64 { return diskUsage(dir) }

// Free returns the free bytes on the file system that contains dir, or a negative number if that is
// unknown.
func Free(dir string) int64 { return freeBytes(dir) }

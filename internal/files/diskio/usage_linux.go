// This file reads the free space of file systems.

package diskio

import (
	"sync"

	"golang.org/x/sys/unix"
)

// Usage describes a file system. A total of 0 means no limit.
type Usage struct {
	Device                  uint64
	Free, Total             uint64 // bytes
	FreeInodes, TotalInodes uint64
	ReadOnly                bool
}

// UsageReader reads the usage of file systems, with at most one blocked call for each. The zero value
// is ready. It is safe for concurrent use.
type UsageReader struct {
	byPath   sync.Map // of *Queue: that of its device, once that is known
	byDevice sync.Map // of *Queue
}

// Read returns the usage of the file system that has the path, or ErrStalled.
func (r *UsageReader) Read(path string) (Usage, error) {
	queue, _ := r.byPath.LoadOrStore(path, new(Queue))
	usage, err := Read(queue.(*Queue), func() (Usage, error) { return ReadUsage(path) })
	if err == nil {
		queue, _ = r.byDevice.LoadOrStore(usage.Device, new(Queue))
		r.byPath.Store(path, queue)
	}
	return usage, err
}

// ReadUsage returns the usage of the file system that has the path. It can block forever.
func ReadUsage(path string) (Usage, error) {
	var file unix.Stat_t
	var fs unix.Statfs_t
	if err := unix.Stat(path, &file); err != nil {
		return Usage{}, err
	}
	if err := unix.Statfs(path, &fs); err != nil {
		return Usage{}, err
	}
	return Usage{
		Device: uint64(file.Dev), Free: fs.Bavail * uint64(fs.Frsize), Total: fs.Blocks * uint64(fs.Frsize),
		FreeInodes: fs.Ffree, TotalInodes: fs.Files, ReadOnly: fs.Flags&unix.ST_RDONLY != 0,
	}, nil
}

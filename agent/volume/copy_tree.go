package volume

import "context"

// Carry copies all of a folder into an empty one, on another disk say: content, holes, links, owners, modes, times and attributes, also the folder's own. Nobody
// may write to it meanwhile. Sockets are left out, as their processes have ended, and so are the devices in left, whose files this process may not make. When it
// returned no error, all else is on the disk; else there is some.
func Carry(ctx context.Context, from, to string) (skipped []string, err error) {
	c := &Copy{from: from, to: to, stamps: map[string]fileStamp{}, copyDevices: true}
	if err := c.Update(ctx); err != nil {
		return nil, err
	}
	return c.skipped, syncFilesystem(to)
}

// Settle returns when all that was written to a folder's disk is on it.
func Settle(dir string) error { return syncFilesystem(dir) }

// Size is how much of its disk the files of a folder take, in bytes.
func Size(dir string) int64 { return diskUsage(dir) }

// Free is how many bytes are free where a folder is, less than 0 if nobody knows.
func Free(dir string) int64 { return freeBytes(dir) }

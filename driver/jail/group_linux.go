// This file looks up the group of a file.

package jail

import "syscall"

// fileGID returns the group ID of a file.
func fileGID(path string) (int, error) {
	var stat syscall.Stat_t
	if err := syscall.Stat(path, &stat); err != nil {
		return 0, err
	}
	return int(stat.Gid), nil
}

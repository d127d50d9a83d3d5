package jail

import "syscall"

// fileGID is the group that a file belongs to.
func fileGID(path string) (int, error) {
	var stat syscall.Stat_t
	if err := syscall.Stat(path, &stat); err != nil {
		return 0, err
	}
	return int(stat.Gid), nil
}

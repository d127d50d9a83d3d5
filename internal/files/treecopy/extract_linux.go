package treecopy

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// OnlyDirectory makes an open fail for other files. Opening a device or a pipe has side effects.
const OnlyDirectory = unix.O_DIRECTORY

// openForRewrite opens a regular file that has no other hard links for writing. It returns nil if
// the name must be replaced instead, as for a symlink or a running program.
func openForRewrite(root *os.Root, name string) *os.File {
	pinned, err := root.OpenFile(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil
	}
	defer pinned.Close()
	var stat unix.Stat_t
	if unix.Fstat(int(pinned.Fd()), &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFREG || stat.Nlink != 1 {
		return nil
	}
	file, _ := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", pinned.Fd()), os.O_WRONLY, 0)
	return file
}

package treecopy

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// OnlyDirectory makes an open fail for other files. Opening a device or a pipe has side effects.
const OnlyDirectory = unix.O_DIRECTORY

// hasAllLinks reports whether the archive links every other name of an existing file to this one.
func (e *Extractor) hasAllLinks(name string, info os.FileInfo) bool {
	var file Entry
	file.SetStat(info)
	if file.Links == 1 || e.HardLinks == nil {
		return file.Links == 1
	}
	names := map[string]bool{name: true}
	for _, link := range e.HardLinks()[name] {
		if other, err := e.root.Lstat(link); err == nil && os.SameFile(info, other) {
			names[link] = true
		}
	}
	return len(names) == int(file.Links)
}

// openForRewrite opens a regular file for writing. It returns nil if the name must be replaced
// instead: for a symlink, a running program, or a file with a hard link that the archive lacks.
func (e *Extractor) openForRewrite(name string) *os.File {
	pinned, err := e.root.OpenFile(name, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil
	}
	defer pinned.Close()
	info, err := pinned.Stat()
	if err != nil || !info.Mode().IsRegular() || !e.hasAllLinks(name, info) {
		return nil
	}
	file, _ := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", pinned.Fd()), os.O_WRONLY, 0)
	return file
}

// This file reads and writes control files.

package cgroup

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// openControlFile is os.OpenFile without the runtime's poller. Control files support polling, so
// registering one takes five more system calls, and wakes another thread.
func openControlFile(path string, flag int) (*os.File, error) {
	fd, err := unix.Open(path, flag|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

func readControlFile(path string) (string, error) {
	f, err := openControlFile(path, os.O_RDONLY)
	if err != nil {
		return "", err
	}
	defer f.Close()
	content, err := io.ReadAll(f)
	return string(content), err
}

func (m *Manager) write(path, value string) error {
	f, err := openControlFile(path, os.O_WRONLY|m.createFlag)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

func readNumber(path string) int64 {
	text, _ := readControlFile(path)
	n, _ := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	return n
}

// ReadTable parses a file of "name number" lines. A missing file or an empty dir gives an empty
// table.
func ReadTable(dir, file string) map[string]int64 {
	table := map[string]int64{}
	if dir == "" {
		return table
	}
	text, _ := readControlFile(filepath.Join(dir, file))
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			table[name], _ = strconv.ParseInt(value, 10, 64)
		}
	}
	return table
}

// childDirs returns the directories of a cgroup's children. Listing a cgroup is slow because of its
// many files, and its link count shows if there are no children.
func childDirs(dir string) (children []string, _ error) {
	if info := new(unix.Stat_t); unix.Stat(dir, info) == nil && info.Nlink == 2 {
		return nil, nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			children = append(children, filepath.Join(dir, e.Name()))
		}
	}
	return children, ignoreGone(err)
}

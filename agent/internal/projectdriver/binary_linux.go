// This file makes the running binary available in a container.

package projectdriver

import (
	"bytes"
	"debug/elf"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/driver/container"
)

const (
	runningBinary = "/proc/self/exe"
	binaryPath    = "/cluster" // in the container
)

// provideBinary returns the mounts with which a container can run this binary. It copies the binary
// into the container's root instead if its file was replaced, or is not for all users.
func provideBinary(dir runDir) ([]container.Mount, error) {
	mounts, err := libraryMounts()
	if err != nil {
		return nil, err
	}
	if name, err := os.Executable(); err == nil && isMountable(name) {
		return append(mounts, container.Mount{Source: name, Target: binaryPath, ReadOnly: true}), nil
	}
	return mounts, copyExecutable(runningBinary, filepath.Join(dir.root(), binaryPath))
}

// isMountable reports whether a file is the running binary, and all users may run it.
func isMountable(name string) bool {
	file, err := os.Stat(name)
	running, runningErr := os.Stat(runningBinary)
	return err == nil && runningErr == nil && os.SameFile(file, running) && file.Mode()&0o005 == 0o005
}

func copyExecutable(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o755)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	return errors.Join(err, target.Close())
}

// libraryMounts returns the loader and the libraries of this process. A static binary has none.
func libraryMounts() ([]container.Mount, error) {
	loader, err := loaderOf(runningBinary)
	if err != nil || loader == "" {
		return nil, err
	}
	memoryMap, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return nil, err
	}
	mounts := []container.Mount{{Source: loader, Target: loader, ReadOnly: true}}
	for _, file := range mappedLibraries(string(memoryMap)) {
		// The loader looks for a library's SONAME, which on the host can be a link to the mapped file.
		if name := sonameOf(file); name != "" && name != filepath.Base(loader) {
			mounts = append(mounts, container.Mount{Source: file, Target: filepath.Join(filepath.Dir(file), name), ReadOnly: true})
		}
	}
	return mounts, nil
}

// loaderOf returns the path of a binary's dynamic loader, or "" if it is static.
func loaderOf(binary string) (string, error) {
	file, err := elf.Open(binary)
	if err != nil {
		return "", err
	}
	defer file.Close()
	for _, segment := range file.Progs {
		if segment.Type == elf.PT_INTERP {
			name, err := io.ReadAll(segment.Open())
			return string(bytes.TrimRight(name, "\x00")), err
		}
	}
	return "", nil
}

// mappedLibraries returns the shared libraries in the text of /proc/PID/maps. For one that a package
// upgrade has replaced, that is the path of its successor.
func mappedLibraries(memoryMap string) (files []string) {
	for line := range strings.Lines(memoryMap) {
		_, file, _ := strings.Cut(strings.TrimSpace(line), " /")
		file = "/" + strings.TrimSuffix(file, " (deleted)")
		if strings.Contains(filepath.Base(file), ".so") && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files
}

// sonameOf returns the name by which binaries refer to a library, or "" if the file is not one.
func sonameOf(library string) string {
	file, err := elf.Open(library)
	if err != nil {
		return ""
	}
	defer file.Close()
	names, _ := file.DynString(elf.DT_SONAME)
	if len(names) == 0 {
		return ""
	}
	return names[0]
}

//go:build linux

// This file provides the guest's kernel and initramfs.

package vm

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Kernel is Debian's stock kernel for one architecture. Concurrent guests can share it.
type Kernel struct {
	arch string
	dir  string // the result of .ci/kernel
	init string // the initramfs's init binary
}

// NewKernel returns the kernel for "amd64" or "arm64", and downloads it unless it is cached.
func NewKernel(t testing.TB, arch string) Kernel {
	t.Helper()
	p, ok := platforms[arch]
	if !ok {
		t.Fatalf("cannot emulate %s: use amd64 or arm64", arch)
	}
	requireTool(t, p.emulator, p.debianPackage)
	requireTool(t, "modprobe", "kmod")
	k := Kernel{arch, RunTool(t, ".ci/kernel", arch), filepath.Join(t.TempDir(), "init")}
	Compile(t, arch, "e2e/internal/vm/init", k.init, "build")
	return k
}

// BusyBox returns the path of a static BusyBox for the kernel's architecture.
func (k Kernel) BusyBox() string { return filepath.Join(k.dir, "usr/bin/busybox") }

// bootModules provide the disk and the serial port.
var bootModules = []string{"virtio_pci", "virtio_blk", "virtio_console", "ext4"}

// moduleFiles returns the files of the modules and of their dependencies, in loading order.
func (k Kernel) moduleFiles(t testing.TB, modules []string) []string {
	t.Helper()
	dir, err := os.Readlink(filepath.Join(k.dir, "modules"))
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"--show-depends", "-C", os.DevNull, "-d", k.dir, "-S", filepath.Base(dir), "-a"}
	var files []string
	for line := range strings.Lines(RunTool(t, "modprobe", append(args, modules...)...)) {
		file, loadable := strings.CutPrefix(strings.TrimSpace(line), "insmod ")
		if loadable && !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files
}

// initramfs returns a cpio archive with init, the modules and, unless it is nil, the step.
func (k Kernel) initramfs(t testing.TB, modules []string, stepJSON []byte) []byte {
	t.Helper()
	var archive cpioArchive
	archive.addFile(t, "init", k.init)
	if stepJSON != nil {
		archive.add("step.json", 0o100644, stepJSON)
	}
	archive.add("modules", 0o40755, nil)
	for i, path := range k.moduleFiles(t, slices.Concat(bootModules, modules)) {
		archive.addFile(t, fmt.Sprintf("modules/%03d-%s", i, filepath.Base(path)), path)
	}
	archive.add("TRAILER!!!", 0, nil)
	return archive.Bytes()
}

// cpioArchive is an archive in the "newc" format.
type cpioArchive struct{ bytes.Buffer }

func (a *cpioArchive) add(name string, mode int, content []byte) {
	a.WriteString("070701")
	for _, field := range []int{0, mode, 0, 0, 1, 0, len(content), 0, 0, 0, 0, len(name) + 1, 0} {
		fmt.Fprintf(a, "%08X", field)
	}
	for _, part := range [][]byte{[]byte(name + "\x00"), content} {
		a.Write(part)
		a.Write(make([]byte, -a.Len()&3))
	}
}

func (a *cpioArchive) addFile(t testing.TB, name, path string) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	a.add(name, 0o100755, content)
}

package supervise

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// execCheck diagnoses why the kernel cannot execute a task's command.
type execCheck struct {
	dir    string              // the working directory, absolute
	user   string              // as written in the task
	cred   *syscall.Credential // the resolved user
	binfmt binfmtTable
	view   container.Isolation
}

func newExecCheck(spec Spec, cred *syscall.Credential) execCheck {
	return execCheck{spec.Dir, spec.User, cred, readBinfmt(binfmtDir), spec.view()}
}

// explainFailure turns a spawn error into one that gives the cause.
func (c execCheck) explainFailure(path string, err error) error {
	if _, ok := errors.AsType[*namespaceError](err); ok || c.view.Box != nil {
		return containerError(err)
	}
	if errors.Is(err, syscall.ENOEXEC) {
		c.binfmt = binfmtTable{complete: true} // so no binfmt entry matched
	}
	problem := c.findProblem(path)
	if problem == nil && errors.Is(err, syscall.ENOEXEC) {
		problem = errNotExecutable
	}
	if problem == nil {
		return fmt.Errorf("run %q: %w", c.abs(path), err)
	}
	return c.wrapProblem(path, problem)
}

// wrapProblem returns the start error for a diagnosed problem.
func (c execCheck) wrapProblem(path string, problem error) error {
	return &unrunnableError{fmt.Errorf("run %q: %w", c.abs(path), problem)}
}

// unrunnableError matches ErrUnrunnable and gives the reason.
type unrunnableError struct{ error }

func (e *unrunnableError) Is(target error) bool { return target == ErrUnrunnable }
func (e *unrunnableError) Unwrap() error        { return errors.Unwrap(e.error) }

var errNotExecutable = errors.New("not a valid executable for this host; a script needs a shebang line such as #!/bin/sh")

// findProblem returns what certainly prevents the command from running, or nil.
func (c execCheck) findProblem(path string) error {
	if c.isHostPath(c.dir) && isExecDenied(c.cred, c.dir) {
		return fmt.Errorf("%s cannot access the working directory %s: run chmod a+x on %s, or set another `user` for the task", c.describeUser(), c.dir, c.firstInaccessibleDir(c.dir))
	}
	return c.checkFile(path, 4) // the kernel follows a few levels of script interpreters
}

func (c execCheck) checkFile(path string, scripts int) error {
	path = c.abs(path)
	hostPath := c.view.HostPath(path)
	st, err := os.Stat(hostPath)
	if errors.Is(err, fs.ErrNotExist) {
		return syscall.ENOENT
	}
	if err != nil || !st.Mode().IsRegular() {
		return nil
	}
	if c.isHostPath(path) {
		if err := c.checkPermission(path); err != nil {
			return err
		}
	}
	file, err := os.Open(hostPath)
	if err != nil {
		return nil
	}
	defer file.Close()
	start := make([]byte, 256) // as much as the kernel reads
	n, err := file.ReadAt(start, 0)
	if err != nil && err != io.EOF || c.binfmt.handles(path, start) {
		return nil
	}
	start = start[:n]
	if script, ok := bytes.CutPrefix(start, []byte("#!")); ok {
		if scripts == 0 {
			return nil
		}
		return c.checkScript(string(script), scripts-1)
	}
	if bytes.HasPrefix(start, []byte(elf.ELFMAG)) {
		machine, loader, err := readELF(file)
		if err != nil {
			return nil
		}
		return c.checkELF(machine, loader)
	}
	for _, other := range nonExecutableFormats {
		if c.binfmt.complete && bytes.HasPrefix(start, []byte(other.start)) {
			return errors.New(other.is)
		}
	}
	if isText := !bytes.Contains(start, []byte{0}); isText {
		return errNotExecutable
	}
	return nil
}

// nonExecutableFormats lists formats that are often mistaken for Linux executables.
var nonExecutableFormats = []struct{ start, is string }{
	{"\xcf\xfa\xed\xfe", "it is a macOS binary: use the build for linux/" + runtime.GOARCH},
	{"MZ", "it is a Windows binary: use the build for linux/" + runtime.GOARCH},
	{"\x1f\x8b", "it is compressed: unpack it first"},
	{"PK\x03\x04", "it is an archive: unpack it first"},
}

// checkScript checks a script's interpreter. start is the text after "#!".
func (c execCheck) checkScript(start string, scripts int) error {
	line, _, whole := strings.Cut(start, "\n")
	fields := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' || r == 0 })
	if len(fields) == 0 || len(fields) == 1 && !whole {
		return nil
	}
	err := c.checkFile(fields[0], scripts)
	switch {
	case err == syscall.ENOENT && strings.HasSuffix(fields[0], "\r"):
		return errors.New("its interpreter was not found because the script has Windows line endings (CRLF): convert them to LF")
	case err == syscall.ENOENT:
		return fmt.Errorf("its interpreter %q is not installed on this host: install it", fields[0])
	case err != nil:
		return fmt.Errorf("its interpreter %q: %w", fields[0], err)
	}
	return nil
}

// architectures lists the known architectures, with their names in Go and ${attr.cpu.arch}. A host
// may be able to run binaries of its own family.
var architectures = map[elf.Machine]struct{ name, family string }{
	elf.EM_386:       {"386", "x86"},
	elf.EM_X86_64:    {"amd64", "x86"},
	elf.EM_ARM:       {"arm", "arm"},
	elf.EM_AARCH64:   {"arm64", "arm"},
	elf.EM_RISCV:     {"riscv64", "riscv"},
	elf.EM_S390:      {"s390x", "s390"},
	elf.EM_LOONGARCH: {"loong64", "loong"},
}

func (c execCheck) checkELF(machine elf.Machine, loader string) error {
	target, own := architectures[machine], architectures[0]
	for _, a := range architectures {
		if a.name == runtime.GOARCH {
			own = a
		}
	}
	if target.name == "" || own.name == "" || target != own && !c.binfmt.complete {
		return nil // an emulator may run it, with its own loader
	}
	if target.family != own.family {
		return fmt.Errorf("it is built for %s, but this host is %s: use the build for %[2]s, or constrain the task to nodes where ${attr.cpu.arch} is %[1]s", target.name, own.name)
	}
	if loader == "" {
		return nil
	}
	if _, err := os.Stat(c.view.HostPath(c.abs(loader))); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("it needs the dynamic loader %q, which this host does not have: use a build for this system, or a static build", loader)
	}
	return nil
}

// readELF returns a binary's architecture and its dynamic loader, or "" if it has none. It avoids
// elf.NewFile, which would add 0.1 MB to this binary.
func readELF(file io.ReaderAt) (machine elf.Machine, loader string, err error) {
	ident := make([]byte, elf.EI_NIDENT)
	if _, err := file.ReadAt(ident, 0); err != nil {
		return 0, "", err
	}
	var order binary.ByteOrder = binary.LittleEndian
	if elf.Data(ident[elf.EI_DATA]) == elf.ELFDATA2MSB {
		order = binary.BigEndian
	}
	read := func(at uint64, into any) error {
		return binary.Read(io.NewSectionReader(file, int64(at), int64(binary.Size(into))), order, into)
	}
	is64 := elf.Class(ident[elf.EI_CLASS]) == elf.ELFCLASS64
	var head elf.Header64
	if is64 {
		err = read(0, &head)
	} else {
		var v32 elf.Header32
		err = read(0, &v32)
		head.Machine, head.Phoff, head.Phentsize, head.Phnum = v32.Machine, uint64(v32.Phoff), v32.Phentsize, v32.Phnum
	}
	for i := uint64(0); err == nil && i < uint64(head.Phnum); i++ {
		var part elf.Prog64
		at := head.Phoff + i*uint64(head.Phentsize)
		if is64 {
			err = read(at, &part)
		} else {
			var v32 elf.Prog32
			err = read(at, &v32)
			part.Type, part.Off, part.Filesz = v32.Type, uint64(v32.Off), uint64(v32.Filesz)
		}
		if err == nil && elf.ProgType(part.Type) == elf.PT_INTERP && part.Filesz < unix.PathMax {
			name := make([]byte, part.Filesz)
			_, err = file.ReadAt(name, int64(part.Off))
			return elf.Machine(head.Machine), string(bytes.TrimRight(name, "\x00")), err
		}
	}
	return elf.Machine(head.Machine), "", err
}

// checkPermission returns what certainly prevents the task's user from executing the file, or nil.
func (c execCheck) checkPermission(path string) error {
	if !isExecDenied(c.cred, path) {
		return nil
	}
	var mount unix.Statfs_t
	if err := unix.Statfs(path, &mount); err == nil && mount.Flags&unix.ST_NOEXEC != 0 {
		return errors.New("its file system is mounted with noexec: move it elsewhere")
	}
	if st, err := os.Stat(path); err == nil && st.Mode()&0o111 == 0 {
		return errors.New("it is not executable: run chmod a+rx on it")
	}
	if dir := c.firstInaccessibleDir(path); dir != path {
		return fmt.Errorf("%s cannot access %s: move the executable elsewhere, or set another `user` for the task", c.describeUser(), dir)
	}
	return fmt.Errorf("%s may not execute it: run chmod a+rx on it, or set another `user` for the task", c.describeUser())
}

// firstInaccessibleDir returns the first ancestor of path that the task's user may not enter, or
// else path.
func (c execCheck) firstInaccessibleDir(path string) string {
	target, _ := filepath.EvalSymlinks(path)
	for _, candidate := range []string{path, target} {
		for i, letter := range candidate {
			if dir := candidate[:i]; letter == '/' && dir != "" && isExecDenied(c.cred, dir) {
				return dir
			}
		}
	}
	return path
}

// isHostPath reports whether the task sees the host's own file at path. The permissions of a
// volume's parent directories on the host do not apply to its mount.
func (c execCheck) isHostPath(path string) bool { return c.view.HostPath(path) == filepath.Clean(path) }

func (c execCheck) describeUser() string {
	if c.user == "" {
		return "the agent's user"
	}
	return fmt.Sprintf("user %q", c.user)
}

func (c execCheck) abs(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(c.dir, path)
}

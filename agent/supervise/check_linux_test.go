package supervise

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// Check predicts the errors of Start.
func TestCheck(t *testing.T) {
	h := newHarness(t).startAndConnect()
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
		return path
	}
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(sh)
	if err != nil {
		t.Fatal(err)
	}
	lost := bytes.Replace(content, []byte("/ld-"), []byte("/xx-"), 1) // its loader does not exist
	if bytes.Equal(lost, content) {
		t.Log("sh is not dynamically linked")
	}
	for name, change := range map[string]func(*Spec){
		"good":                 func(*Spec) {},
		"script":               func(s *Spec) { s.Command, s.Args = write("script", "#! "+sh+" -e\nexit 0\n"), nil },
		"script for env":       func(s *Spec) { s.Command, s.Args = write("env", "#!/usr/bin/env\tsh\n"), nil },
		"no newline":           func(s *Spec) { s.Command, s.Args = write("short", "#!"+sh), nil },
		"no interpreter":       func(s *Spec) { s.Command = write("lost", "#!/no/such/python3 -u\n") },
		"relative interpreter": func(s *Spec) { s.Command, s.Dir = write("near", "#!./none\n"), dir },
		"no loader":            func(s *Spec) { s.Command, s.Args = write("foreign", string(lost)), []string{"-c", ":"} },
		"no shebang":           func(s *Spec) { s.Command = write("plain", "exit 0\n") },
		"byte order mark":      func(s *Spec) { s.Command = write("marked", "\ufeff#!"+sh+"\n") },
		"a page":               func(s *Spec) { s.Command = write("page", "<!DOCTYPE html>\n<title>404</title>\n") },
		"empty file":           func(s *Spec) { s.Command = write("empty", "") },
		"no program":           func(s *Spec) { s.Command = "/no/such" },
		"not in PATH":          func(s *Spec) { s.Command = "nosuch" },
		"no user":              func(s *Spec) { s.User = "nosuchuser" },
		"no group":             func(s *Spec) { s.User = "0:nosuchgroup" },
		"no directory":         func(s *Spec) { s.Dir = "/no/dir" },
		"no command":           func(s *Spec) { s.Command = "" },
	} {
		spec := h.sh("task", "exit 0")
		change(&spec)
		before := Check(spec)
		if err := h.tryStart(spec); fmt.Sprint(before) != fmt.Sprint(err) {
			t.Errorf("%s: the errors differ:\ncheck %v\nstart %v", name, before, err)
		}
	}
	// Check detects a foreign architecture if it can see that there is no emulator. Start always
	// does.
	spec := h.sh("task", "")
	spec.Command = write("other", elfHeader(elf.EM_S390, ""))
	before, known := Check(spec), readBinfmt(binfmtDir).complete
	err = h.tryStart(spec)
	if err != nil && !strings.Contains(err.Error(), "it is built for s390x") || before != nil && fmt.Sprint(before) != fmt.Sprint(err) || before == nil && err != nil && known {
		t.Errorf("other architecture (binfmt known: %v): the errors differ or do not name it:\ncheck %v\nstart %v", known, before, err)
	}
}

// tryStart starts a task and, on success, waits for its exit and forgets it.
func (h *harness) tryStart(spec Spec) error {
	if _, err := h.c.Start(h.ctx(), spec); err != nil {
		return err
	}
	h.awaitExit(spec.ID)
	if err := h.c.Forget(h.ctx(), spec.ID); err != nil {
		h.t.Fatal(err)
	}
	return nil
}

// Check predicts the permission errors of Start.
func TestCheckUser(t *testing.T) {
	testhost.NeedsRoot(t)
	h := newHarness(t).startAndConnect()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil { // it is created private to the test's user
		t.Fatal(err)
	}
	sh, err := exec.LookPath("sh")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"open", "closed"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for name, mode := range map[string]os.FileMode{"open": 0o755, "open/all": 0o755, "open/group": 0o754, "open/root": 0o744, "closed/all": 0o755} {
		path := filepath.Join(dir, name)
		if name != "open" {
			if err := os.WriteFile(path, []byte("#!"+sh+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(os.Chown(path, 0, 1234), os.Chmod(path, mode)); err != nil {
			t.Fatal(err)
		}
	}
	script := filepath.Join(dir, "open/script")
	if err := os.WriteFile(script, []byte("#!"+dir+"/closed/all\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(dir+"/closed/all", filepath.Join(dir, "open/link")); err != nil {
		t.Fatal(err)
	}
	noexec := "its file system is mounted with noexec: move it elsewhere"
	if err := mountNoexec(t, filepath.Join(dir, "data"), "#!"+sh+"\n"); err != nil {
		t.Log("cannot mount:", err)
		noexec = syscall.ENOENT.Error()
	}
	const mayNotEnter = `user "65534" cannot access <dir>/closed: move the executable elsewhere, or set another ` + "`user` for the task"
	for _, test := range []struct{ user, command, workDir, want string }{
		{"", "open/all", "", ""},
		{"65534", "open/all", "", ""},
		{"65534", "open/root", "", `user "65534" may not execute it: run chmod a+rx on it, or set another ` + "`user` for the task"},
		{"0", "open/root", "", ""},
		{"65534", "open/group", "", `user "65534" may not execute it: run chmod a+rx on it, or set another ` + "`user` for the task"},
		{"65534:1234", "open/group", "", ""},
		{"65534", "closed/all", "", mayNotEnter},
		{"65534", "open/link", "", mayNotEnter},
		{"65534", "open/script", "", `its interpreter "<dir>/closed/all": ` + mayNotEnter},
		{"0", "closed/all", "closed", ""},
		{"", "data/all", "", noexec},
		{"65534", "data/all", "", noexec},
		{"65534", "open/all", "closed", `user "65534" cannot access the working directory <dir>/closed: run chmod a+x on <dir>/closed, or set another ` + "`user` for the task"},
	} {
		spec := h.sh("task", "")
		spec.User, spec.Command, spec.Args = test.user, filepath.Join(dir, test.command), nil
		if test.workDir != "" {
			spec.Dir = filepath.Join(dir, test.workDir)
		}
		want := "<nil>"
		if test.want != "" {
			want = fmt.Sprintf("start task %q: run %q: %s", spec.ID, spec.Command, strings.ReplaceAll(test.want, "<dir>", dir))
		}
		before := Check(spec)
		if err := h.tryStart(spec); fmt.Sprint(before) != want || fmt.Sprint(err) != want || errors.Is(err, ErrUnrunnable) != (err != nil) {
			t.Errorf("%s as %q in %q:\nbefore %v\nstart  %v\nwant   %s", test.command, test.user, test.workDir, before, err, want)
		}
	}
	// The check's credentials must not leak to later work on the same thread.
	for range 100 {
		if isExecDenied(nil, filepath.Join(dir, "closed/all")) {
			t.Fatal("the check did not restore the process's user")
		}
	}
}

// mountNoexec mounts a noexec file system with an executable named "all".
func mountNoexec(t *testing.T, dir, content string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("cluster", dir, "tmpfs", unix.MS_NOEXEC, "size=64k,mode=755"); err != nil {
		return err
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return os.WriteFile(filepath.Join(dir, "all"), []byte(content), 0o755)
}

// Binaries for other architectures and systems are judged by the host's binfmt_misc entries.
func TestExecCheckUsesBinfmt(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"status":       "enabled\n",
		"qemu-riscv64": "enabled\ninterpreter /usr/bin/qemu-riscv64\nflags: F\noffset 0\nmagic 7f454c460201010000000000000000000200f300\nmask ffffffffffffff00fffffffffffffffffeffffff\n",
		"qemu-s390x":   "disabled\ninterpreter /usr/bin/qemu-s390x\nflags: \noffset 18\nmagic 1600\n",
		"wine":         "enabled\ninterpreter /usr/bin/wine\nflags: \nextension .exe\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	full := readBinfmt(dir)
	if !full.complete || len(full.entries) != 2 {
		t.Fatalf("binfmt table = %+v, want 2 entries", full)
	}
	own := elf.EM_X86_64
	for machine, a := range architectures {
		if a.name == runtime.GOARCH {
			own = machine
		}
	}
	if _, ok := architectures[own]; !ok || architectures[own].name != runtime.GOARCH {
		t.Fatalf("architectures lacks %s", runtime.GOARCH)
	}
	const ofOther = "it is built for s390x, but this host is " + runtime.GOARCH + ": use the build for " + runtime.GOARCH + ", or constrain the task to nodes where ${attr.cpu.arch} is s390x"
	build := "use the build for linux/" + runtime.GOARCH
	for _, test := range []struct {
		name, content string
		want          string // with a complete binfmt table
		unsure        bool   // no error with an incomplete one
	}{
		{"own", elfHeader(own, ""), "", false},
		{"unlinked", elfHeader(own, "/no/such/ld.so"), `it needs the dynamic loader "/no/such/ld.so", which this host does not have: use a build for this system, or a static build`, false},
		{"other", elfHeader(elf.EM_S390, ""), ofOther, true},
		{"emulated", elfHeader(elf.EM_RISCV, "/no/such/ld.so"), "", false},
		{"unheard", elfHeader(elf.EM_VAX, ""), "", false},
		{"broken", "\x7fELF\x02\x01\x01\x00", "", false},
		{"mac", "\xcf\xfa\xed\xfe\x07\x00\x00\x01", "it is a macOS binary: " + build, true},
		{"windows", "MZ\x90\x00", "it is a Windows binary: " + build, true},
		{"windows.exe", "MZ\x90\x00", "", false},
		{"web.gz", "\x1f\x8b\x08\x00", "it is compressed: unpack it first", true},
		{"data", "\x00\x01\x02", "", false},
		{"text", "exit 0\n", errNotExecutable.Error(), false},
		{"dos", "#!/bin/sh\r\n", "its interpreter was not found because the script has Windows line endings (CRLF): convert them to LF", false},
		{"ring", "#!./ring\n", "", false},
		{"script", "#!./other\n", `its interpreter "./other": ` + ofOther, true},
	} {
		dir := t.TempDir()
		for name, content := range map[string]string{"other": elfHeader(elf.EM_S390, ""), test.name: test.content} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		for known, f := range map[bool]binfmtTable{true: full, false: {entries: full.entries}} {
			want := test.want
			if want == "" || !known && test.unsure {
				want = "<nil>"
			}
			if got := (execCheck{dir: dir, binfmt: f}).findProblem(test.name); fmt.Sprint(got) != want {
				t.Errorf("%s (binfmt known: %v):\ngot  %v\nwant %s", test.name, known, got, want)
			}
		}
	}
}

// elfHeader returns the start of a binary for the architecture, with a loader unless that is "".
func elfHeader(machine elf.Machine, loader string) string {
	head := elf.Header64{
		Ident: [elf.EI_NIDENT]byte{0x7f, 'E', 'L', 'F', byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), byte(elf.EV_CURRENT)},
		Type:  uint16(elf.ET_EXEC), Machine: uint16(machine), Version: uint32(elf.EV_CURRENT), Phoff: 64, Ehsize: 64, Phentsize: 56, Phnum: 1,
	}
	part := elf.Prog64{Type: uint32(elf.PT_NOTE)}
	if loader != "" {
		part = elf.Prog64{Type: uint32(elf.PT_INTERP), Off: 64 + 56, Filesz: uint64(len(loader) + 1)}
	}
	var b bytes.Buffer
	for _, v := range []any{head, part, []byte(loader + "\x00")} {
		binary.Write(&b, binary.LittleEndian, v)
	}
	return b.String()
}

// 32-bit binaries have different headers, and some are big-endian.
func TestReadELF32(t *testing.T) {
	const loader = "/lib/ld.so"
	var text bytes.Buffer
	head := elf.Header32{Ident: [elf.EI_NIDENT]byte{0x7f, 'E', 'L', 'F', byte(elf.ELFCLASS32), byte(elf.ELFDATA2MSB)}, Machine: uint16(elf.EM_ARM), Phoff: 52, Phentsize: 32, Phnum: 2}
	parts := [2]elf.Prog32{{Type: uint32(elf.PT_LOAD)}, {Type: uint32(elf.PT_INTERP), Off: 52 + 2*32, Filesz: uint32(len(loader)) + 1}}
	for _, part := range []any{head, parts, []byte(loader + "\x00")} {
		if err := binary.Write(&text, binary.BigEndian, part); err != nil {
			t.Fatal(err)
		}
	}
	if machine, have, err := readELF(bytes.NewReader(text.Bytes())); machine != elf.EM_ARM || have != loader || err != nil {
		t.Errorf("readELF = %v, %q, %v; want ARM and %q", machine, have, err, loader)
	}
}

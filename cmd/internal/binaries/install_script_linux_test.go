package binaries

import (
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// installHost runs install.sh, as `make release` fills it in, with a simulated uname.
type installHost struct {
	server          *releaseServer
	root            string // has the directories bin, tmp and stubs
	system, machine string
}

func newInstallHost(t *testing.T) *installHost {
	for _, program := range []string{"curl", "openssl"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs", program)
		}
	}
	h := &installHost{server: newReleaseServer(t), root: filepath.Join(t.TempDir(), "with space"), system: "Linux", machine: "x86_64"}
	uname := "#!/bin/sh\ncase $1 in -s) echo \"$SYSTEM\" ;; -m) echo \"$MACHINE\" ;; esac\n"
	for _, dir := range []string{"bin", "tmp", "stubs"} {
		if err := os.MkdirAll(filepath.Join(h.root, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(h.root, "stubs/uname"), []byte(uname), 0o755); err != nil {
		t.Fatal(err)
	}
	return h
}

func (h *installHost) script(t *testing.T) string {
	text, err := os.ReadFile("../../../install.sh")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Replace(string(text), "\nversion=\npublic_key=\n", "\nversion=1.2.3\npublic_key="+h.server.publicKey+"\n", 1)
}

// command pipes the script to sh, as users do.
func (h *installHost) command(script string) *exec.Cmd {
	cmd := exec.Command("sh")
	cmd.Stdin = strings.NewReader(script)
	cmd.Env = []string{
		"PATH=" + h.root + "/stubs:" + os.Getenv("PATH"), "TMPDIR=" + h.root + "/tmp", "SYSTEM=" + h.system, "MACHINE=" + h.machine,
		"CLUSTER_RELEASE_URL=" + h.server.url, "CLUSTER_INSTALL_DIR=" + h.root + "/bin",
	}
	return cmd
}

func (h *installHost) run(t *testing.T) (string, error) {
	out, err := h.command(h.script(t)).CombinedOutput()
	return string(out), err
}

func (h *installHost) preinstall(t *testing.T, content string) {
	if err := os.WriteFile(filepath.Join(h.root, "bin/cluster"), []byte(content), 0o755); err != nil {
		t.Fatal(err)
	}
}

// expectBinary checks the installed binary, and that no other file remains.
func (h *installHost) expectBinary(t *testing.T, want string) {
	t.Helper()
	if got, err := os.ReadFile(filepath.Join(h.root, "bin/cluster")); string(got) != want {
		t.Errorf("the installed binary is %q (%v), want %q", got, err, want)
	}
	bin, err1 := os.ReadDir(filepath.Join(h.root, "bin"))
	tmp, err2 := os.ReadDir(filepath.Join(h.root, "tmp"))
	if err := errors.Join(err1, err2); err != nil || len(bin) != 1 || len(tmp) != 0 {
		t.Errorf("found %v and the temporary files %v (%v), want only the binary", bin, tmp, err)
	}
}

func TestInstallScriptPicksThePlatform(t *testing.T) {
	for uname, want := range map[string]string{
		"Linux x86_64": "linux_amd64", "Linux aarch64": "linux_arm64", "Linux armv7l": "linux_armv7",
		"Darwin arm64": "darwin_arm64", "Darwin x86_64": "darwin_amd64",
	} {
		h := newInstallHost(t)
		h.system, h.machine, _ = strings.Cut(uname, " ")
		if out, err := h.run(t); err != nil || !strings.Contains(out, "Installed cluster 1.2.3") {
			t.Errorf("%s: %v:\n%s", uname, err, out)
		}
		h.expectBinary(t, fakeBinary(want))
	}
	for uname, want := range map[string]string{"Linux armv6l": "no binary for the architecture armv6l", "FreeBSD amd64": "supports Linux and macOS"} {
		h := newInstallHost(t)
		h.system, h.machine, _ = strings.Cut(uname, " ")
		if out, err := h.run(t); err == nil || !strings.Contains(out, want) || len(h.server.requests()) > 0 {
			t.Errorf("%s: %v after the requests %v, want an error with %q:\n%s", uname, err, h.server.requests(), want, out)
		}
	}
}

func TestInstallScriptReplacesAnOlderVersionOnce(t *testing.T) {
	h := newInstallHost(t)
	h.preinstall(t, fakeBinary("old"))
	for _, want := range []string{"Installed cluster 1.2.3", "1.2.3 is already installed"} {
		if out, err := h.run(t); err != nil || !strings.Contains(out, want) {
			t.Fatalf("%v, want success with %q:\n%s", err, want, out)
		}
		h.expectBinary(t, fakeBinary("linux_amd64"))
	}
	if got := slices.DeleteFunc(h.server.requests(), func(name string) bool { return name != amd64Binary }); len(got) != 1 {
		t.Errorf("the binary was downloaded %d times, want 1", len(got))
	}
}

func TestInstallScriptRefusesBadFiles(t *testing.T) {
	for name, c := range badReleases {
		t.Run(name, func(t *testing.T) {
			h := newInstallHost(t)
			h.preinstall(t, fakeBinary("old"))
			c.alter(t, h.server)
			if out, err := h.run(t); err == nil || !strings.Contains(out, c.script) {
				t.Errorf("%v, want an error with %q:\n%s", err, c.script, out)
			}
			h.expectBinary(t, fakeBinary("old"))
		})
	}
}

func TestInstallScriptKeepsAnotherProgram(t *testing.T) {
	for _, content := range []string{"Graphviz has a program of this name", "#!/bin/sh\nexec go run " + ModulePath + "/cmd/cluster\n"} {
		h := newInstallHost(t)
		h.preinstall(t, content)
		if out, err := h.run(t); err == nil || !strings.Contains(out, "is another program") {
			t.Errorf("%v, want an error about the other program:\n%s", err, out)
		}
		h.expectBinary(t, content)
	}
}

func TestInstallScriptCreatesAReadableDirectory(t *testing.T) {
	for _, dir := range []string{"new", "~/new"} {
		h := newInstallHost(t)
		cmd := h.command("umask 077\n" + h.script(t))
		cmd.Dir, cmd.Env = h.root, append(cmd.Env, "HOME="+h.root, "CLUSTER_INSTALL_DIR="+dir)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "/with space/new to the front of your PATH") {
			t.Fatalf("%s: %v, want advice with the absolute path:\n%s", dir, err, out)
		}
		if info, err := os.Stat(filepath.Join(h.root, "new")); err != nil || info.Mode().Perm() != 0o755 {
			t.Errorf("%s: got %v, %v; want mode 0755", dir, info, err)
		}
	}
}

func TestInstallScriptOmitsTheMirrorsPassword(t *testing.T) {
	h := newInstallHost(t)
	h.server.url = strings.Replace(h.server.url, "://", "://user:secret@", 1)
	delete(h.server.files, amd64Binary)
	if out, err := h.run(t); err == nil || !strings.Contains(out, "cannot download") || strings.Contains(out, "secret") {
		t.Errorf("%v, want an error without the password:\n%s", err, out)
	}
}

func TestInstallScriptKeepsTheOldBinaryIfTheNewOneDoesNotRun(t *testing.T) {
	h := newInstallHost(t)
	h.preinstall(t, fakeBinary("old"))
	h.server.files[amd64Binary] = "#!/bin/sh\nexit 1\n"
	h.server.sign(t)
	if out, err := h.run(t); err == nil || !strings.Contains(out, "does not run") {
		t.Errorf("%v, want an error about the binary:\n%s", err, out)
	}
	h.expectBinary(t, fakeBinary("old"))
}

func TestIncompleteInstallScriptDoesNothing(t *testing.T) {
	h := newInstallHost(t)
	h.preinstall(t, fakeBinary("old"))
	script := strings.TrimSpace(h.script(t))
	for end := range len(script) {
		if script[end] == '\n' || end%61 == 0 {
			_ = h.command(script[:end]).Run() // most prefixes are syntax errors
		}
	}
	if got := h.server.requests(); len(got) > 0 {
		t.Errorf("requests = %v, want none", got)
	}
	h.expectBinary(t, fakeBinary("old"))
	if out, err := h.command(script).CombinedOutput(); err != nil {
		t.Errorf("the complete script: %v:\n%s", err, out)
	}
	h.expectBinary(t, fakeBinary("linux_amd64"))
}

func TestInterruptedInstallScriptLeavesNothing(t *testing.T) {
	h := newInstallHost(t)
	h.preinstall(t, fakeBinary("old"))
	downloading := make(chan struct{})
	h.server.handlers[amd64Binary] = func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "#!/bin/sh\n")
		w.(http.Flusher).Flush()
		close(downloading)
		<-r.Context().Done()
	}
	cmd := h.command(h.script(t))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	select {
	case <-downloading:
	case err := <-exited:
		t.Fatalf("the script exited before the download: %v", err)
	}
	if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := <-exited; err == nil {
		t.Error("the interrupted script reported success")
	}
	h.expectBinary(t, fakeBinary("old"))
}

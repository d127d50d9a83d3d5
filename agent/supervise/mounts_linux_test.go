package supervise

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// A task and its exec commands see its mounts, and other processes do not.
func TestMounts(t *testing.T) {
	testhost.NeedsNamespaces(t)
	h := newHarness(t, func(*harness) {}).startAndConnect()
	dir := t.TempDir()
	for _, name := range []string{"data/kept", "fixed", "own/data", "own/fixed"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	own := filepath.Join(dir, "own")
	spec := h.sh("db", "cd "+own+"; ls data >data/seen; touch fixed/x 2>data/refused; exec sleep 1000")
	spec.Mounts = []Mount{{Source: filepath.Join(dir, "data"), Target: own + "/data"}, {Source: filepath.Join(dir, "fixed"), Target: own + "/fixed", ReadOnly: true}}
	h.start(spec)
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(dir, "data", name))
		return string(text)
	}
	h.eventually("the task's output file", func() bool { return strings.HasSuffix(read("refused"), "\n") })
	if !strings.Contains(read("seen"), "kept") || !strings.Contains(read("refused"), "Read-only") {
		t.Errorf("the task read %q and its write failed with %q, want \"kept\" and a read-only error", read("seen"), read("refused"))
	}
	if entries, err := os.ReadDir(own + "/data"); err != nil || len(entries) > 0 {
		t.Errorf("the mount is visible on the host: %v %v", entries, err)
	}
	within := h.sh("db", "echo here >"+own+"/data/errand")
	within.Stdout, within.Stderr = Output{}, Output{}
	null := os.DevNull
	if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &within, ExecID: 1, Files: [3]string{null, null, null}}); err != nil {
		t.Fatal(err)
	}
	h.eventually("the exec command's output file", func() bool { return read("errand") == "here\n" })
	spec.ID, spec.Mounts[0].Source = "other", filepath.Join(dir, "gone")
	if _, err := h.c.Start(h.ctx(), spec); err == nil || !strings.Contains(err.Error(), "gone") {
		t.Errorf("missing volume: error = %v, want one that names it", err)
	}
	if err := h.c.Kill(h.ctx(), "db"); err != nil {
		t.Fatal(err)
	}
	h.pollExit("db")
}

// A task of another user can use a command and a working directory in a mount, although the mount's
// source is inaccessible to that user.
func TestExecutableInMount(t *testing.T) {
	testhost.NeedsNamespaces(t)
	h := newHarness(t, func(*harness) {}).startAndConnect()
	volume, path := filepath.Join(h.rc.Dir, "volume"), filepath.Join(h.logs, "app")
	for _, dir := range []string{volume, volume + "/data", path} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{"run": "#!" + path + "/sh\npwd\nexec sleep 1000\n", "lost": "#!" + path + "/none\n"} {
		if err := os.WriteFile(filepath.Join(volume, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("/bin/sh", volume+"/sh"); err != nil {
		t.Fatal(err)
	}
	spec := h.sh("web", "")
	spec.User, spec.Command, spec.Args, spec.Dir, spec.Mounts = "65534", path+"/run", nil, path+"/data", []Mount{{Source: volume, Target: path}}
	if err := Check(spec); err != nil {
		t.Error(err)
	}
	h.start(spec)
	h.waitForOutput("web", path+"/data\n")
	within, null := spec, os.DevNull
	within.Command, within.Args, within.Mounts = path+"/sh", []string{"-c", "exit"}, nil
	if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &within, ExecID: 1, Files: [3]string{null, null, null}}); err != nil {
		t.Error(err)
	}
	lost := spec
	lost.ID, lost.Command = "lost", path+"/lost"
	before := Check(lost)
	if err := h.tryStart(lost); !errors.Is(err, ErrUnrunnable) || !strings.Contains(err.Error(), "its interpreter") || before == nil || before.Error() != err.Error() {
		t.Errorf("missing interpreter: want the same ErrUnrunnable from both:\ncheck %v\nstart %v", before, err)
	}
	if err := h.c.Kill(h.ctx(), "web"); err != nil {
		t.Fatal(err)
	}
	h.pollExit("web")
}

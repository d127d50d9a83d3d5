package supervise

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/testhost"
)

// newNetNamespace returns the file of a network namespace with only loopback, which is removed
// after the test.
func newNetNamespace(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "net")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	var err error
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			err = unix.Mount("/proc/thread-self/ns/net", file, "", unix.MS_BIND, "")
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(file, unix.MNT_DETACH) })
	return file
}

// A task and its exec commands get the configured network, hostname and files, also after a
// supervisor crash.
func TestNetwork(t *testing.T) {
	testhost.NeedsNamespaces(t)
	h := newHarness(t, func(*harness) {}).startAndConnect()
	dir := t.TempDir()
	hosts, resolv := filepath.Join(dir, "hosts"), filepath.Join(dir, "resolv")
	os.WriteFile(hosts, []byte("10.0.0.1 friend\n"), 0o644)
	os.WriteFile(resolv, []byte("nameserver 10.0.0.2\n"), 0o644)
	const check = "{ readlink /proc/self/ns/net; uname -n; cat /etc/hosts /etc/resolv.conf; ls /run/systemd/resolve /run/nscd 2>/dev/null | grep sock; } >"
	spec := h.sh("web", check+dir+"/task.new; mv "+dir+"/task.new "+dir+"/task; exec sleep 1000")
	spec.Network = Network{Namespace: newNetNamespace(t), Hostname: "web-1", Hosts: hosts, Resolv: resolv}
	h.start(spec)
	read := func(name string) []string {
		var text []byte
		h.eventually("what "+name+" sees", func() bool {
			text, _ = os.ReadFile(filepath.Join(dir, name))
			return len(text) > 0
		})
		return strings.Split(strings.TrimSpace(string(text)), "\n")
	}
	seen := read("task")
	own, _ := os.Readlink("/proc/self/ns/net")
	if len(seen) != 4 || seen[0] == own || seen[1] != "web-1" || seen[2] != "10.0.0.1 friend" || seen[3] != "nameserver 10.0.0.2" {
		t.Errorf("the task sees %q, want its own namespace, host name, hosts file and resolver", seen)
	}
	run := func(name string) {
		t.Helper()
		within := h.sh("web", check+dir+"/new; mv "+dir+"/new "+dir+"/"+name)
		within.Stdout, within.Stderr = Output{}, Output{}
		if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &within, ExecID: 1, Files: [3]string{os.DevNull, os.DevNull, os.DevNull}}); err != nil {
			t.Fatal(err)
		}
		if there := read(name); strings.Join(there, "\n") != strings.Join(seen, "\n") {
			t.Errorf("%s sees %q, want the same as the task, %q", name, there, seen)
		}
	}
	run("command")
	h.crash()
	h.startAndConnect()
	run("later")

	spec.ID, spec.Network.Namespace = "lost", filepath.Join(dir, "hosts")
	if _, err := h.c.Start(h.ctx(), spec); err == nil || !strings.Contains(err.Error(), "it no longer exists") {
		t.Errorf("removed network: error = %v, want \"no longer exists\"", err)
	}
}

// A task must not hold another allocation's network namespace, which could then not be removed.
func TestTaskDoesNotPinOtherNetworks(t *testing.T) {
	testhost.NeedsNamespaces(t)
	dir := filepath.Join(t.TempDir(), "two words")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	var files []string
	for _, id := range []string{"11111111-2222-4333-8444-555555555555", "11111111-2222-4333-8444-666666666666"} {
		file := filepath.Join(dir, id)
		files = append(files, file)
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mount(newNetNamespace(t), file, "", unix.MS_BIND, ""); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { unix.Unmount(file, unix.MNT_DETACH) })
	}
	h := newHarness(t).startAndConnect()
	spec := h.sh("web", "cat /proc/self/mountinfo; echo end")
	spec.Network.Namespace = files[0]
	h.start(spec)
	h.waitForOutput("web", "end\n")
	if logged := h.stdout("web"); strings.Contains(logged, "11111111") {
		t.Errorf("the task has another allocation's network mounted:\n%s", logged)
	}
	for _, file := range files {
		var s unix.Statfs_t
		if err := unix.Statfs(file, &s); err != nil || s.Type != unix.NSFS_MAGIC {
			t.Errorf("%s is no longer mounted on the host: %v", file, err)
		}
	}
}

// The client reports that its supervisor is too old to support networks.
func TestOldSupervisor(t *testing.T) {
	c := &Client{hello: hello{Mounts: true}}
	_, err := c.Start(t.Context(), Spec{ID: "web", Command: "true", Network: Network{Hostname: "web"}})
	for _, err := range []error{err, c.Networks()} {
		if err == nil || !strings.Contains(err.Error(), "restart it") {
			t.Error(err)
		}
	}
}

// A task keeps its own files when the host's are replaced, as DHCP clients and systemd-resolved do,
// and does not see the latter's socket. The test's host has a private /etc and /run.
func TestNameFilesSurviveReplacement(t *testing.T) {
	testhost.NeedsNamespaces(t)
	for name, resolv := range map[string]string{"file": "/etc/resolv.conf", "elsewhere": "/etc/run/resolv", "systemd-resolved": "/run/systemd/resolve/stub-resolv.conf"} {
		t.Run(name, func(t *testing.T) { testNameFilesSurviveReplacement(t, resolv) })
	}
}

func testNameFilesSurviveReplacement(t *testing.T, resolv string) {
	h := newHarness(t)
	dir := t.TempDir()
	machine := filepath.Join(dir, "machine")
	script := `#!/bin/sh
exec unshare -m sh -c '
	mount -t tmpfs tmpfs /etc && mount -t tmpfs tmpfs /run && echo machine >/etc/hosts && mkdir -p ${1%/*} && echo machine >$1 || exit 1
	[ $1 = /etc/resolv.conf ] || ln -s ..$1 /etc/resolv.conf
	touch ${1%/*}/socket
	exec "$0"' ` + h.rc.Executable + " " + resolv + "\n"
	if err := os.WriteFile(machine, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	program := h.rc.Executable
	h.rc.Executable = machine
	h.launch()
	h.rc.Executable = program
	h.connect()
	own := filepath.Join(dir, "own")
	if err := os.WriteFile(own, []byte("own\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	task := h.sh("task", "while :; do cat /etc/hosts /etc/resolv.conf; ls /run/systemd/resolve 2>/dev/null | grep socket; read line <"+dir+"/next; done")
	task.Network = Network{Hosts: own, Resolv: own}
	if err := unix.Mkfifo(dir+"/next", 0o600); err != nil {
		t.Fatal(err)
	}
	h.start(task)
	h.waitForOutput("task", "own\nown\n")
	h.start(h.sh("machine", "for f in /etc/hosts "+resolv+"; do echo new >/etc/x; mv /etc/x $f; done; cat /etc/hosts /etc/resolv.conf"))
	h.waitForOutput("machine", "new\nnew\n")
	h.eventually("the task's DNS files to be mounted again", func() bool {
		next, err := os.OpenFile(dir+"/next", os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		next.WriteString("\n")
		next.Close()
		logged := h.stdout("task")
		return strings.HasSuffix(logged, strings.Repeat("own\n", 4)) && strings.Count(logged, "own\n") >= 6
	})
	if logged := h.stdout("task"); strings.Contains(logged, "socket") {
		t.Errorf("the task sees the host's name service socket: %s", logged)
	}
}

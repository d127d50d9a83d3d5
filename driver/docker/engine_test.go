//go:build linux

package docker

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/internal/testhost"
)

// probeImage is the image that test tasks run. Every test dockerd has it.
const probeImage = "cluster.test/probe:1"

// dockerd is a private Docker Engine with its own directory and bridge.
type dockerd struct {
	dir    string
	args   []string
	cmd    *exec.Cmd
	exited chan struct{}
}

// sharedDockerd is the engine that most tests use. TestMain stops it.
var sharedDockerd struct {
	sync.Mutex
	engine *dockerd
	err    error
}

func TestMain(m *testing.M) {
	code := m.Run()
	if sharedDockerd.engine != nil {
		if err := sharedDockerd.engine.destroy(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}

// testTimeout limits every wait in these tests.
const testTimeout = 90 * time.Second

// sharedEngine returns the endpoint of a running engine that has the probe image.
func sharedEngine(t *testing.T) string {
	t.Helper()
	sharedDockerd.Lock()
	defer sharedDockerd.Unlock()
	if sharedDockerd.engine == nil && sharedDockerd.err == nil {
		sharedDockerd.engine = newDockerd(t, false)
	}
	return sharedDockerd.engine.endpoint()
}

// needsBridge skips the test if the host could not create a bridge for the shared engine.
func needsBridge(t *testing.T) {
	t.Helper()
	if slices.Contains(sharedDockerd.engine.args, "none") {
		t.Skip("needs a network bridge for the Docker engine")
	}
}

// newDockerd starts an engine. With liveRestore, containers keep running while it is down.
func newDockerd(t *testing.T, liveRestore bool) *dockerd {
	t.Helper()
	testhost.NeedsRoot(t)
	if _, err := exec.LookPath("dockerd"); err != nil {
		t.Skip("dockerd is not installed")
	}
	dir, err := os.MkdirTemp("", "dockerd")
	if err != nil {
		t.Fatal(err)
	}
	d := &dockerd{dir: dir}
	d.args = []string{
		"--data-root", d.path("data"), "--exec-root", d.path("exec"), "--pidfile", d.path("pid"), "--host", d.endpoint(),
		"--iptables=false", "--ip6tables=false", "--bridge", d.createBridge(t),
	}
	if liveRestore {
		d.args = append(d.args, "--live-restore")
	}
	d.start(t)
	d.importProbeImage(t)
	return d
}

func (d *dockerd) path(name string) string { return filepath.Join(d.dir, name) }
func (d *dockerd) endpoint() string        { return "unix://" + d.path("sock") }

// createBridge creates a bridge with an unused subnet and returns its name, or "none" if that
// fails. Concurrent tests may pick the same subnet, which would break both bridges, so it checks
// again after assigning the address.
func (d *dockerd) createBridge(t *testing.T) string {
	name := "ct" + d.dir[max(0, len(d.dir)-8):]
	if out, err := exec.Command("ip", "link", "add", name, "type", "bridge").CombinedOutput(); err != nil {
		t.Logf("no bridge: %s", out)
		return "none"
	}
	for range 20 {
		address := fmt.Sprintf("172.%d.%d.1/24", 18+rand.IntN(14), rand.IntN(256))
		if exec.Command("ip", "addr", "add", address, "dev", name).Run() != nil {
			continue
		}
		if exec.Command("ip", "link", "set", name, "up").Run() == nil && isOnlyInSubnet(t, address) {
			return name
		}
		exec.Command("ip", "addr", "del", address, "dev", name).Run()
	}
	return "none"
}

// isOnlyInSubnet reports whether exactly one interface has an address in the subnet of address.
func isOnlyInSubnet(t *testing.T, address string) bool {
	t.Helper()
	_, network, err := net.ParseCIDR(address)
	if err != nil {
		t.Fatal(err)
	}
	taken, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	var exists int
	for _, a := range taken {
		if other, ok := a.(*net.IPNet); ok && network.Contains(other.IP) {
			exists++
		}
	}
	return exists == 1
}

// start runs dockerd and waits until it responds.
func (d *dockerd) start(t *testing.T) {
	t.Helper()
	log, err := os.OpenFile(d.path("log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	d.cmd = exec.Command("dockerd", d.args...)
	d.cmd.Stdout, d.cmd.Stderr = log, log
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := d.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	d.exited = exited
	go func(cmd *exec.Cmd) {
		cmd.Wait()
		close(exited)
	}(d.cmd)
	api := d.api(t)
	drivertest.Await(t, "dockerd answers", func() bool {
		select {
		case <-exited:
			content, _ := os.ReadFile(d.path("log"))
			t.Fatalf("dockerd exited:\n%s", content[max(0, len(content)-4000):])
		default:
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // it accepts connections before it responds
		defer cancel()
		_, err := api.Ping(ctx, client.PingOptions{})
		return err == nil
	})
}

// stop stops dockerd gracefully. After a timeout, it kills dockerd and returns an error.
func (d *dockerd) stop() error {
	syscall.Kill(d.cmd.Process.Pid, syscall.SIGTERM)
	select {
	case <-d.exited:
		return nil
	case <-time.After(testTimeout):
	}
	syscall.Kill(d.cmd.Process.Pid, syscall.SIGKILL)
	<-d.exited
	content, _ := os.ReadFile(d.path("log"))
	return fmt.Errorf("dockerd did not end in %v:\n%s", testTimeout, content[max(0, len(content)-4000):])
}

func (d *dockerd) mustStop(t *testing.T) {
	t.Helper()
	if err := d.stop(); err != nil {
		t.Fatal(err)
	}
}

// destroy stops dockerd, its containerd and all containers, and removes its files.
func (d *dockerd) destroy() error {
	err := d.stop()
	pids, _ := filepath.Glob(d.path("exec/containerd/containerd.pid"))
	for _, path := range pids {
		content, _ := os.ReadFile(path)
		var pid int
		if fmt.Sscan(string(content), &pid); pid > 1 {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
	shims, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, path := range shims {
		var pid int
		content, _ := os.ReadFile(path)
		fmt.Sscanf(path, "/proc/%d/", &pid)
		if pid > 1 && bytes.Contains(content, []byte("containerd-shim")) && bytes.Contains(content, []byte(d.dir+"/")) {
			syscall.Kill(pid, syscall.SIGKILL) // belongs to a container left by a failed test
		}
	}
	exec.Command("sh", "-c", `awk -v d="$1" 'index($2, d) == 1 {print $2}' /proc/mounts | sort -r | xargs -r umount -l`, "sh", d.dir).Run()
	exec.Command("ip", "link", "del", "ct"+d.dir[max(0, len(d.dir)-8):]).Run()
	os.RemoveAll(d.dir)
	return err
}

func (d *dockerd) api(t testing.TB) *client.Client {
	t.Helper()
	api, err := client.New(client.WithHost(d.endpoint()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { api.Close() })
	return api
}

func (d *dockerd) importProbeImage(t *testing.T) {
	t.Helper()
	importImage(t, d.api(t), probeImage)
}

func importImage(t testing.TB, api *client.Client, name string) {
	t.Helper()
	content, err := os.ReadFile(drivertest.Probe(t))
	if err != nil {
		t.Fatal(err)
	}
	var image bytes.Buffer
	w := tar.NewWriter(&image)
	w.WriteHeader(&tar.Header{Name: "probe", Mode: 0o755, Size: int64(len(content)), Typeflag: tar.TypeReg})
	w.Write(content)
	for name, text := range map[string]string{"etc/passwd": "prober:x:1000:1000::/:\n", "etc/group": "probers:x:1000:\n"} {
		w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(text)), Typeflag: tar.TypeReg})
		io.WriteString(w, text)
	}
	w.WriteHeader(&tar.Header{Name: "tmp", Mode: 0o1777, Typeflag: tar.TypeDir})
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	result, err := api.ImageImport(ctx, client.ImageImportSource{Source: &image, SourceName: "-"}, name, client.ImageImportOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer result.Close()
	if _, err := io.Copy(io.Discard, result); err != nil {
		t.Fatal(err)
	}
}

func newTestDriver(t *testing.T, c Config) *Driver {
	t.Helper()
	d, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.engine.api().Close() })
	return d
}

// testOptions returns the default options with the given endpoint.
func testOptions(endpoint string) Options {
	o := DefaultOptions()
	o.Endpoint = endpoint
	return o
}

// setProbeCommand configures the task to run the probe.
func setProbeCommand(task *driver.Task, args ...string) {
	list := make([]any, len(args))
	for i := range args {
		list[i] = args[i]
	}
	task.Config = map[string]any{"image": probeImage, "command": "/probe", "args": list}
}

// probeTask returns a task that runs the probe and is destroyed when the test ends.
func probeTask(t *testing.T, d *Driver, args ...string) driver.Task {
	t.Helper()
	task := drivertest.Task(t, "web")
	setProbeCommand(&task, args...)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := d.Destroy(ctx, task.ID); err != nil {
			t.Errorf("destroy during cleanup: %v", err)
		}
	})
	return task
}

func TestConformance(t *testing.T) {
	endpoint := sharedEngine(t)
	var mu sync.Mutex // guards dirs
	dirs := map[string]string{}
	drivertest.Test(t, drivertest.Config{
		Parallel: true,
		Open: func(t *testing.T) driver.Driver {
			if t.Name() == "TestConformance/Rotation" {
				testhost.Slow(t)
			}
			mu.Lock()
			defer mu.Unlock()
			if dirs[t.Name()] == "" {
				dirs[t.Name()] = t.TempDir()
			}
			return newTestDriver(t, Config{Options: testOptions(endpoint), Dir: dirs[t.Name()]})
		},
		Command:  setProbeCommand,
		Terminal: func(task *driver.Task) { task.Config["tty"] = true },
	})
}

func TestPausedContainerIsNotUnhealthy(t *testing.T) {
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	task := probeTask(t, d, "serve")
	task.Config["healthchecks"] = map[string]any{"test": []any{"CMD", task.Config["command"], "exit", "0"}, "interval": "1h"}
	if err := errors.Join(d.Start(t.Context(), task, nil), d.Freeze(t.Context(), task.ID, true), d.Freeze(t.Context(), task.ID, false)); err != nil {
		t.Fatal(err)
	}
	if health, err := d.Examine(t.Context(), task.ID); err != nil || health.Status != cluster.CheckPending {
		t.Errorf("health = %+v, %v; want it pending until the next probe", health, err)
	}
}

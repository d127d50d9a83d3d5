package projectdriver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/api"
)

// envReplace makes the test binary replace its own file.
const envReplace = "CLUSTER_TEST_REPLACE_BINARY"

// The test binary is also the task, which prints what it can see and do.
func TestMain(m *testing.M) {
	if os.Getenv(envReplace) != "" {
		if err := errors.Join(os.Remove(os.Args[0]), os.WriteFile(os.Args[0], []byte("newer"), 0o755)); err != nil {
			panic(err)
		}
	}
	if !slices.Equal(os.Args[1:], syncjob.Command()) {
		os.Exit(m.Run())
	}
	fmt.Println("user", os.Getuid(), "env", os.Environ())
	filepath.WalkDir("/", func(name string, entry fs.DirEntry, err error) error {
		if name == "/proc" || name == "/dev" {
			return fs.SkipDir
		}
		if err == nil && !entry.IsDir() && !strings.Contains(name, ".so.") {
			fmt.Println("file", name)
		}
		return nil
	})
	for _, dir := range []string{"/", syncjob.SourceDir, socketDir, "/sys", syncjob.TempDir} {
		if os.WriteFile(filepath.Join(dir, "new"), nil, 0o600) == nil {
			fmt.Println("writable", dir)
		}
	}
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&net.FlagUp != 0 {
			fmt.Println("interface", i.Name)
		}
	}
	status, _ := os.ReadFile("/proc/self/status")
	fmt.Println("no capabilities", strings.Contains(string(status), "CapBnd:\t0000000000000000"))
	_, err := net.Dial("unix", strings.TrimPrefix(os.Getenv("CLUSTER_ADDR"), "unix://"))
	fmt.Println("socket", err)
	var spec api.ProjectRunSpec
	text, _ := os.ReadFile(syncjob.SpecFile)
	fmt.Println("spec", json.Unmarshal(text, &spec), spec.Project)
}

// fakeSupervisor runs nothing. A task exits when it is killed.
type fakeSupervisor struct {
	rawexec.Processes
	driver  *Driver
	started []rawexec.Process
	killed  chan struct{}
}

func (*fakeSupervisor) Boxes() error                         { return nil }
func (*fakeSupervisor) Forget(context.Context, string) error { return nil }

func (f *fakeSupervisor) Start(_ context.Context, p rawexec.Process) error {
	f.started = append(f.started, p)
	return nil
}

func (f *fakeSupervisor) Kill(_ context.Context, id string) error {
	select {
	case f.killed <- struct{}{}:
	default:
	}
	f.driver.Tasks.Ended(id, driver.Exit{Signal: 9})
	return nil
}

func (f *fakeSupervisor) List(context.Context) (all []rawexec.Status, _ error) {
	for _, p := range f.started {
		if len(f.killed) == 0 {
			all = append(all, rawexec.Status{ID: p.ID})
		}
	}
	return all, nil
}

// newTestDriver returns a driver whose servers have one run, and that run's task.
func newTestDriver(t *testing.T, input api.ProjectRunInput) (*Driver, *fakeSupervisor, driver.Task) {
	testhost.NeedsNamespaces(t)
	t.Parallel()
	alloc := cluster.ID{1}
	servers := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("alloc") == alloc.String() {
			json.NewEncoder(w).Encode(input)
		}
	}))
	t.Cleanup(servers.Close)
	client, err := api.New(api.Config{Address: servers.URL})
	check(t, err)
	supervisor := &fakeSupervisor{killed: make(chan struct{}, 1)}
	supervisor.driver = New(Config{Dir: filepath.Join(t.TempDir(), "runs"), Processes: supervisor, Fetcher: artifact.New(artifact.Config{}), Logger: slog.New(slog.DiscardHandler)})
	supervisor.driver.SetAPI(client)
	return supervisor.driver, supervisor, driver.Task{ID: alloc.String() + "/sync/1", AllocID: alloc, Namespace: "prod", SecretsDir: t.TempDir(),
		Env: map[string]string{"CLUSTER_TOKEN": "identity", "NOMAD_DC": "dc1"}}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expectNoFiles(t *testing.T, d *Driver) {
	t.Helper()
	if left, _ := os.ReadDir(d.config.Dir); len(left) > 0 {
		t.Errorf("files are left: %v", left)
	}
}

// runContainer runs a process as the supervisor does, but without cgroups, and returns its output.
func runContainer(t *testing.T, p rawexec.Process) string {
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	check(t, err)
	defer output.Close()
	attr := &syscall.ProcAttr{Files: []uintptr{output.Fd(), output.Fd(), output.Fd()}, Sys: &syscall.SysProcAttr{Setsid: true}}
	container.OnLockedThread(func() {
		var launcher *container.Launcher
		isolation := container.Isolation{Box: p.Box, Mounts: p.Mounts, Network: container.Network(p.Network)}
		if launcher, err = isolation.CreateContainer(container.Program{Command: p.Command, Args: p.Args, Env: p.Env, Dir: p.Dir, User: p.User}, attr); err != nil {
			return
		}
		defer launcher.Close()
		var pid int
		if pid, err = syscall.ForkExec(launcher.Path, []string{p.Command}, attr); err == nil {
			err = launcher.WaitStarted()
			process, _ := os.FindProcess(pid)
			process.Wait()
		}
	})
	check(t, err)
	text, err := os.ReadFile(output.Name())
	check(t, err)
	return string(text)
}

func TestContainerHasNothingOfTheNode(t *testing.T) {
	d, supervisor, task := newTestDriver(t, api.ProjectRunInput{Spec: api.ProjectRunSpec{Project: "shop"}, Files: map[string]string{"conf/app.env": "A=1"}})
	socket := filepath.Join(task.SecretsDir, cluster.TaskAPISocket)
	listener, err := net.Listen("unix", socket)
	check(t, err)
	defer listener.Close()
	check(t, errors.Join(os.Chmod(socket, 0o666), os.Chmod(task.SecretsDir, 0o777)))
	for range 2 {
		check(t, d.Start(t.Context(), task, nil))
	}
	if len(supervisor.started) != 1 {
		t.Fatalf("the task was started %d times", len(supervisor.started))
	}
	want := `user 65534 env [CLUSTER_ADDR=unix:///run/cluster/api.sock CLUSTER_NAMESPACE=prod CLUSTER_TOKEN=identity HOME=/tmp TMPDIR=/tmp PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin]
file /cluster
file /run/cluster/api.sock
file /run/project.json
file /source/conf/app.env
writable /tmp
interface lo
no capabilities true
socket <nil>
spec <nil> shop
`
	if got := runContainer(t, supervisor.started[0]); !strings.HasPrefix(got, want) { // coverage adds a line
		t.Errorf("got\n%swant\n%s", got, want)
	}
	check(t, d.Destroy(t.Context(), task.ID))
	expectNoFiles(t, d)
}

func TestFailedStartIsPermanentAndLeavesNoFiles(t *testing.T) {
	for want, input := range map[string]api.ProjectRunInput{
		"not a relative path": {Files: map[string]string{"a": "secret", "../b": ""}},
		"URL is invalid":      {Git: &api.GitRemote{}},
	} {
		t.Run(want, func(t *testing.T) {
			d, _, task := newTestDriver(t, input)
			if err := d.Start(t.Context(), task, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) {
				t.Errorf("error = %v", err)
			}
			expectNoFiles(t, d)
		})
	}
}

func TestFilesOfForgottenRunsAreRemoved(t *testing.T) {
	d, _, task := newTestDriver(t, api.ProjectRunInput{})
	check(t, d.Start(t.Context(), task, nil))
	d.Run(t.Context(), func(alloc cluster.ID) bool { return alloc == task.AllocID })
	_, err := os.Stat(d.dirOf(task.ID).source())
	check(t, err)
	d.Run(t.Context(), func(cluster.ID) bool { return false })
	expectNoFiles(t, d)
}

func TestTemporaryFilesAreLimited(t *testing.T) {
	d, _, task := newTestDriver(t, api.ProjectRunInput{})
	d.tempLimit = 1 << 20
	check(t, d.Start(t.Context(), task, nil))
	check(t, os.WriteFile(filepath.Join(d.dirOf(task.ID).temp(), "large"), make([]byte, d.tempLimit), 0o600))
	synctest.Test(t, func(t *testing.T) {
		if exit, err := d.Wait(t.Context(), task.ID); !strings.Contains(exit.Message, "exceeded the limit of 1 MB") {
			t.Errorf("got %+v, %v", exit, err)
		}
	})
}

// The test above runs again in a copy of this binary, whose file is replaced as by an upgrade.
func TestReplacedBinaryStillStartsRuns(t *testing.T) {
	testhost.NeedsNamespaces(t)
	binary := filepath.Join(t.TempDir(), "copy")
	check(t, copyExecutable(runningBinary, binary)) // not in parallel: a forked process would keep it busy
	command := exec.Command(binary, "-test.run=^TestContainerHasNothingOfTheNode$")
	command.Env = append(os.Environ(), envReplace+"=1")
	if output, err := command.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, output)
	}
}

func TestMappedLibraries(t *testing.T) {
	got := mappedLibraries(`00400000-00800000 r-xp 00000000 fe:00 11    /usr/local/bin/cluster
7f0000000000-7f0000001000 r--p 00000000 fe:00 12    /usr/lib/libc.so.6
7f0000001000-7f0000002000 r-xp 00001000 fe:00 12    /usr/lib/libc.so.6
7f0000002000-7f0000003000 r-xp 00000000 fe:00 13    /usr/lib/libz.so.1.3 (deleted)
7f0000003000-7f0000004000 rw-p 00000000 00:00 0     [stack]
`)
	if want := []string{"/usr/lib/libc.so.6", "/usr/lib/libz.so.1.3"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/testhost"
)

var buildTestProbe = sync.OnceValues(func() ([]byte, error) {
	dir, err := os.MkdirTemp("", "testprobe")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "testprobe")
	if err := testhost.Build("github.com/cluster/cluster/driver/container/testprobe", path); err != nil {
		return nil, err
	}
	return os.ReadFile(path)
})

// image returns a root file system that contains only the container test binary.
func (h *harness) image() string {
	h.t.Helper()
	testhost.NeedsNamespaces(h.t)
	program, err := buildTestProbe()
	if err != nil {
		h.t.Fatal(err)
	}
	root := filepath.Join(filepath.Dir(h.logs), "image")
	if err := os.MkdirAll(root+"/bin", 0o755); err != nil {
		h.t.Fatal(err)
	}
	if err := os.WriteFile(root+"/bin/testprobe", program, 0o755); err != nil {
		h.t.Fatal(err)
	}
	return root
}

// containerSpec returns a task that runs in a container.
func (h *harness) containerSpec(image, id, output string) Spec {
	return Spec{
		ID: id, Command: "testprobe", Args: strings.Fields(output), Env: []string{"HOUSE=" + h.logs},
		Box:    &container.Spec{Layers: []string{image}, Scratch: filepath.Join(filepath.Dir(h.logs), "box-"+id), Capabilities: container.DefaultCapabilities()},
		Stdout: Output{Dir: h.logs, Name: id + ".stdout"}, Stderr: Output{Dir: h.logs, Name: id + ".stderr"},
	}
}

// execInContainer runs a command in a container and returns its output.
func (h *harness) execInContainer(image, id, output string) string {
	h.t.Helper()
	result := filepath.Join(h.logs, "errand")
	if err := os.WriteFile(result, nil, 0o600); err != nil {
		h.t.Fatal(err)
	}
	spec := h.containerSpec(image, id, output+" , say over")
	spec.Box = nil
	if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &spec, ExecID: 1, Files: [3]string{os.DevNull, result, result}}); err != nil {
		h.t.Fatal(err)
	}
	logged := ""
	h.eventually("the output of the exec command", func() bool {
		text, _ := os.ReadFile(result)
		logged = string(text)
		return strings.Contains(logged, "say over: done\n")
	})
	return logged
}

// wantNoLeftovers checks that nothing of the containers is left on the host.
func (h *harness) wantNoLeftovers(specs ...Spec) {
	h.t.Helper()
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		h.t.Fatal(err)
	}
	if dir := filepath.Dir(h.logs); strings.Contains(string(mounts), dir) {
		h.t.Errorf("mounts remain below %s:\n%s", dir, mounts)
	}
	for _, s := range specs {
		if _, err := os.Lstat(s.Box.Scratch); !errors.Is(err, os.ErrNotExist) {
			h.t.Errorf("the writable layer of %s was not removed: %v", s.ID, err)
		}
		if groups := h.cgroups(); groups != nil {
			for _, dir := range groups.Group(fileName(s.ID)).Dirs() {
				if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
					h.t.Errorf("cgroup %s was not removed: %v", dir, err)
				}
			}
		}
	}
}

// A container is started, signaled, entered, measured and killed like any task, and leaves nothing
// behind.
func TestContainers(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	limit := "read /sys/fs/cgroup/memory/memory.limit_in_bytes , read /sys/fs/cgroup/memory.max"
	spec := h.containerSpec(image, "web", "say hello , see , warn careful , "+limit+" , wait , exit 7")
	spec.User, spec.MemoryLimit = "1000:1000", 64<<20
	st := h.start(spec)
	h.waitForOutput("web", "ready")
	if out := h.stdout("web"); !strings.HasPrefix(out, "hello\n") || !strings.Contains(out, "see: 1\n") {
		t.Errorf("output = %q, want \"hello\" and one visible process", out)
	}
	if out := h.stdout("web"); slices.Contains(h.c.Mode().Controllers, "memory") && !strings.Contains(out, ": 67108864\n") {
		t.Errorf("output = %q, want the memory limit 67108864", out)
	}
	// The two streams are copied independently, so stderr can reach its file after stdout.
	h.eventually("the warning on stderr", func() bool { return h.readLogs("web.stderr") == "careful\n" })
	if stats, err := h.c.Stats(h.ctx(), "web"); err != nil || stats.Pids == 0 {
		t.Errorf("stats = %+v, %v; want at least one process", stats, err)
	}

	logged := h.execInContainer(image, "web", "see , self , host , mount tmpfs /mnt , link /proc/1/exe")
	if !strings.HasPrefix(logged, "see: 1 ") || !strings.Contains(logged, "CapBnd=00000000a80425fb") || !strings.Contains(logged, "Seccomp=2") || !strings.Contains(logged, "mount tmpfs /mnt: operation not permitted") {
		t.Errorf("exec output = %s, want the container's capabilities and seccomp filter", logged)
	}

	if err := h.c.Signal(h.ctx(), "web", syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if e := h.awaitExit("web"); e.Code != 7 || e.Signal != 0 {
		t.Errorf("exit = %+v, want code 7", e)
	}
	if _, err := os.Stat(spec.Box.Scratch); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the writable layer was not removed: %v", err)
	}
	if _, err := os.Stat("/proc/" + strconv.Itoa(st.PID)); err == nil {
		t.Error("the container's process still exists")
	}

	spec = h.containerSpec(image, "long", "sleep")
	h.start(spec)
	if err := h.c.Kill(h.ctx(), "long"); err != nil {
		t.Fatal(err)
	}
	if e := h.awaitExit("long"); e.Signal != 9 {
		t.Errorf("exit = %+v, want SIGKILL", e)
	}

	spec = h.containerSpec(image, "none", "")
	spec.Command = "missing"
	if _, err := h.c.Start(h.ctx(), spec); !errors.Is(err, ErrUnrunnable) || !strings.Contains(err.Error(), "/usr/bin") {
		t.Errorf("missing executable: error = %v, want ErrUnrunnable with the PATH", err)
	}
	if _, err := os.Stat(spec.Box.Scratch); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the writable layer of a failed start was not removed: %v", err)
	}
}

// A container survives a supervisor crash, and the next supervisor removes its writable layer.
func TestContainersSurviveSupervisorCrash(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	spec := h.containerSpec(image, "db", "write /kept x , wait , read /kept")
	h.start(spec)
	gone := h.containerSpec(image, "gone", "wait")
	st := h.start(gone)
	h.waitForOutput("db", "ready")
	h.waitForOutput("gone", "ready")
	h.crash()
	syscall.Kill(st.PID, syscall.SIGKILL)
	h.startAndConnect()
	h.pollExit("gone")
	if _, err := os.Stat(gone.Box.Scratch); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the writable layer was not removed: %v", err)
	}
	if err := h.c.Signal(h.ctx(), "db", syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	h.pollExit("db")
	if out := h.stdout("db"); !strings.HasSuffix(out, "read /kept: x\n") {
		t.Errorf("output = %q, want the content of /kept", out)
	}
}

// Containers keep running, and remain fully manageable, across a supervisor upgrade and an agent
// restart.
func TestContainersSurviveUpgrade(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	var all []Spec
	for i, id := range []string{"upgraded", "crashed", "last"} {
		s := h.containerSpec(image, id, "write /kept "+id+" , wait , read /kept , exit "+strconv.Itoa(i+3))
		s.Box.Init = i == 1
		h.start(s)
		h.waitForOutput(id, "ready")
		all = append(all, s)
	}
	for i, renew := range []func(){
		func() {
			before := h.agentPID()
			h.cmd.Process.Signal(syscall.SIGHUP)
			h.eventually("another agent", func() bool { return h.agentPID() != before })
		},
		func() { h.crashAgent(1) },
		func() { h.crash(); h.startAndConnect() },
	} {
		renew()
		h.connect()
		for _, s := range all[i:] {
			if logged := h.execInContainer(image, s.ID, "read /kept"); !strings.HasPrefix(logged, "read /kept: "+s.ID+"\n") {
				t.Errorf("exec in %s: output = %q, want the content of /kept", s.ID, logged)
			}
		}
		s := all[i]
		if err := h.c.Signal(h.ctx(), s.ID, syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if e := h.pollExit(s.ID); e.Code != i+3 && !e.Unknown || e.Unknown && i < 2 {
			t.Errorf("%s: exit = %+v, want code %d", s.ID, e, i+3)
		}
		if out := h.stdout(s.ID); !strings.HasSuffix(out, "read /kept: "+s.ID+"\n") {
			t.Errorf("%s: output = %q, want the content of /kept", s.ID, out)
		}
	}
	h.wantNoLeftovers(all...)
}

// The next supervisor removes what a reboot or crash left of containers, and nothing else.
func TestContainerLeftoversAreRemoved(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	volume, other := filepath.Join(filepath.Dir(h.logs), "volume"), filepath.Join(filepath.Dir(h.logs), "box-other")
	for _, dir := range []string{volume, filepath.Join(other, "upper")} {
		if err := os.Mkdir(filepath.Dir(dir), 0o755); err != nil && !errors.Is(err, os.ErrExist) {
			t.Fatal(err)
		}
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	old := h.containerSpec(image, "old", "write /data/kept x , write /new x , wait")
	old.Mounts = []Mount{{Source: volume, Target: "/data"}}
	st := h.start(old)
	h.waitForOutput("old", "ready")
	h.crash()
	syscall.Kill(st.PID, syscall.SIGKILL)
	h.rc.BootID = "another"
	h.rc.Crash = crashPlan{At: pointFork}
	h.startAndConnect()
	if e := h.pollExit("old"); !e.Reboot {
		t.Errorf("exit = %+v, want Reboot", e)
	}
	h.wantNoLeftovers(old)

	victim := h.containerSpec(image, "victim", "wait")
	if st, err := h.c.Start(h.ctx(), victim); err == nil {
		t.Fatalf("the supervisor did not crash: %+v", st)
	}
	<-h.done
	if _, err := os.Stat(victim.Box.Scratch); err != nil {
		t.Errorf("the start was interrupted before it created the writable layer: %v", err)
	}
	h.rc.Crash = crashPlan{}
	h.startAndConnect()
	h.eventually("the cleanup of the interrupted start", func() bool {
		_, err := os.Stat(victim.Box.Scratch)
		return errors.Is(err, os.ErrNotExist)
	})
	h.wantNoLeftovers(victim)

	// An unrelated directory is refused as a writable layer.
	wrong := h.containerSpec(image, "wrong", "wait")
	wrong.Box.Scratch = volume
	if _, err := h.c.Start(h.ctx(), wrong); !errors.Is(err, ErrUnrunnable) || !strings.Contains(err.Error(), "does not exist") {
		t.Errorf("with an unrelated directory: error = %v, want ErrUnrunnable", err)
	}
	for _, name := range []string{filepath.Join(volume, "kept"), filepath.Join(other, "upper"), filepath.Join(image, "bin/testprobe")} {
		if _, err := os.Stat(name); err != nil {
			t.Error(err)
		}
	}
}

// An exec command gets a terminal whose name is valid in the container, with the caller's size.
func TestContainerTerminal(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	spec := h.containerSpec(image, "web", "sleep")
	spec.User = "1000:1000"
	st := h.start(spec)
	sizes := make(chan cluster.TerminalSize, 1)
	sizes <- cluster.TerminalSize{Width: 97, Height: 31}
	s, err := openExecStreams(Exec{Terminal: sizes}, st.PID)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	command := h.containerSpec(image, "web", "tty , size , hear , size")
	command.Box, command.User = nil, "1000:1000"
	if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &command, ExecID: 1, Files: s.paths(true), Terminal: true}); err != nil {
		t.Fatal(err)
	}
	s.closeChildEnds()
	logged := ""
	for part := make([]byte, 4096); ; {
		n, err := s.parent[0].Read(part)
		if logged += string(part[:n]); err != nil { // the command has closed it
			break
		}
		if strings.HasSuffix(logged, "listening\r\n") {
			resizeTerminal(s.parent[0], cluster.TerminalSize{Width: 120, Height: 40})
			if _, err := s.parent[0].WriteString("hello\n"); err != nil {
				t.Fatal(err)
			}
		}
	}
	if want := "tty: /dev/pts/0\r\nsize: 97x31\r\nlistening\r\nhello\r\nhear: hello\r\nsize: 120x40\r\n"; logged != want {
		t.Errorf("output = %q, want %q", logged, want)
	}
}

// A start does not change the supervisor, and so does not affect later tasks. The process can be
// recognized again.
func TestContainerStartLeavesSupervisorUnchanged(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	score := func(pid int) string {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid))
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(text))
	}
	before := score(h.cmd.Process.Pid)
	for i := range 5 {
		spec := h.containerSpec(image, "web"+strconv.Itoa(i), "wait")
		spec.OOMScoreAdj = 300
		st := h.start(spec)
		if own, now := score(st.PID), score(h.cmd.Process.Pid); own != "300" || now != before {
			t.Errorf("OOM scores: task %s, supervisor %s; want 300 and %s", own, now, before)
		}
		text, err := os.ReadFile(filepath.Join(h.rc.Dir, "tasks", fileName(spec.ID)+".json"))
		if err != nil {
			t.Fatal(err)
		}
		noted, err := decodeRecord(text)
		now, err2 := readStat(st.PID)
		if err != nil || err2 != nil || noted.Start != now.start {
			t.Errorf("recorded %+v, want the start time of process %+v: %v, %v", noted, now, err, err2)
		}
	}
}

// A container that exhausts its processes, memory or disk fails without affecting its neighbor.
func TestContainerLimits(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	neighbour := h.containerSpec(image, "neighbour", "wait , fork 3 , eat 32 , fill /file 3")
	h.start(neighbour)
	h.waitForOutput("neighbour", "ready")

	has := func(controller string) bool { return slices.Contains(h.c.Mode().Controllers, controller) }
	if has("pids") {
		s := h.containerSpec(image, "bomb", "fork 200")
		s.PidsLimit = 40
		h.start(s)
		if e := h.awaitExit("bomb"); e.Code != 0 && e.Code != 2 { // a Go program exits if it cannot create a thread
			t.Errorf("fork bomb: exit = %+v, want code 0 or 2", e)
		}
		if out := h.stdout("bomb") + h.readLogs("bomb.stderr"); !strings.Contains(out, "resource temporarily unavailable") && !strings.Contains(out, "errno=11") {
			t.Errorf("fork bomb: output = %q, want EAGAIN", out)
		}
	}
	if has("memory") {
		s := h.containerSpec(image, "eater", "eat 200")
		s.MemoryLimit = 48 << 20
		h.start(s)
		if e := h.awaitExit("eater"); !e.OOMKilled || e.Signal != 9 {
			t.Errorf("task over its memory limit: exit = %+v, want an OOM kill", e)
		}
	}
	disk := filepath.Join(filepath.Dir(h.logs), "disk")
	if err := os.Mkdir(disk, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=4m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Unmount(disk, syscall.MNT_DETACH) })
	s := h.containerSpec(image, "filler", "fill /file 20")
	s.Box.Scratch = filepath.Join(disk, "filler")
	h.start(s)
	h.awaitExit("filler")
	if out := h.stdout("filler"); !strings.Contains(out, "no space left on device") {
		t.Errorf("task that fills its disk: output = %q, want ENOSPC", out)
	}
	if left, err := os.ReadDir(disk); err != nil || len(left) > 0 {
		t.Errorf("files on the disk = %v, %v; want none", left, err)
	}

	if err := h.c.Signal(h.ctx(), "neighbour", syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	h.awaitExit("neighbour")
	if out := h.stdout("neighbour"); !strings.HasSuffix(out, "fork 3: 3\neat 32: done\nfill /file 3: done\n") {
		t.Errorf("the other task's output = %q, want all its steps to succeed", out)
	}
}

// BenchmarkContainer starts containers one after another, and reports the median time to their
// first output.
func BenchmarkContainer(b *testing.B) {
	h := newHarness(b).startAndConnect()
	image := h.image()
	var all []time.Duration
	check := time.NewTicker(100 * time.Microsecond)
	defer check.Stop()
	for i := range b.N {
		s := h.containerSpec(image, "c"+strconv.Itoa(i), "say x")
		begin := time.Now()
		h.start(s)
		for h.stdout(s.ID) == "" {
			<-check.C
		}
		all = append(all, time.Since(begin))
		h.awaitExit(s.ID)
		h.c.Forget(h.ctx(), s.ID)
	}
	slices.Sort(all)
	b.ReportMetric(float64(all[len(all)/2].Microseconds())/1000, "ms/p50")
}

// BenchmarkRunc runs the same container with runc, if it is installed, without memory limits or
// seccomp.
func BenchmarkRunc(b *testing.B) {
	runc, err := exec.LookPath("runc")
	if err != nil {
		b.Skip(err)
	}
	h := newHarness(b)
	bundle := h.image()
	spec := exec.Command(runc, "spec")
	spec.Dir = bundle
	if out, err := spec.CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	text, err := os.ReadFile(bundle + "/config.json")
	if err != nil {
		b.Fatal(err)
	}
	for old, now := range map[string]string{`"terminal": true`: `"terminal": false`, `"sh"`: `"/bin/testprobe", "say", "x"`, `"path": "rootfs"`: `"path": "` + bundle + `"`} {
		text = bytes.Replace(text, []byte(old), []byte(now), 1)
	}
	if err := os.WriteFile(bundle+"/config.json", text, 0o644); err != nil {
		b.Fatal(err)
	}
	var all []time.Duration
	for i := range b.N {
		begin := time.Now()
		c := exec.Command(runc, "run", "-b", bundle, "cluster-bench-"+strconv.Itoa(os.Getpid())+"-"+strconv.Itoa(i))
		out, err := c.StdoutPipe()
		if err == nil {
			err = c.Start()
		}
		if err != nil {
			b.Fatal(err)
		}
		if _, err := out.Read(make([]byte, 1)); err != nil {
			b.Fatal("no output: ", err)
		}
		all = append(all, time.Since(begin))
		c.Wait()
	}
	slices.Sort(all)
	b.ReportMetric(float64(all[len(all)/2].Microseconds())/1000, "ms/p50")
}

// BenchmarkContainers starts 200 containers, eight at a time. It reports the time to start them,
// the supervisor's additional memory after it has settled, and the time to stop them.
func BenchmarkContainers(b *testing.B) {
	h := newHarness(b).startAndConnect()
	image := h.image()
	h.start(h.containerSpec(image, "first", "sleep"))
	defer func() {
		h.c.Kill(h.ctx(), "first")
		h.pollExit("first")
	}()
	const count = 200
	settled := func() float64 {
		<-time.After(releaseMemoryDelay + time.Second)
		return pss(b, h.cmd.Process.Pid)
	}
	for range b.N {
		before := settled()
		each := func(f func(id string)) time.Duration {
			begin := time.Now()
			var all sync.WaitGroup
			ids := make(chan string)
			for range 8 {
				all.Go(func() {
					for id := range ids {
						f(id)
					}
				})
			}
			for i := range count {
				ids <- "c" + strconv.Itoa(i)
			}
			close(ids)
			all.Wait()
			return time.Since(begin)
		}
		started := each(func(id string) {
			s := h.containerSpec(image, id, "sleep")
			s.Box.Init = true
			if _, err := h.c.Start(h.ctx(), s); err != nil {
				b.Error(err)
			}
		})
		b.ReportMetric(started.Seconds(), "s/200-starts")
		b.ReportMetric((settled()-before)/count, "KB/container")
		running, err := h.c.List(h.ctx())
		if err != nil {
			b.Fatal(err)
		}
		inits := 0.0
		for _, s := range running {
			if s.Exit != nil {
				b.Fatalf("%s has exited: %+v", s.ID, s.Exit)
			}
			if s.ID != "first" {
				inits += pss(b, s.PID)
			}
		}
		b.ReportMetric(inits/count, "KB/init")
		ended := each(func(id string) {
			h.c.Kill(h.ctx(), id)
		})
		for i := range count {
			h.pollExit("c" + strconv.Itoa(i))
			h.c.Forget(h.ctx(), "c"+strconv.Itoa(i))
		}
		b.ReportMetric(ended.Seconds(), "s/200-exits")
	}
}

// A container's terminal output is collected across a re-exec and a crash of the supervisor.
func TestTerminalSurvivesSupervisorRestart(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	spec := h.containerSpec(image, "web", "tty , write /dev/console shown , warn careful , wait , wait , wait , exit 7")
	spec.User, spec.Box.Terminal = "1000:1000", true
	h.start(spec)
	mute := h.containerSpec(image, "mute", "read /dev/null"+strings.Repeat(" , say "+strings.Repeat("x", 1000), 100)+" , exit 3")
	mute.Box.Terminal, mute.Stdout, mute.Stderr = true, Output{}, Output{}
	h.start(mute)
	if e := h.awaitExit("mute"); e.Code != 3 {
		t.Errorf("task whose output is not read: exit = %+v, want code 3", e)
	}
	idle := h.containerSpec(image, "idle", "hear")
	idle.Box.Input = true
	h.start(idle)
	h.waitForOutput("idle", "listening\n")

	h.waitForOutput("web", "ready\r\n")
	signal := func(what syscall.Signal, times int) {
		t.Helper()
		if err := h.c.Signal(h.ctx(), "web", what); err != nil {
			t.Fatal(err)
		}
		h.eventually("the next output", func() bool { return strings.Count(h.stdout("web"), "ready\r\n") == times })
	}
	before := h.agentPID()
	h.cmd.Process.Signal(syscall.SIGHUP)
	h.eventually("another agent", func() bool { return h.agentPID() != before })
	h.connect()
	signal(syscall.SIGUSR1, 2)
	h.crash()
	h.startAndConnect()
	signal(syscall.SIGINT, 3)
	if err := h.c.Signal(h.ctx(), "web", syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if e := h.pollExit("web"); e.Code != 7 && !e.Unknown || kernelKeepsExitStatus() && e.Unknown {
		t.Errorf("exit = %+v, want code 7", e)
	}
	want := "tty: /dev/pts/0\r\nshownwrite /dev/console shown: done\r\ncareful\r\nwarn careful: done\r\nready\r\nwait: user defined signal 1\r\nready\r\nwait: interrupt\r\nready\r\nwait: terminated\r\n"
	if out := h.stdout("web"); out != want || h.readLogs("web.stderr") != "" {
		t.Errorf("unexpected stdout %q, want %q and stderr %q", out, want, h.readLogs("web.stderr"))
	}
	if all, err := h.c.List(h.ctx()); err != nil || slices.ContainsFunc(all, func(s Status) bool { return s.ID == "idle" && s.Exit != nil }) {
		t.Errorf("the task that waits for input has exited: %+v, %v", all, err)
	}
	if err := h.c.Kill(h.ctx(), "idle"); err != nil {
		t.Error(err)
	}
	h.pollExit("idle")
	h.wantNoLeftovers(spec, mute, idle)
}

// The kernel enforces device permissions regardless of file modes, also for exec commands.
func TestDevicePermissions(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	const device = "/dev/loop-control" // safe: it supports neither read nor write
	testhost.NeedsCgroupV2(t)
	if _, err := os.Stat(device); err != nil {
		t.Skip(err)
	}
	for access, want := range map[string][2]string{"": {"invalid argument", "invalid argument"}, "r": {"invalid argument", "operation not permitted"}, "wm": {"operation not permitted", "invalid argument"}} {
		id := "may-" + access
		spec := h.containerSpec(image, id, "read /dev/own , write /dev/own x , write /dev/null x , wait")
		spec.Box.Devices = []container.Device{{Source: device, Target: "/dev/own", Access: access}}
		h.start(spec)
		h.waitForOutput(id, "ready")
		for _, logged := range []string{h.stdout(id), h.execInContainer(image, id, "read /dev/own , write /dev/own x , write /dev/null x")} {
			if !strings.Contains(logged, "read /dev/own: read /dev/own: "+want[0]) && !strings.Contains(logged, "read /dev/own: open /dev/own: "+want[0]) ||
				!strings.Contains(logged, "write /dev/own x: write /dev/own: "+want[1]) && !strings.Contains(logged, "write /dev/own x: open /dev/own: "+want[1]) || !strings.Contains(logged, "write /dev/null x: done") {
				t.Errorf("access %q: %s, want %q", access, logged, want)
			}
		}
		if err := h.c.Kill(h.ctx(), id); err != nil {
			t.Error(err)
		}
		h.pollExit(id)
		h.wantNoLeftovers(spec)
	}
}

// With a device filter, a container owns its device nodes and can mount those that it may use. All
// others stay closed, also to exec commands.
func TestDeviceFilterReplacesNoDev(t *testing.T) {
	h := newHarness(t).startAndConnect()
	image := h.image()
	testhost.NeedsCgroups(t, "pids")
	own := filepath.Join(filepath.Dir(h.logs), "null")
	if err := syscall.Mknod(own, syscall.S_IFCHR|0o600, 1<<8|3); err != nil {
		t.Skip(err)
	}
	const words = "write /dev/random x , chmod /dev/own , device /dev/other 240 0 , device /other 240 0" // no driver has that number
	spec := h.containerSpec(image, "web", words+" , wait")
	spec.Box.Devices, spec.Mounts = []container.Device{{Source: own, Target: "/dev/own"}}, []Mount{{Source: "/dev/null", Target: "/dev/random"}}
	h.start(spec)
	h.waitForOutput("web", "ready")
	const want = "write /dev/random x: done\nchmod /dev/own: done\ndevice /dev/other 240 0: operation not permitted\ndevice /other 240 0: operation not permitted\n"
	if out := h.stdout("web"); !strings.HasPrefix(out, want) {
		t.Errorf("got %q, want %q", out, want)
	}
	if out := h.execInContainer(image, "web", "read /other"); !strings.Contains(out, "operation not permitted") {
		t.Errorf("an exec command got %q, want \"operation not permitted\"", out)
	}
	if info, err := os.Stat(own); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the host's device has changed: %v, %v", info, err)
	}
	if err := h.c.Kill(h.ctx(), "web"); err != nil {
		t.Error(err)
	}
	h.pollExit("web")
	h.wantNoLeftovers(spec)
}

func TestInitHasItsOwnName(t *testing.T) {
	h := newHarness(t).startAndConnect()
	spec := h.containerSpec(h.image(), "web", "sleep")
	spec.Box.Init = true
	pid := strconv.Itoa(h.start(spec).PID)
	for file, want := range map[string]string{"cmdline": "cluster-init\x00", "comm": "cluster-init\n"} {
		if got, err := os.ReadFile(filepath.Join("/proc", pid, file)); string(got) != want {
			t.Errorf("%s: got %q, %v; want %q", file, got, err, want)
		}
	}
}

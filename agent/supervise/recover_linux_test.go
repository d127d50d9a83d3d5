package supervise

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// afterGate returns a script that waits for a file and then continues.
func (h *harness) afterGate(name, then string) string {
	return fmt.Sprintf("while [ ! -e %s ]; do sleep 0.02; done; %s", filepath.Join(h.logs, name), then)
}

func (h *harness) openGate(name string) {
	h.t.Helper()
	if err := os.WriteFile(filepath.Join(h.logs, name), nil, 0o644); err != nil {
		h.t.Fatal(err)
	}
}

// crashAgent makes the agent exit with a status.
func (h *harness) crashAgent(status int) {
	h.t.Helper()
	frame, _ := encodeFrame(request{Verb: verbTestExit, Signal: status})
	h.c.conn.Write(frame)
	select {
	case <-h.c.Done():
	case <-h.ctx().Done():
		h.t.Fatal("the agent did not crash")
	}
}

func TestAgentCrashLosesNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		for i := range 10 {
			h.start(h.sh("t"+strconv.Itoa(i), h.afterGate("go", fmt.Sprintf("echo bye; exit %d", i+1))))
		}
		h.crashAgent(1)
		h.openGate("go")
		h.connect()
		for i := range 10 {
			id := "t" + strconv.Itoa(i)
			if e := h.pollExit(id); e.Code != i+1 || e.Unknown {
				t.Errorf("%s: %+v, want exit code %d", id, e, i+1)
			}
			if got := h.stdout(id); got != "bye\n" {
				t.Errorf("%s: output %q, want \"bye\"", id, got)
			}
		}
		h.crashAgent(1)
		h.connect()
		reported := map[string]bool{}
		for len(reported) < 10 { // reported again to the new agent
			s := <-h.c.Exits()
			reported[s.ID] = true
		}
	})
}

func (h *harness) wantExitStatus(want int) {
	h.t.Helper()
	select {
	case <-h.done:
	case <-h.ctx().Done():
		h.t.Fatal("the supervisor did not exit")
	}
	if got := h.cmd.ProcessState.ExitCode(); got != want {
		h.t.Errorf("the supervisor exited with status %d, want %d", got, want)
	}
}

func TestSupervisorExit(t *testing.T) {
	t.Run("agent never ready", func(t *testing.T) {
		h := newHarness(t, func(h *harness) { h.rc.AgentArgs = []string{"broken"} })
		h.launch()
		h.wantExitStatus(7)
	})
	t.Run("agent stops it", func(t *testing.T) {
		h := newHarness(t).startAndConnect()
		h.crashAgent(StopStatus)
		h.wantExitStatus(StopStatus)
	})
	t.Run("second supervisor in one directory", func(t *testing.T) {
		h := newHarness(t).startAndConnect()
		second := &harness{t: t, rc: h.rc, logs: h.logs}
		config, _ := json.Marshal(h.rc)
		cmd := exec.Command(h.rc.Executable)
		cmd.Env = append(os.Environ(), envRole+"=supervisor", envConfig+"="+string(config))
		out, _ := cmd.CombinedOutput()
		want := fmt.Sprintf("start supervisor: another agent (PID %d) is using %s: stop it, or choose another data directory\n", h.cmd.Process.Pid, filepath.Dir(second.rc.Dir))
		if string(out) != want || cmd.ProcessState.ExitCode() != 1 {
			t.Errorf("status %d, output %q; want 1 and %q", cmd.ProcessState.ExitCode(), out, want)
		}
	})
}

func TestSignalsToSupervisor(t *testing.T) {
	t.Run("with its tasks", func(t *testing.T) {
		h := newHarness(t, func(h *harness) { h.rc.StopTasks = true }).startAndConnect()
		h.start(h.sh("unruly", daemonizingScript+"; sleep 1000 & wait"))
		pids := h.daemonPIDs("unruly")
		h.cmd.Process.Signal(syscall.SIGINT)
		h.wantExitStatus(0)
		h.wantAllGone(pids)
	})
	t.Run("with its terminal", func(t *testing.T) {
		h := newHarness(t, func(h *harness) { h.rc.StopTasks = true }).startAndConnect()
		st := h.start(h.sh("task", "sleep 1000"))
		h.cmd.Process.Signal(syscall.SIGHUP)
		h.wantExitStatus(0)
		h.wantAllGone([]int{st.PID})
	})
	t.Run("with a stack dump", func(t *testing.T) {
		h := newHarness(t).startAndConnect()
		st := h.start(h.sh("task", "sleep 1000"))
		h.cmd.Process.Signal(syscall.SIGQUIT)
		h.wantExitStatus(2) // Go's exit status after the agent dumps its stacks
		if !isAlive(st.PID) {
			t.Error("the task did not survive")
		}
	})
	t.Run("not at all", func(t *testing.T) {
		h := newHarness(t).startAndConnect()
		for _, sig := range discardedSignals {
			h.cmd.Process.Signal(sig)
		}
		for range 100 { // they have arrived by now
			if _, err := h.c.List(h.ctx()); err != nil {
				t.Fatal(err)
			}
		}
	})
	t.Run("without its tasks", func(t *testing.T) {
		h := newHarness(t).startAndConnect()
		st := h.start(h.sh("task", "echo before; "+h.afterGate("go", "echo after; exit 3")))
		h.waitForOutput("task", "before")
		h.cmd.Process.Signal(syscall.SIGTERM)
		h.wantExitStatus(0)
		if s, err := readStat(st.PID); err != nil || !s.isAlive() {
			t.Errorf("the task did not survive: %+v %v", s, err)
		}
		h.startAndConnect()
		h.openGate("go")
		if e := h.pollExit("task"); e.Code != 3 && kernelKeepsExitStatus() {
			t.Errorf("exit = %+v, want code 3", e)
		}
		if got := h.stdout("task"); got != "before\nafter\n" {
			t.Errorf("output %q, want both lines", got)
		}
	})
	t.Run("asked twice", func(t *testing.T) {
		h := newHarness(t).startAndConnect()
		agent := h.agentPID()
		syscall.Kill(agent, syscall.SIGSTOP)
		h.eventually("a stopped agent", func() bool {
			threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", agent))
			for _, thread := range threads {
				if b, _ := os.ReadFile(thread); !bytes.Contains(b, []byte("State:\tT")) {
					return false
				}
			}
			return len(threads) > 0
		})
		h.cmd.Process.Signal(syscall.SIGTERM)
		h.eventually("the first signal to reach the agent", func() bool {
			b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", agent))
			return bytes.Contains(b, []byte("ShdPnd:\t0000000000004000"))
		})
		h.cmd.Process.Signal(syscall.SIGTERM)
		h.wantExitStatus(0)
		h.eventually("the agent to exit", func() bool {
			s, err := readStat(agent)
			return err != nil || !s.isAlive()
		})
	})
}

func (h *harness) agentPID() int {
	h.t.Helper()
	b, err := os.ReadFile(filepath.Join(h.rc.Dir, "agent.lock"))
	if err != nil {
		h.t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		h.t.Fatal(err)
	}
	return pid
}

// kernelKeepsExitStatus reports whether pidfds keep the exit status of reaped processes.
func kernelKeepsExitStatus() bool {
	cmd := exec.Command("true")
	if cmd.Start() != nil {
		return false
	}
	fd, err := unix.PidfdOpen(cmd.Process.Pid, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	cmd.Wait()
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	return pidfdInfo(fd, &info) == nil && info.Mask&unix.PIDFD_INFO_EXIT != 0
}

func TestSupervisorCrash(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		h.start(h.sh("code", "echo one; "+h.afterGate("go", "echo two; exit 5")))
		h.start(h.sh("signalled", "sleep 1000 & wait"))
		h.start(h.sh("killed", daemonizingScript+"; while :; do sleep 1; done"))
		pids := h.daemonPIDs("killed")
		gone := h.start(h.sh("gone", "sleep 1000"))
		h.start(h.sh("ended", "exit 4"))
		if e := h.awaitExit("ended"); e.Code != 4 {
			t.Fatalf("exit = %+v, want code 4", e)
		}
		h.crash()
		syscall.Kill(gone.PID, syscall.SIGKILL)
		h.eventually("its end", func() bool {
			_, err := readStat(gone.PID)
			return err != nil
		})
		h.startAndConnect()

		e := h.pollExit("gone")
		if kernelKeepsExitStatus() && (e.Unknown || e.Signal != 9) || !kernelKeepsExitStatus() && (!e.Unknown || e.Reboot || e.Message == "") {
			t.Errorf("unobserved exit = %+v, want SIGKILL, or unknown if the kernel does not keep it", e)
		}
		if e := h.pollExit("ended"); e.Code != 4 || e.Unknown {
			t.Errorf("exit before the crash = %+v, want code 4", e)
		}
		if err := h.c.Signal(h.ctx(), "signalled", syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		h.openGate("go")
		sig, code := h.pollExit("signalled"), h.pollExit("code")
		// Older kernels provide the status only until the task is reaped.
		if sig.Signal != 15 && !sig.Unknown || code.Code != 5 && !code.Unknown || kernelKeepsExitStatus() && (sig.Unknown || code.Unknown) {
			t.Errorf("got %+v and %+v, want SIGTERM and code 5", sig, code)
		}
		if got := h.stdout("code"); got != "one\ntwo\n" {
			t.Errorf("output %q, want both lines", got)
		}
		if err := h.c.Kill(h.ctx(), "killed"); err != nil {
			t.Error(err)
		}
		h.wantAllGone(pids)
		h.pollExit("killed")
	})
}

// A task's output is kept even if it exits while no supervisor is running.
func TestOutputOfUnsupervisedTaskIsKept(t *testing.T) {
	h := newHarness(t).startAndConnect()
	st := h.start(h.sh("task", h.afterGate("go", "echo last words")))
	h.crash()
	h.openGate("go")
	h.eventually("its end", func() bool {
		s, err := readStat(st.PID)
		return err != nil || !s.isAlive()
	})
	h.startAndConnect()
	h.pollExit("task")
	if got := h.stdout("task"); got != "last words\n" {
		t.Errorf("output %q, want \"last words\"", got)
	}
}

func TestReboot(t *testing.T) {
	h := newHarness(t).startAndConnect()
	st := h.start(h.sh("old", "echo hello; sleep 1000"))
	h.waitForOutput("old", "hello")
	h.crash()
	syscall.Kill(-st.PID, syscall.SIGKILL)
	h.rc.BootID = "another"
	h.startAndConnect()
	if e := h.pollExit("old"); !e.Unknown || !e.Reboot {
		t.Errorf("exit = %+v, want Unknown and Reboot", e)
	}
}

func TestInterruptedStart(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		h.start(h.sh("first", "sleep 1000")) // creates the directories and a record to modify
		st, err := h.c.List(h.ctx())
		if err != nil {
			t.Fatal(err)
		}
		syscall.Kill(h.holderPID(), syscall.SIGSTOP) // a stopped holder provides nothing and is not replaced
		h.crash()
		syscall.Kill(h.holderPID(), syscall.SIGKILL)
		path := journal{dir: filepath.Join(h.rc.Dir, "tasks")}.path("first")
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		r, err := decodeRecord(b)
		if err != nil {
			t.Fatal(err)
		}
		r.PID, r.Start = 0, 0
		b, _ = json.Marshal(r)
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		os.WriteFile(filepath.Join(h.rc.Dir, "tasks", "garbage.json"), []byte(`{"Version":1,`), 0o644)
		os.WriteFile(filepath.Join(h.rc.Dir, "tasks", "half.json.tmp"), []byte(`{`), 0o644)
		h.startAndConnect()
		e := h.pollExit("first")
		if !e.Unknown || !strings.Contains(e.Message, "interrupted") {
			t.Errorf("exit = %+v, want an interrupted start", e)
		}
		h.wantAllGone([]int{st[0].PID})
		h.c.Forget(h.ctx(), "first")
		if left, _ := os.ReadDir(filepath.Join(h.rc.Dir, "tasks")); len(left) != 0 {
			t.Errorf("left in the journal: %v, want no records", left)
		}
	})
}

// checkLines verifies that a writer's output is complete and in order.
func (h *harness) checkLines(id string) {
	h.t.Helper()
	n, rest := 0, h.stdout(id)
	for want := firstLine(); len(rest) >= len(want) && rest[:len(want)] == string(want); want.increment() {
		n++
		rest = rest[len(want):]
	}
	if rest != fmt.Sprintf("end %d\n", n) {
		line, _, _ := strings.Cut(rest, "\n")
		h.t.Fatalf("%s: got %q, want line %d", id, line, n)
	}
	h.t.Logf("%s: %d lines, none lost or duplicated", id, n)
}

// startWriters starts two tasks that write numbered lines into files of odd size, all of which are
// kept.
func (h *harness) startWriters() []Spec {
	var all []Spec
	for _, id := range []string{"w1", "w2"} {
		s := h.role(id, "lines")
		s.Stdout.MaxBytes, s.Stdout.MaxFiles = 9_999_991, 1_000_000
		h.start(s)
		all = append(all, s)
	}
	return all
}

func (h *harness) stopWriters() {
	h.t.Helper()
	for _, id := range []string{"w1", "w2"} {
		if err := h.c.Signal(h.ctx(), id, syscall.SIGTERM); err != nil {
			h.t.Fatal(err)
		}
		if e := h.pollExit(id); e.Code != 0 || e.Signal != 0 {
			h.t.Errorf("%s: %+v, want exit code 0", id, e)
		}
		h.checkLines(id)
	}
}

// waitForMoreOutput waits until the writers' output has grown.
func (h *harness) waitForMoreOutput() {
	h.t.Helper()
	size := func() (n int64) {
		names, _ := filepath.Glob(filepath.Join(h.logs, "w?.stdout.*"))
		for _, name := range names {
			if st, err := os.Stat(name); err == nil {
				n += st.Size()
			}
		}
		return n
	}
	before := size()
	h.eventually("more output", func() bool { return size() > before })
}

func TestOutputIsExactAcrossCrashes(t *testing.T) {
	h := newHarness(t).startAndConnect()
	h.startWriters()
	for range 12 {
		h.waitForMoreOutput()
		h.crash()
		h.startAndConnect()
	}
	h.stopWriters()
}

// TestUpgradeUnderChurn is not parallel: its writers use CPU for as long as it runs.
func TestUpgradeUnderChurn(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		h.startWriters()
		h.start(h.sh("long", "echo $$; "+h.afterGate("go", "exit 6")))
		supervisor := h.cmd.Process.Pid
		var mu sync.Mutex
		want := map[string]int{}
		n := 0
		churn := func() {
			for range 5 {
				n++
				id, code := fmt.Sprintf("churn-%d", n), n%100
				_, err := h.c.Start(h.ctx(), h.sh(id, fmt.Sprintf("echo $$; sleep 0.0%d; exit %d", n%10, code)))
				if err != nil { // the agent exited: the task may or may not have started
					h.connect()
					continue
				}
				mu.Lock()
				want[id] = code
				mu.Unlock()
			}
		}
		for range 8 {
			before := h.agentPID()
			churn()
			syscall.Kill(supervisor, syscall.SIGHUP)
			churn()
			h.eventually("another agent", func() bool { return h.agentPID() != before })
			h.connect()
		}
		for id, code := range want {
			if e := h.pollExit(id); e.Code != code || e.Unknown {
				t.Errorf("%s: want %d, got %+v", id, code, e)
			}
			if got := h.stdout(id); strings.Count(got, "\n") != 1 {
				t.Errorf("%s: output %q, want one line", id, got)
			}
		}
		h.openGate("go")
		if e := h.pollExit("long"); e.Code != 6 {
			t.Errorf("exit = %+v, want code 6", e)
		}
		h.stopWriters()
		h.wantNoZombies()
	})
}

func TestUpgradeRefused(t *testing.T) {
	h := newHarness(t).startAndConnect()
	h.start(h.sh("task", h.afterGate("go", "exit 2")))
	for _, content := range []string{"#!/bin/sh\nexit 1\n", "\x7fELF nonsense"} {
		os.Remove(h.rc.Executable)
		if err := os.WriteFile(h.rc.Executable, []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
		h.cmd.Process.Signal(syscall.SIGHUP)
		if _, err := h.c.List(h.ctx()); err != nil {
			t.Fatal(err)
		}
	}
	h.openGate("go")
	if e := h.awaitExit("task"); e.Code != 2 {
		t.Errorf("exit = %+v, want code 2", e)
	}
}

func TestFullDisk(t *testing.T) {
	testhost.NeedsRoot(t)
	h := newHarness(t)
	h.startAndConnect()
	if err := syscall.Mount("tmpfs", h.logs, "tmpfs", 0, "size=8m"); err != nil {
		t.Skip("needs a tmpfs mount:", err)
	}
	t.Cleanup(func() { syscall.Unmount(h.logs, syscall.MNT_DETACH) })
	ballast := filepath.Join(h.logs, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 7<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	const lines = 300_000 // 5.4 MB, more than the pipe and the free 1 MB
	s := h.role("lines", "lines", "LINES="+strconv.Itoa(lines))
	s.Stdout.MaxBytes, s.Stdout.MaxFiles = 500_000, 100
	s.Stderr = Output{}
	h.start(s)
	h.eventually("a full disk", func() bool {
		var st unix.Statfs_t
		return unix.Statfs(h.logs, &st) == nil && st.Bfree == 0
	})
	if all, err := h.c.List(h.ctx()); err != nil || all[0].Exit != nil {
		t.Fatalf("tasks = %+v %v, want the task blocked but running", all, err)
	}
	h.crash() // with the disk full
	h.startAndConnect()
	os.Remove(ballast)
	h.pollExit("lines")
	got := h.stdout("lines")
	for i := range lines {
		line, rest, _ := strings.Cut(got, "\n")
		if line != fmt.Sprintf("line %012d", i) {
			t.Fatalf("got %q, want line %d", line, i)
		}
		got = rest
	}
	if got != "" {
		t.Errorf("%d extra bytes", len(got))
	}
	h.c.conn.Close()
}

func TestRotationLimitsDiskUsage(t *testing.T) {
	h := newHarness(t).startAndConnect()
	const size = 64 << 20
	s := h.role("flood", "flood", "BYTES="+strconv.Itoa(size))
	s.Stdout.MaxBytes, s.Stdout.MaxFiles = 1_000_003, 3
	h.start(s)
	if e := h.awaitExit("flood"); e.Code != 0 {
		t.Errorf("exit = %+v, want code 0", e)
	}
	last := size / 1_000_003
	names, _ := filepath.Glob(filepath.Join(h.logs, "flood.stdout.*"))
	if len(names) != 3 {
		t.Errorf("files: %v, want 3", names)
	}
	for n := last - 2; n <= last; n++ {
		want := int64(1_000_003)
		if n == last {
			want = size - int64(last)*want
		}
		st, err := os.Stat(filepath.Join(h.logs, "flood.stdout."+strconv.Itoa(n)))
		if err != nil || st.Size() != want {
			t.Errorf("file %d: %v, want %d bytes", n, err, want)
		}
	}
	s.ID = "flood/again" // the next attempt continues the same files
	s.Env = append(s.Env, "BYTES=65536")
	s.Env[0] = "BYTES=65536"
	h.start(s)
	h.awaitExit(s.ID)
	st, err := os.Stat(filepath.Join(h.logs, "flood.stdout."+strconv.Itoa(last)))
	if err != nil || st.Size() != size-int64(last)*1_000_003+65536 {
		t.Errorf("the restarted task did not append to the last file: %v %v", st, err)
	}
}

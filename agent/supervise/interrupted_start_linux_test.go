package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestInterruptedStartOutcome(t *testing.T) {
	for _, c := range []struct {
		name string
		have partialStart
		want startOutcome
	}{
		{"the cgroup is missing or was never used", partialStart{hasCgroup: true}, outcomeNeverRan},
		{"the cgroup was used", partialStart{hasCgroup: true, cgroupUsed: true}, outcomeUnknown},
		{"the descriptor holder has the process", partialStart{hasCgroup: true, cgroupUsed: true, hasPidfd: true}, outcomeFound},
		{"the descriptor holder has a process that has not run yet", partialStart{hasCgroup: true, hasPidfd: true}, outcomeFound},
		{"no cgroup, before the fork", partialStart{notForked: true}, outcomeNeverRan},
		{"no cgroup, at or after the fork", partialStart{}, outcomeUnknown},
		{"no cgroup, and the descriptor holder has the process", partialStart{hasPidfd: true}, outcomeFound},
	} {
		if got := c.have.outcome(); got != c.want {
			t.Errorf("%s: fate %d, want %d", c.name, got, c.want)
		}
	}
}

func TestInterruptedRecord(t *testing.T) {
	for _, c := range []struct {
		have taskRecord
		want bool
	}{
		{taskRecord{Boot: "now"}, true},
		{taskRecord{Boot: "now", NotForked: true}, true},
		{taskRecord{Boot: "now", PID: 7}, false},
		{taskRecord{Boot: "now", Exit: &Exit{Unknown: true}}, false},
		{taskRecord{Boot: "before"}, false},
	} {
		if got := c.have.isInterrupted("now"); got != c.want {
			t.Errorf("%+v: interrupted %v, want %v", c.have, got, c.want)
		}
	}
}

// crashPlan describes how the supervisor is killed during the start of the task "victim".
type crashPlan struct {
	At         startPoint // "": never
	AfterExit  bool       // only after the task has exited
	KillHolder bool       // also kill the descriptor holder
}

// hook returns the supervisor's testHook.
func (c crashPlan) hook(dir string) func(startPoint, string) {
	return func(p startPoint, task string) {
		if p != c.At || task != "victim" {
			return
		}
		for ended := !c.AfterExit; !ended; {
			all, _ := listProcesses()
			for _, s := range all {
				ended = ended || s.ppid == os.Getpid() && !s.isAlive()
			}
		}
		if holder := (&harness{rc: roleConfig{Dir: dir}}).holderPID(); c.KillHolder {
			syscall.Kill(holder, syscall.SIGKILL)
			for isAlive(holder) {
			}
		}
		syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
}

// crashDuringStart kills the supervisor during the start of a task that prints a line per run, and
// starts the next supervisor.
func (h *harness) crashDuringStart(d crashPlan, script string) Spec {
	h.t.Helper()
	h.crash()
	h.rc.Crash = d
	h.startAndConnect()
	s := h.sh("victim", "echo ran; "+script)
	if st, err := h.c.Start(h.ctx(), s); err == nil {
		h.t.Fatalf("the supervisor did not crash: %+v", st)
	}
	<-h.done
	h.rc.Crash = crashPlan{}
	h.startAndConnect()
	return s
}

// After a crash before the fork, nothing is left of the task, and it starts when the agent retries.
func TestCrashBeforeFork(t *testing.T) {
	for _, holder := range []bool{false, true} {
		t.Run(fmt.Sprint("keeper killed ", holder), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, h *harness) {
				s := h.crashDuringStart(crashPlan{At: pointFork, KillHolder: holder}, "exit 3")
				all, err := h.c.List(h.ctx())
				if err != nil || len(all) != 0 {
					t.Errorf("tasks = %+v, %v; want none", all, err)
				}
				for _, dir := range []string{"tasks", "pipes"} {
					if left, err := os.ReadDir(filepath.Join(h.rc.Dir, dir)); len(left) != 0 || err != nil {
						t.Errorf("left in %s: %v, %v; want no files", dir, left, err)
					}
				}
				if c := h.cgroups(); c != nil && c.UnifiedParent() != "" {
					if _, err := os.Stat(c.Group(fileName(s.ID)).UnifiedDir()); !os.IsNotExist(err) {
						t.Errorf("the task's cgroup was not removed: %v", err)
					}
				}
				h.start(s)
				if e := h.pollExit(s.ID); e.Code != 3 || e.Unknown {
					t.Errorf("exit = %+v, want code 3", e)
				}
				if out := h.stdout(s.ID); out != "ran\n" {
					t.Errorf("output %q, want one run", out)
				}
			})
		})
	}
}

// After a crash between the fork and its journaling, the task keeps running. On kernels whose
// pidfds keep no exit status it may be killed instead. It never runs twice.
func TestCrashAfterFork(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		s := h.crashDuringStart(crashPlan{At: pointForked}, h.afterGate("go", "echo end; exit 5"))
		if _, err := h.c.Start(h.ctx(), s); err != nil { // finds it running
			t.Fatal(err)
		}
		if !kernelKeepsExitStatus() {
			h.openGate("go")
			if e, out := h.pollExit(s.ID), h.stdout(s.ID); !e.Unknown && e.Code != 5 || strings.Count(out, "ran") > 1 {
				t.Errorf("got %+v, output %q; want code 5 or unknown, and at most one run", e, out)
			}
			return
		}
		h.waitForOutput(s.ID, "ran")
		h.crash() // the recovered state is journaled
		h.startAndConnect()
		h.openGate("go")
		if e := h.pollExit(s.ID); e.Code != 5 || e.Unknown {
			t.Errorf("exit = %+v, want code 5", e)
		}
		if out := h.stdout(s.ID); out != "ran\nend\n" {
			t.Errorf("output %q, want one complete run", out)
		}
	})
}

// A task that exited in the meantime is not started again. Its exit is recovered or reported as
// unknown.
func TestCrashAfterTaskExit(t *testing.T) {
	for _, holder := range []bool{false, true} {
		t.Run(fmt.Sprint("keeper killed ", holder), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, h *harness) {
				s := h.crashDuringStart(crashPlan{At: pointForked, AfterExit: true, KillHolder: holder}, "exit 7")
				known := !holder && kernelKeepsExitStatus() && h.c.Mode().Cgroup
				if _, err := h.c.Start(h.ctx(), s); err != nil {
					t.Fatal(err)
				}
				e := h.pollExit(s.ID)
				if known && (e.Code != 7 || e.Unknown) || !known && (!e.Unknown || !strings.Contains(e.Message, "interrupted")) {
					t.Errorf("exit = %+v, want code 7, or unknown if the kernel does not keep it", e)
				}
				if e.At.IsZero() || time.Since(e.At) > testTimeout {
					t.Errorf("exit time = %v, want a recent one", e.At)
				}
				if out := h.stdout(s.ID); !holder && out != "ran\n" || strings.Count(out, "\n") > 1 {
					t.Errorf("output %q, want at most one run", out)
				}
			})
		})
	}
}

// After a crash at any moment of a start, the next supervisor starts or finds the task, so it runs
// once.
func TestCrashAtAnyPointOfStart(t *testing.T) {
	t.Parallel()
	inBothModes(t, func(t *testing.T, h *harness) {
		for i := range 15 {
			s := h.sh(fmt.Sprint("task-", i), "echo ran; exit 3")
			engineErr := make(chan struct{})
			go func(c *Client) {
				defer close(engineErr)
				c.Start(h.ctx(), s)
			}(h.c)
			<-time.After(time.Duration(i) * 600 * time.Microsecond)
			h.crash()
			<-engineErr
			h.startAndConnect()
			if _, err := h.c.Start(h.ctx(), s); err != nil {
				t.Fatal(err)
			}
			e, out := h.pollExit(s.ID), h.stdout(s.ID)
			sure := kernelKeepsExitStatus() && h.c.Mode().Cgroup
			if sure && (e.Code != 3 || e.Unknown || out != "ran\n") || !e.Unknown && e.Code != 3 || len(out) > len("ran\n") {
				t.Errorf("after %d times 0.6 ms: got %+v, output %q; want code 3 and at most one run", i, e, out)
			}
		}
	})
}

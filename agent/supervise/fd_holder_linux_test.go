package supervise

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// crashBoth kills the supervisor and the agent, as simultaneously as possible.
func (h *harness) crashBoth() {
	h.t.Helper()
	agent := h.agentPID()
	h.cmd.Process.Kill()
	syscall.Kill(agent, syscall.SIGKILL)
	<-h.done
	h.eventually("the agent to exit", func() bool { return !isAlive(agent) })
}

// holderPID returns the descriptor holder's PID, or 0 if none is recorded.
func (h *harness) holderPID() int {
	b, _ := os.ReadFile(filepath.Join(h.rc.Dir, "keeper"))
	pid, _, _ := strings.Cut(string(b), " ")
	n, _ := parseUint32(pid)
	return int(n)
}

// A task that exits without a supervisor or agent keeps its last output and, on newer kernels, its
// exit status.
func TestOutputAndExitSurviveDoubleCrash(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		st := h.start(h.sh("task", h.afterGate("go", "echo last words; echo of it >&2; exit 3")))
		h.start(h.sh("living", "echo one; "+h.afterGate("on", "echo two; exit 4")))
		h.crashBoth()
		h.openGate("go")
		h.eventually("its end", func() bool { return !isAlive(st.PID) })
		h.startAndConnect()
		e := h.pollExit("task")
		if kernelKeepsExitStatus() && (e.Unknown || e.Code != 3) {
			t.Errorf("exit = %+v, want code 3", e)
		}
		if out, err := h.stdout("task"), h.readLogs("task.stderr"); out != "last words\n" || err != "of it\n" {
			t.Errorf("output %q and %q, want the last line of each stream", out, err)
		}
		h.openGate("on")
		if e := h.pollExit("living"); kernelKeepsExitStatus() && e.Code != 4 {
			t.Errorf("surviving task: exit = %+v, want code 4", e)
		}
		if out := h.stdout("living"); out != "one\ntwo\n" {
			t.Errorf("output %q, want both lines", out)
		}
	})
}

func TestHolderLifecycle(t *testing.T) {
	t.Parallel()
	h := newHarness(t).startAndConnect()
	if h.holderPID() != 0 {
		t.Error("the descriptor holder runs before the first task")
	}
	h.start(h.sh("task", h.afterGate("go", "exit 3")))
	first := h.holderPID()
	if !isAlive(first) {
		t.Fatal("the descriptor holder is not running")
	}
	parent, err := readStat(first)
	if err != nil || parent.ppid != h.cmd.Process.Pid {
		t.Errorf("the descriptor holder's parent = %d, %v; want the supervisor", parent.ppid, err)
	}

	// It is replaced when killed.
	syscall.Kill(first, syscall.SIGKILL)
	h.eventually("another keeper", func() bool { return h.holderPID() != first && isAlive(h.holderPID()) })

	// It survives the supervisor, but releases the lock, the agent's connection and the log files.
	second := h.holderPID()
	h.crashBoth()
	h.eventually("letting go", func() bool {
		pipes, others := 0, 0
		entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", second))
		for _, entry := range entries {
			switch link, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%s", second, entry.Name())); {
			case strings.HasPrefix(link, filepath.Join(h.rc.Dir, "pipes")):
				pipes++
			case !strings.HasSuffix(link, "[pidfd]"):
				others++
			}
		}
		return err == nil && pipes == 2 && others == 0
	})
	h.startAndConnect()
	h.eventually("its end", func() bool { return !isAlive(second) })

	// An upgrade replaces it.
	third := h.holderPID()
	h.cmd.Process.Signal(syscall.SIGHUP)
	h.eventually("the old descriptor holder to exit", func() bool { return !isAlive(third) })
	h.connect()

	// After a graceful exit, it remains only if tasks are still running.
	fourth := h.holderPID()
	h.cmd.Process.Signal(syscall.SIGTERM)
	<-h.done
	if !isAlive(fourth) {
		t.Error("the descriptor holder exited before the task")
	}
	h.startAndConnect()
	h.openGate("go")
	h.pollExit("task")
	fifth := h.holderPID()
	h.cmd.Process.Signal(syscall.SIGTERM)
	<-h.done
	h.eventually("the last descriptor holder to exit", func() bool { return !isAlive(fifth) })
}

// An orphaned holder exits on SIGTERM, so that it does not delay a host shutdown.
func TestHolderExitsOnSIGTERM(t *testing.T) {
	h := newHarness(t).startAndConnect()
	h.start(h.sh("task", "sleep 1000"))
	h.crashBoth()
	holder := h.holderPID()
	syscall.Kill(holder, syscall.SIGTERM)
	h.eventually("its end", func() bool { return !isAlive(holder) })
}

func BenchmarkHolder(b *testing.B) {
	for range b.N {
		h := newHarness(b).startAndConnect()
		for i := range 200 {
			s := h.sh(fmt.Sprint("idle", i), "")
			s.Command, s.Args = "/bin/sleep", []string{"1000"}
			h.start(s)
		}
		b.ReportMetric(pss(b, h.holderPID()), "PSS-KB")
	}
}

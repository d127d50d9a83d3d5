package supervise

import (
	"log/slog"
	"syscall"
	"testing"
)

// dial connects this process to the standalone supervisor, as its agent.
func (h *harness) dial() {
	h.t.Helper()
	c, err := Dial(h.ctx(), h.rc.Dir, slog.New(slog.DiscardHandler))
	if err != nil {
		h.t.Fatal(err)
	}
	h.c = c
}

// exitAgent simulates the agent's exit.
func (h *harness) exitAgent() {
	h.c.conn.Close()
	h.c.lock.Close()
}

// The supervisor remains the tasks' parent without an agent, so exit statuses need no kernel
// support.
func TestStandaloneSupervisor(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		h.cleanUp()
		h.rc.Standing = true
		h.launch()
		h.dial()
		task := h.start(h.sh("task", h.afterGate("go", "echo bye; exit 7")))
		long := h.start(h.sh("long", "trap 'echo polite; exit 0' TERM; echo ready; while :; do sleep 0.05; done"))
		h.waitForOutput("long", "ready")
		h.exitAgent()
		h.openGate("go")
		h.eventually("the task to be reaped without an agent", func() bool {
			_, err := readStat(task.PID)
			return err != nil
		})
		if s, err := readStat(long.PID); err != nil || s.ppid != h.cmd.Process.Pid {
			t.Errorf("task without an agent: %+v, %v; want the supervisor as its parent", s, err)
		}
		h.dial()
		if e := h.awaitExit("task"); e.Code != 7 || e.Unknown || h.stdout("task") != "bye\n" {
			t.Errorf("got %+v, output %q; want code 7 and \"bye\"", e, h.stdout("task"))
		}

		// It re-executes while an agent is connected, which must reconnect.
		h.cmd.Process.Signal(syscall.SIGHUP)
		select {
		case <-h.c.Done():
		case <-h.ctx().Done():
			t.Fatal("the supervisor did not re-execute")
		}
		h.exitAgent()
		h.dial()
		if s, err := readStat(long.PID); err != nil || s.ppid != h.cmd.Process.Pid {
			t.Errorf("task after an upgrade: %+v, %v; want the supervisor as its parent", s, err)
		}

		// It stops its tasks when it exits, gracefully at first.
		h.cmd.Process.Signal(syscall.SIGTERM)
		h.wantExitStatus(0)
		h.wantAllGone([]int{long.PID})
		if got := h.stdout("long"); got != "ready\npolite\n" {
			t.Errorf("output %q, want a graceful stop", got)
		}
		if HasStandalone(h.rc.Dir) {
			t.Error("the socket remains after the supervisor exited")
		}
	})
}

func TestFrozenTaskResumesWithoutAgent(t *testing.T) {
	h := newHarness(t)
	h.rc.Standing = true
	h.launch()
	h.dial()
	h.start(h.sh("db", h.afterGate("go", "echo resumed")))
	if err := h.c.Freeze(h.ctx(), "db", true); err != nil {
		t.Fatal(err)
	}
	h.exitAgent()
	h.openGate("go")
	h.waitForOutput("db", "resumed")
}

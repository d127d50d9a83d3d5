package supervise

import (
	"errors"
	"syscall"
	"testing"
	"time"
)

func TestShutdownUsesStopPolicies(t *testing.T) {
	h := newHarness(t)
	h.rc.Standing = true
	h.launch()
	h.dial()
	start := func(id, traps string, policy StopPolicy) {
		h.start(h.sh(id, traps+"; echo ready; while :; do sleep 0.05; done"))
		h.waitForOutput(id, "ready")
		if err := h.c.SetStopPolicy(h.ctx(), id, policy); err != nil {
			t.Fatal(err)
		}
	}
	start("db", "stop() { echo stopping; "+h.afterGate("flushed", "exit 3")+"; }; trap stop USR1", StopPolicy{syscall.SIGUSR1, time.Hour})
	start("stuck", "trap '' TERM", StopPolicy{syscall.SIGTERM, time.Millisecond})
	h.start(h.sh("finished", "true"))
	h.pollExit("finished")
	if err := h.c.Freeze(h.ctx(), "db", true); err != nil {
		t.Fatal(err)
	}

	h.cmd.Process.Signal(syscall.SIGTERM)
	h.waitForOutput("db", "stopping")
	lateStart := make(chan error, 1)
	ctx, late := h.ctx(), h.sh("late", "true")
	go func() {
		_, err := h.c.Start(ctx, late)
		lateStart <- err
	}()
	if e := h.pollExit("stuck"); e.Signal != int(syscall.SIGKILL) {
		t.Errorf("the task that ignores its signal: %+v, want SIGKILL", e)
	}
	h.openGate("flushed")
	h.wantExitStatus(0)
	if err := <-lateStart; !errors.Is(err, ErrGone) {
		t.Errorf("a start during the shutdown: got %v, want ErrGone", err)
	}

	h.exitAgent()
	h.launch()
	h.dial()
	if e := h.pollExit("db"); e.Code != 3 || !e.Interrupted {
		t.Errorf("the stopped task: %+v, want code 3 and Interrupted", e)
	}
	if e := h.pollExit("finished"); e.Interrupted {
		t.Errorf("the task that had exited before: %+v, want it not marked Interrupted", e)
	}
}

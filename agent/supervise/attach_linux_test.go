package supervise

import (
	"io"
	"strings"
	"syscall"
	"testing"
)

func TestAttachedTaskSeesOnlyARealEndOfInput(t *testing.T) {
	t.Run("supervisor as the agent's parent", func(t *testing.T) {
		h := newHarness(t).startAndConnect()
		checkEndOfInput(t, h, func() {
			h.c.call(h.ctx(), request{Verb: verbTestExit, Signal: 3})
			h.connect()
		})
	})
	t.Run("standalone supervisor", func(t *testing.T) {
		h := newHarness(t)
		h.rc.Standing = true
		h.launch()
		h.dial()
		checkEndOfInput(t, h, func() {
			h.exitAgent()
			h.dial()
		})
	})
}

func checkEndOfInput(t *testing.T, h *harness, restartAgent func()) {
	for id, want := range map[string]string{"complete": "end\n", "crashed": ""} {
		task, err := h.c.StartAttached(h.ctx(), h.sh(id, "read x; echo end"))
		if err != nil {
			t.Fatal(err)
		}
		defer task.Close()
		if id == "complete" {
			task.CloseWrite()
		} else {
			task.pipes.parent[0].Close() // as the kernel does when the agent dies
			restartAgent()
			if exit := h.pollExit(id); exit.Signal != int(syscall.SIGKILL) {
				t.Errorf("exit = %+v, want SIGKILL", exit)
			}
		}
		var out strings.Builder
		if err := task.CopyOutput(&out, io.Discard); err != nil || out.String() != want {
			t.Errorf("%s: output = %q, %v; want %q", id, &out, err, want)
		}
	}
}

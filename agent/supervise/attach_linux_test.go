package supervise

import (
	"io"
	"strings"
	"syscall"
	"testing"
)

func TestAttachedTaskSeesOnlyARealEndOfInput(t *testing.T) {
	h := newHarness(t).startAndConnect()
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
			h.c.call(h.ctx(), request{Verb: verbTestExit, Signal: 3})
			h.connect()
			if exit := h.pollExit(id); exit.Signal != int(syscall.SIGKILL) {
				t.Errorf("it exited with %+v", exit)
			}
		}
		var out strings.Builder
		if err := task.CopyOutput(&out, io.Discard); err != nil || out.String() != want {
			t.Errorf("%s: %q, %v", id, &out, err)
		}
	}
}

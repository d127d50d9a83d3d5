package work

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// sendCommand sends a restart or signal request with a request ID.
func (ta *testAgent) sendCommand(ctx context.Context, id, path, body string) (int, string) {
	r := httptest.NewRequestWithContext(ctx, "PUT", "/v1/client/allocation/"+path, strings.NewReader(body))
	if id != "" {
		r.Header.Set(cluster.HeaderRequestID, id)
	}
	w := httptest.NewRecorder()
	ta.node.Handler().ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// Requests are repeated as by a server that got no response: immediately, later, and after an agent
// restart.
func TestCommandsAreIdempotent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer func() { n.stop() }()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		query := func(id string) {
			t.Helper()
			for path, body := range map[string]string{"/restart": "", "/signal": `{"Signal": "SIGHUP"}`} {
				if code, text := n.sendCommand(t.Context(), id, a.ID.String()+path, body); code != http.StatusOK {
					t.Errorf("%s %s: %d %s, want 200", id, path, code, text)
				}
				sleep(3 * time.Second)
			}
		}
		done := func(when string, times int) {
			t.Helper()
			hups := 0
			for _, s := range w.sentSignals() {
				if strings.HasSuffix(s, " SIGHUP") {
					hups++
				}
			}
			if web := taskState(t, w.alloc(a.ID), "web"); int(web.Restarts) != times || len(w.started()) != times+1 || hups != times {
				t.Errorf("%s: %d restarts, %d starts, %d signals, want %d", when, web.Restarts, len(w.started()), hups, times)
			}
		}
		for range 3 {
			query("one")
		}
		done("same request three times", 1)
		n.stop()
		n = w.start(0)
		sleep(time.Second)
		query("one")
		done("repeated after an agent restart", 1)
		query("two")
		done("different request ID", 2)
		query("")
		query("")
		done("no request ID", 4)
		sleep(time.Duration(commandRetention) + time.Second)
		query("one")
		done("repeated after the ID expired", 5)
		for i := range 2 * maxCommands {
			n.sendCommand(t.Context(), strings.Repeat("x", i+1), a.ID.String()+"/signal", `{"Signal": "SIGUSR1"}`)
		}
		synctest.Wait()
		if got := len(n.node.runner(a.ID).record().Commands); got != maxCommands {
			t.Errorf("%d commands are recorded, want %d", got, maxCommands)
		}
	})
}

// The caller disconnects while the command is running.
func TestCommandOutlivesRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer func() { n.stop() }()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		run := n.node.runner(a.ID)
		start, times := make(chan struct{}), 0
		work := func(ctx context.Context) error {
			times++
			close(start)
			select {
			case <-time.After(time.Second):
				return cluster.Errorf(cluster.CodeInvalid, "no such signal")
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		ctx, cut := context.WithCancel(t.Context())
		go func() {
			<-start
			cut()
		}()
		if err := run.runCommandOnce(ctx, "one", work); err != context.Canceled {
			t.Errorf("canceled request: error = %v, want context.Canceled", err)
		}
		for range 2 { // during the command, and after it
			if err := run.runCommandOnce(t.Context(), "one", work); cluster.CodeOf(err) != cluster.CodeInvalid || err.Error() != "no such signal" || times != 1 {
				t.Errorf("retry: error %v, ran %d times; want \"no such signal\", once", err, times)
			}
			sleep(time.Second)
		}
	})
}

// The agent is killed after sending a signal, but before journaling the result.
func TestCommandResultIsUnknownAfterCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		n.pmu.Lock()
		n.dieAt = len(n.points) + 4 // before and after the journal write, then before and after the signal
		n.pmu.Unlock()
		n.sendCommand(t.Context(), "one", a.ID.String()+"/signal", `{"Signal": "SIGHUP"}`)
		<-n.done
		if last := n.points[len(n.points)-1]; last != "after signal" {
			t.Fatalf("crashed at %q, want \"after signal\"", last)
		}
		n = w.start(0)
		defer n.stop()
		sleep(time.Second)
		for range 2 {
			code, text := n.sendCommand(t.Context(), "one", a.ID.String()+"/signal", `{"Signal": "SIGHUP"}`)
			if code != http.StatusInternalServerError || !strings.Contains(text, "may or may not") || len(w.sentSignals()) != 1 {
				t.Errorf("got %d %s, sent %q; want 500 \"may or may not\" and 1 signal", code, text, w.sentSignals())
			}
		}
	})
}

// A command that is not journaled could run twice, and a stopped task could not start again.
func TestCommandIsRejectedIfJournalFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer func() { n.stop() }()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		orders := map[string]string{"/restart": "", "/signal": `{"Signal": "SIGHUP"}`}
		w.diskFull.Store(true)
		for range 2 {
			for path, body := range orders {
				code, text := n.sendCommand(t.Context(), "one"+path, a.ID.String()+path, body)
				if code != cluster.CodeRejected.Status() || !strings.Contains(text, "no space left on device") || !strings.Contains(text, "nothing was changed") {
					t.Errorf("%s: %d %s, want a rejection about the full disk", path, code, text)
				}
			}
			if code, text := n.sendCommand(t.Context(), "", a.ID.String()+"/restart", ""); code == http.StatusOK {
				t.Errorf("a request without an ID succeeded: %s", text)
			}
			sleep(10 * time.Second)
		}
		if len(w.running()) != 1 || len(w.started()) != 1 || len(w.sentSignals()) != 0 {
			t.Errorf("running %v, starts %v, signals %v; want 1, 1, none", w.running(), w.started(), w.sentSignals())
		}
		if web := taskState(t, w.alloc(a.ID), "web"); web.State != cluster.TaskRunning || strings.Contains(eventTypes(web), "Restart") {
			t.Errorf("reported events = %s, want a running task with no restart", eventTypes(web))
		}
		w.diskFull.Store(false)
		sleep(5 * time.Second)
		for path, body := range orders {
			if code, text := n.sendCommand(t.Context(), "one"+path, a.ID.String()+path, body); code != http.StatusOK {
				t.Errorf("with free space, %s: got %d %s, want 200", path, code, text)
			}
			sleep(5 * time.Second)
		}
		n.stop() // the journal matches what was done
		n = w.start(0)
		sleep(time.Second)
		for path, body := range orders {
			if code, text := n.sendCommand(t.Context(), "one"+path, a.ID.String()+path, body); code != http.StatusOK {
				t.Errorf("repeated %s: got %d %s, want 200", path, code, text)
			}
		}
		sleep(5 * time.Second)
		if web := taskState(t, w.alloc(a.ID), "web"); web.Restarts != 1 || len(w.started()) != 2 {
			t.Errorf("%d restarts, starts %v, signals %v; want 1 restart and 2 starts", web.Restarts, w.started(), w.sentSignals())
		}
	})
}

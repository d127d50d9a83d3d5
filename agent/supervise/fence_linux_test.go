package supervise

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// renewLease renews one allocation's lease as of now.
func (h *harness) renewLease(alloc string, after time.Duration) (sent time.Duration, expired []string) {
	h.t.Helper()
	sent = boottime()
	expired, err := h.c.Guard(h.ctx(), sent, map[string]FenceSpec{alloc: {After: after}})
	if err != nil {
		h.t.Fatal(err)
	}
	return sent, expired
}

// silentSpec returns a shell script task without output.
func (h *harness) silentSpec(id, script string) Spec {
	s := h.sh(id, script)
	s.Stdout, s.Stderr = Output{}, Output{}
	return s
}

// wantExitAt waits for a process to exit and checks that it lived until the CLOCK_BOOTTIME deadline at,
// less the tolerance early. TestFencePersistence checks the exact deadline with a fake clock.
func (h *harness) wantExitAt(pid int, at, early time.Duration) {
	h.t.Helper()
	h.eventually("the fenced task to exit", func() bool { return !isAlive(pid) })
	if now := boottime(); now < at-early {
		h.t.Errorf("the process exited %v before its deadline", at-now)
	}
}

// A fenced task is killed at its deadline whatever happens to the agent, but not while its lease is
// renewed.
func TestFencedTaskIsKilledWithoutAgent(t *testing.T) {
	t.Parallel()
	for i, row := range []struct {
		name string
		what func(h *harness)
	}{
		{"agent alive", func(h *harness) {}},
		{"agent stopped", func(h *harness) {
			agent := h.agentPID()
			syscall.Kill(agent, syscall.SIGSTOP)
			h.t.Cleanup(func() { syscall.Kill(agent, syscall.SIGCONT) })
		}},
		{"agent killed", func(h *harness) { syscall.Kill(h.agentPID(), syscall.SIGKILL) }},
		{"supervisor and agent killed", func(h *harness) {
			h.crash()
			h.launch()
		}},
		{"upgrade by exec", func(h *harness) { h.cmd.Process.Signal(syscall.SIGHUP) }},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			h := newHarness(t).startAndConnect()
			guarded, unguarded := fmt.Sprint("guarded-", i), fmt.Sprint("unguarded-", i)
			h.renewLease(guarded, time.Hour) // the lease must not expire while the tasks start
			st := h.start(h.silentSpec(guarded+"/main/1", "sleep 1000 & sleep 1000"))
			free := h.start(h.silentSpec(unguarded+"/main/1", "sleep 1000"))
			// The lease must outlast any pause between two renewals on an overloaded host.
			after := max(5*time.Second, 1500*time.Millisecond*slowdown)
			renew := time.NewTicker(20 * time.Millisecond)
			defer renew.Stop()
			var sent time.Duration
			for begun := boottime(); boottime()-begun < after+after/2; <-renew.C {
				sent, _ = h.renewLease(guarded, after)
			}
			if !isAlive(st.PID) {
				t.Fatal("the task was killed although its lease was renewed")
			}
			row.what(h)
			h.wantExitAt(st.PID, sent+after, after/10) // the persisted lease may be that much older
			if !isAlive(free.PID) {
				t.Error("a task without a lease was killed too")
			}
		})
	}
}

func TestExpiredAllocStaysDown(t *testing.T) {
	t.Parallel()
	h := newHarness(t).startAndConnect()
	h.renewLease("a1", time.Hour) // the lease must not expire while the task starts
	st := h.start(h.silentSpec("a1/main/1", "sleep 1000"))
	const after = 2 * time.Second
	sent, _ := h.renewLease("a1", after)
	h.wantExitAt(st.PID, sent+after, 0)
	if _, expired := h.renewLease("a1", time.Hour); !reflect.DeepEqual(expired, []string{"a1"}) {
		t.Errorf("expired after another renewal = %v, want a1", expired)
	}
	if _, err := h.c.Start(h.ctx(), h.silentSpec("a1/main/2", "sleep 1000")); !errors.Is(err, ErrFenced) {
		t.Errorf("start of an expired allocation: error = %v, want ErrFenced", err)
	}
	h.crash()
	h.launch()
	h.connect()
	if _, err := h.c.Start(h.ctx(), h.silentSpec("a1/main/2", "sleep 1000")); !errors.Is(err, ErrFenced) {
		t.Errorf("start of an expired allocation after a restart: error = %v, want ErrFenced", err)
	}
	if err := h.c.Unguard(h.ctx(), []string{"a1"}); err != nil {
		t.Fatal(err)
	}
	h.start(h.silentSpec("a1/main/3", "sleep 1000"))
	if _, err := os.Stat(filepath.Join(h.rc.Dir, "fence.json")); !os.IsNotExist(err) {
		t.Errorf("the fence file exists without leases: %v", err)
	}
}

// Deadlines are restored from disk, but only within one boot.
func TestFencePersistence(t *testing.T) {
	log := slog.New(slog.NewTextHandler(io.Discard, nil))
	path := filepath.Join(t.TempDir(), "fence.json")
	open := func(boot string) *fence {
		t.Helper()
		f, err := openFence(path, boot, log)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	f := open("b1")
	apply := func(sent, now time.Duration, done ...string) []string {
		t.Helper()
		expired, err := f.apply(fenceUpdate{Sent: sent, Renewed: map[string]FenceSpec{"a": {After: 10 * time.Second}, "b": {After: time.Minute, Containers: true}}, Removed: done}, now)
		if err != nil {
			t.Fatal(err)
		}
		return expired
	}
	apply(100*time.Second, 101*time.Second)
	apply(100500*time.Millisecond, 101*time.Second)
	if got := open("b1").allocs["a"].Sent; got != 100*time.Second {
		t.Errorf("stored renewal = %v, want 100s, because small changes are not written", got)
	}
	apply(102*time.Second, 102*time.Second)
	if got := open("b1").allocs["a"].Sent; got != 102*time.Second {
		t.Errorf("stored renewal = %v, want 102s", got)
	}
	if got := len(open("b2").allocs); got != 0 {
		t.Errorf("%d leases after a reboot, want none", got)
	}
	if expired := apply(112*time.Second, 112*time.Second); !reflect.DeepEqual(expired, []string{"a"}) {
		t.Errorf("expired after a late renewal = %v, want a", expired)
	}
	f = open("b1")
	expired, next, err := f.expire(113 * time.Second)
	if err != nil || !expired["a"].Expired || len(expired) != 1 || next != 172*time.Second {
		t.Errorf("expired %v, next deadline %v, %v; want a and 172s", expired, next, err)
	}
	if got := apply(500*time.Second, 114*time.Second); len(got) != 1 || f.allocs["b"].Sent != 114*time.Second {
		t.Errorf("a renewal from the future: %v, %v; want it capped at the current time", got, f.allocs["b"])
	}
	f.apply(fenceUpdate{Removed: []string{"a", "b", "c"}}, 115*time.Second)
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("the fence file exists without leases: %v", err)
	}
	if err := os.WriteFile(path, []byte(`{"Ver`), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := len(open("b1").allocs); got != 0 {
		t.Errorf("%d leases from a corrupt file, want none", got)
	}
}

// Containers are killed through their engine and, without it, by their processes' environment.
func TestFenceKillsContainers(t *testing.T) {
	const alloc = "00000000-aaaa-bbbb-cccc-000000000001"
	var killed atomic.Value
	socket := filepath.Join(t.TempDir(), "engine.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	engine := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodGet && strings.Contains(r.URL.Query().Get("filters"), allocLabel+"="+alloc):
			io.WriteString(w, `[{"Id": "c1"}]`)
		case r.Method == http.MethodPost:
			killed.Store(r.URL.String())
			w.WriteHeader(http.StatusNoContent)
		default:
			io.WriteString(w, `[]`)
		}
	})}
	served := make(chan struct{})
	go func() { engine.Serve(l); close(served) }()
	t.Cleanup(func() { engine.Close(); <-served })
	t.Setenv("DOCKER_HOST", "unix://"+socket)

	foreign := exec.Command("sleep", "1000") // like a container's process, not a task of the supervisor
	foreign.Env = append(os.Environ(), allocEnv+"="+alloc)
	bystander := exec.Command("sleep", "1000")
	bystander.Env = append(os.Environ(), allocEnv+"="+strings.Replace(alloc, "1", "2", 1))
	for _, c := range []*exec.Cmd{foreign, bystander} {
		if err := c.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Process.Kill(); c.Wait() })
	}

	h := newHarness(t).startAndConnect()
	sent := boottime()
	if _, err := h.c.Guard(h.ctx(), sent, map[string]FenceSpec{alloc: {After: 300 * time.Millisecond, Containers: true}}); err != nil {
		t.Fatal(err)
	}
	syscall.Kill(h.agentPID(), syscall.SIGKILL)
	h.wantExitAt(foreign.Process.Pid, sent+300*time.Millisecond, 0)
	foreign.Wait()
	h.eventually("the kill request to Docker Engine", func() bool { return killed.Load() != nil })
	if got := killed.Load(); got != "/containers/c1/kill?signal=KILL" {
		t.Errorf("request = %v, want SIGKILL for c1", got)
	}
	if !isAlive(bystander.Process.Pid) {
		t.Error("a process of another allocation was killed")
	}
}

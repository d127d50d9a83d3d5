package supervise

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// startExec runs a shell script in the task, and returns the PID of a process that it started in a
// new session.
func (h *harness) startExec(task string, number uint64) int {
	h.t.Helper()
	file := filepath.Join(h.logs, "errand-"+strconv.FormatUint(number, 10))
	spec := h.sh(task, "trap '' HUP; setsid sh -c 'echo $$ >"+file+".new; mv "+file+".new "+file+"; exec sleep 1000' & wait")
	spec.Stdout, spec.Stderr = Output{}, Output{}
	null := os.DevNull
	if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &spec, ExecID: number, Files: [3]string{null, null, null}}); err != nil {
		h.t.Fatal(err)
	}
	pid := 0
	h.eventually("the exec command to start", func() bool {
		text, _ := os.ReadFile(file)
		pid, _ = strconv.Atoi(strings.TrimSpace(string(text)))
		return pid > 0
	})
	return pid
}

// Exec commands are killed when their agent exits, and by the next supervisor after a crash. The
// task keeps running.
func TestExecEndsWithAgent(t *testing.T) {
	for name, change := range map[string]func(*harness){"root": func(*harness) {}, "nobody": asNobody} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, change).startAndConnect()
			st := h.start(h.sh("web", "exec sleep 1000"))
			left, stays := h.startExec("web", 1), h.startExec("web", 2)
			if _, err := h.c.call(h.ctx(), request{Verb: verbCancelExec, ExecID: 1}); err != nil {
				t.Fatal(err)
			}
			if isAlive(left) || !isAlive(stays) || !isAlive(st.PID) {
				t.Errorf("alive: canceled command %v, other command %v, task %v; want false, true, true", isAlive(left), isAlive(stays), isAlive(st.PID))
			}
			h.c.call(h.ctx(), request{Verb: verbTestExit, Signal: 3})
			h.eventually("the agent's exec commands to exit", func() bool { return !isAlive(stays) })
			h.connect()
			stray, grouped := h.startExec("web", 1), h.c.Mode().Cgroup
			h.crash()
			h.startAndConnect()
			if grouped && isAlive(stray) {
				t.Error("an exec command survived a restart of the supervisor")
			}
			if !isAlive(st.PID) {
				t.Error("the task has exited")
			}
			if err := h.c.Kill(h.ctx(), "web"); err != nil {
				t.Fatal(err)
			}
			h.pollExit("web")
			if isAlive(stray) {
				t.Error("a command outlives its task")
			}
			spec := h.sh("web", "true")
			if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &spec, ExecID: 5}); !errors.Is(err, ErrExited) {
				t.Errorf("exec in a task that has exited: %v, want ErrExited", err)
			}
		})
	}
}

// A background process then belongs to the task: it survives a supervisor restart, but not the task.
func TestExecKeepsBackgroundProcesses(t *testing.T) {
	h := newHarness(t).startAndConnect()
	h.start(h.sh("web", "exec sleep 1000"))
	file := filepath.Join(h.logs, "pids")
	spec := h.sh("web", "sleep 1000 & echo $$ $! >"+file+".new; mv "+file+".new "+file)
	null := os.DevNull
	if _, err := h.c.call(h.ctx(), request{Verb: verbExec, Spec: &spec, ExecID: 1, Files: [3]string{null, null, null}, KeepBackground: true}); err != nil {
		t.Fatal(err)
	}
	var shell, background int
	h.eventually("the command to exit", func() bool {
		text, _ := os.ReadFile(file)
		fmt.Sscan(string(text), &shell, &background)
		groups, _ := readCgroupFile(background)
		return background > 0 && !isAlive(shell) && !strings.Contains(string(groups), execCgroupPrefix)
	})
	h.crash()
	h.startAndConnect()
	if !isAlive(background) {
		t.Error("the background process was killed")
	}
	if err := h.c.Kill(h.ctx(), "web"); err != nil {
		t.Fatal(err)
	}
	h.pollExit("web")
	if isAlive(background) {
		t.Error("the background process outlives its task")
	}
}

// A background process keeps the pipe open, and the command's last output is still in it. Without
// a grace period, the deadline passes before the read, as it can on an overloaded node.
func TestOutputEndsDespiteOpenPipe(t *testing.T) {
	var out strings.Builder
	s, err := openExecStreams(Exec{Stdout: &out}, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if _, err := s.child[1].WriteString("last"); err != nil {
		t.Fatal(err)
	}
	s.stopOutput()
	if copyOutput(&out, s.parent[1], 0); out.String() != "last" {
		t.Errorf("got %q, want \"last\"", out.String())
	}
}

// The old agent must not wait for an exit that will never be reported.
func TestUpgradeDuringExec(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		h.start(h.sh("web", "exec sleep 1000"))
		begun, done := filepath.Join(h.logs, "begun"), filepath.Join(h.logs, "over")
		spec := h.sh("web", ">"+begun+"; exec sleep 1000")
		frame, err := encodeFrame(request{Verb: verbTestRun, Spec: &spec, Task: done})
		if err == nil {
			_, err = h.c.conn.Write(frame)
		}
		if err != nil {
			t.Fatal(err)
		}
		there := func(file string) bool { _, err := os.Stat(file); return err == nil }
		h.eventually("the exec command to start", func() bool { return there(begun) })
		before := h.agentPID()
		h.cmd.Process.Signal(syscall.SIGHUP)
		h.eventually("the agent to exit", func() bool { return !isAlive(before) })
		if !there(done) {
			t.Error("the agent was killed while it waited for its exec command")
		}
	})
}

// A supervisor takes over the connection of another that has not yet replied to an exec request.
func TestReexecBeforeExecStarts(t *testing.T) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	replay, err := unix.Dup(pair[0])
	if err != nil {
		t.Fatal(err)
	}
	open := func(fd int) *session {
		s := &supervisor{log: slog.New(slog.DiscardHandler), ctx: t.Context()}
		sess, err := openSession(s, fd, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			sess.conn.Close()
			s.group.Wait()
		})
		return sess
	}
	old, next, agent := open(pair[0]), open(replay), open(pair[1])
	old.s.reexecMu.Lock()
	defer old.s.reexecMu.Unlock()
	old.start(nil)
	c := newClient(agent.conn)
	failed := make(chan error)
	go func() {
		_, err := c.Exec(context.Background(), Exec{Spec: Spec{ID: "web", Command: "true"}})
		failed <- err
	}()
	(&harness{t: t}).eventually("the request", func() bool {
		old.writeMu.Lock()
		defer old.writeMu.Unlock()
		return len(old.pending) > 0
	})
	old.suspend()
	next.start(slices.Collect(maps.Values(old.pending)))
	if err := <-failed; err == nil || !strings.Contains(err.Error(), "run the command again") {
		t.Errorf("got %v, want advice to run the command again", err)
	}
}

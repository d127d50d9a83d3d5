package supervise

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
	"github.com/cluster/cluster/internal/testhost"
)

// inBothModes runs a test with cgroups, if possible, and without.
func inBothModes(t *testing.T, f func(t *testing.T, h *harness)) {
	t.Run("cgroup", func(t *testing.T) {
		testhost.NeedsRoot(t)
		f(t, newHarness(t).startAndConnect())
	})
	t.Run("process group", func(t *testing.T) {
		f(t, newHarness(t, asNobody).startAndConnect())
	})
}

func TestExits(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		for script, want := range map[string]Exit{
			"exit 0":        {},
			"exit 3":        {Code: 3},
			"kill -TERM $$": {Signal: 15},
			"kill -KILL $$": {Signal: 9},
		} {
			s := h.sh("t-"+strings.Fields(script)[1], "echo before; "+script)
			st := h.start(s)
			e := h.awaitExit(s.ID)
			if e.At.Before(st.StartedAt) {
				t.Errorf("%s: exited at %v, before its start at %v", script, e.At, st.StartedAt)
			}
			e.At = want.At
			if e != want {
				t.Errorf("%s: got %+v, want %+v", script, e, want)
			}
			if got := h.stdout(s.ID); got != "before\n" {
				t.Errorf("%s: output %q when the exit was reported, want \"before\"", script, got)
			}
			if replay := h.start(s); replay.PID != st.PID || replay.Exit == nil {
				t.Errorf("second start of an ID gave %+v, want the first task's status", replay)
			}
			if err := h.c.Signal(h.ctx(), s.ID, syscall.SIGTERM); !errors.Is(err, ErrExited) {
				t.Errorf("signal an exited task: error = %v, want ErrExited", err)
			}
			if err := h.c.Forget(h.ctx(), s.ID); err != nil {
				t.Error(err)
			}
			if err := h.c.Signal(h.ctx(), s.ID, syscall.SIGTERM); !errors.Is(err, ErrUnknownTask) {
				t.Errorf("signal a removed task: error = %v, want ErrUnknownTask", err)
			}
		}
		if all, err := h.c.List(h.ctx()); err != nil || len(all) != 0 {
			t.Errorf("tasks after removing all = %v, %v; want none", all, err)
		}
		for _, dir := range []string{"pipes", "tasks"} {
			if left, err := os.ReadDir(h.rc.Dir + "/" + dir); err != nil || len(left) != 0 {
				t.Errorf("left in %s: %v, %v; want no files", dir, left, err)
			}
		}
	})
}

func TestTaskStartsClean(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		s := h.sh("clean", `for f in /proc/$$/fd/*; do [ -e $f ] && echo "${f##*/} -> $(readlink $f)"; done
			cat /proc/$$/oom_score_adj
			tr '\0' '\n' </proc/$$/environ | sort
			pwd
			awk '{print $1 == $6}' /proc/$$/stat`)
		s.Env = append(s.Env, "SECRET=x", MarkerEnv+"=forged")
		s.Dir = "/usr"
		h.start(s)
		if e := h.awaitExit(s.ID); e.Code != 0 {
			t.Errorf("exit = %+v, want code 0", e)
		}
		got := h.stdout(s.ID)
		for _, want := range []string{
			"0 -> /dev/null\n",
			"1 -> " + h.rc.Dir + "/pipes/",
			"2 -> " + h.rc.Dir + "/pipes/",
			"\n0\n",
			"\nCLUSTER_TASK_ID=clean\nHOUSE=" + h.logs + "\nPATH=/usr/local/bin:/usr/bin:/bin\nSECRET=x\n/usr\n1\n",
		} {
			if !strings.Contains(got, want) {
				t.Errorf("want %q in:\n%s", want, got)
			}
		}
		if n := strings.Count(got, " -> "); n != 3 {
			t.Errorf("%d descriptors are open, want 3:\n%s", n, got)
		}
		s = h.sh("signals", "")
		s.Command, s.Args = "cat", []string{"/proc/self/status"}
		h.start(s)
		h.awaitExit(s.ID)
		// Signals 32 and 33 belong to the C library: whoever started the test may have left them
		// ignored.
		for _, mask := range []string{"SigBlk", "SigIgn", "SigCgt"} {
			text := regexp.MustCompile(mask + `:\t([0-9a-f]{16})\n`).FindStringSubmatch(h.stdout(s.ID))
			if len(text) != 2 {
				t.Fatalf("want %s in:\n%s", mask, h.stdout(s.ID))
			}
			if set, err := strconv.ParseUint(text[1], 16, 64); err != nil || set&^(3<<31) != 0 {
				t.Errorf("%s = %s, want an empty mask", mask, text[1])
			}
		}
	})
}

func TestStartErrors(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		plain := func(change func(*Spec)) Spec {
			s := h.sh("bad", "exit 0")
			change(&s)
			return s
		}
		for want, s := range map[string]Spec{
			`start task "bad": run "/no/such": no such file or directory`:                                  plain(func(s *Spec) { s.Command = "/no/such" }),
			`start task "bad": run "nosuch": not found in PATH "/usr/local/bin:/usr/bin:/bin"`:             plain(func(s *Spec) { s.Command = "nosuch" }),
			`start task "bad": run "/etc/passwd": it is not executable: run chmod a+rx on it`:              plain(func(s *Spec) { s.Command = "/etc/passwd" }),
			`start task "bad": look up user "nosuchuser": no such user on this host`:                       plain(func(s *Spec) { s.User = "nosuchuser" }),
			`start task "bad": enter working directory "/no/dir": stat /no/dir: no such file or directory`: plain(func(s *Spec) { s.Dir = "/no/dir" }),
			`start task "bad": open output "bad.stdout": open /no/logs: no such file or directory`:         plain(func(s *Spec) { s.Stdout.Dir = "/no/logs" }),
			`start task "bad": no command given`:                                                           plain(func(s *Spec) { s.Command = "" }),
			`start task "bad": output name "a/b" contains a slash`:                                         plain(func(s *Spec) { s.Stdout.Name = "a/b" }),
			`start task: the ID must be 1 to 512 bytes long and contain no NUL, got 0 bytes`:               plain(func(s *Spec) { s.ID = "" }),
		} {
			_, err := h.c.Start(h.ctx(), s)
			if err == nil || err.Error() != want {
				t.Errorf("got  %v\nwant %s", err, want)
			}
		}
		if h.uid != 0 {
			_, err := h.c.Start(h.ctx(), plain(func(s *Spec) { s.User = "root" }))
			if err == nil || !strings.Contains(err.Error(), "must run as root") {
				t.Errorf("start as root without being root: %v, want \"must run as root\"", err)
			}
		}
		if _, err := h.c.Start(h.ctx(), plain(func(s *Spec) { s.Env = []string{strings.Repeat("x", maxFrame)} })); err == nil {
			t.Error("a task too large for a message was accepted")
		}
		if all, err := h.c.List(h.ctx()); err != nil || len(all) != 0 {
			t.Errorf("tasks after failed starts: %v, %v; want none", all, err)
		}
		h.start(plain(func(*Spec) {})) // the ID is free again
		if e := h.awaitExit("bad"); e.Code != 0 {
			t.Errorf("exit = %+v, want code 0", e)
		}
	})
}

func TestUser(t *testing.T) {
	testhost.NeedsRoot(t)
	h := newHarness(t).startAndConnect()
	for user, want := range map[string]string{
		"nobody":      "65534 65534\n",
		"65534":       "65534 65534\n",
		"nobody:root": "65534 0\n",
		"12345":       "12345 12345\n",
		"12345:54321": "12345 54321\n",
	} {
		s := h.sh("user-"+user, "echo $(id -u) $(id -g); echo reopened >/dev/stderr")
		s.User = user
		h.start(s)
		if e := h.awaitExit(s.ID); e.Code != 0 {
			t.Errorf("%s: %+v %s, want exit code 0", user, e, h.readLogs(s.ID+".stderr"))
		}
		if got := h.stdout(s.ID); got != want {
			t.Errorf("%s: ran as %q, want %q", user, got, want)
		}
		if got := h.readLogs(s.ID + ".stderr"); got != "reopened\n" {
			t.Errorf("%s: stderr %q, want \"reopened\"", user, got)
		}
	}
}

// daemonizingScript starts children in other sessions, orphans and processes that ignore SIGTERM.
// Each prints its PID.
const daemonizingScript = `trap '' TERM HUP INT
	setsid sh -c 'trap "" TERM; echo $$; while :; do sleep 1000; done' &
	(setsid sh -c 'trap "" TERM; (sh -c "echo \$\$; exec sleep 1000" &) ; echo $$; sleep 1000' &)
	sh -c 'echo $$; exec sleep 1000' &
	echo $$`

func (h *harness) daemonPIDs(id string) []int {
	h.t.Helper()
	h.eventually("five processes", func() bool { return strings.Count(h.stdout(id), "\n") == 5 })
	var pids []int
	for _, f := range strings.Fields(h.stdout(id)) {
		n, err := strconv.Atoi(f)
		if err != nil {
			h.t.Fatal(err)
		}
		pids = append(pids, n)
	}
	return pids
}

func (h *harness) wantAllGone(pids []int) {
	h.t.Helper()
	for _, pid := range pids {
		if s, err := readStat(pid); err == nil && s.isAlive() {
			h.t.Errorf("process %d is still running", pid)
		}
	}
}

func TestKillLeavesNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		h.start(h.sh("unruly", daemonizingScript+"; while :; do sleep 1; done"))
		pids := h.daemonPIDs("unruly")
		if err := h.c.Signal(h.ctx(), "unruly", syscall.SIGTERM); err != nil {
			t.Error(err)
		}
		if err := h.c.Kill(h.ctx(), "unruly"); err != nil {
			t.Error(err)
		}
		h.wantAllGone(pids)
		if e := h.awaitExit("unruly"); e.Signal != 9 {
			t.Errorf("exit = %+v, want SIGKILL", e)
		}
		if err := h.c.Kill(h.ctx(), "unruly"); err != nil {
			t.Errorf("kill an exited task: %v", err)
		}
		if err := h.c.Kill(h.ctx(), "nothing"); !errors.Is(err, ErrUnknownTask) {
			t.Errorf("kill an unknown task: error = %v, want ErrUnknownTask", err)
		}
		h.wantNoZombies()
	})
}

func TestDescendantsExitWithMainProcess(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		h.start(h.sh("main", daemonizingScript+"; sleep 1000 & wait"))
		pids := h.daemonPIDs("main")
		st, err := h.c.List(h.ctx())
		if err != nil || len(st) != 1 {
			t.Fatal(st, err)
		}
		syscall.Kill(st[0].PID, syscall.SIGKILL)
		if e := h.awaitExit("main"); e.Signal != 9 {
			t.Errorf("exit = %+v, want SIGKILL", e)
		}
		h.wantAllGone(pids)
		h.wantNoZombies()
	})
}

// wantNoZombies checks that the supervisor has no unreaped children.
func (h *harness) wantNoZombies() {
	h.t.Helper()
	h.eventually("no zombies", func() bool {
		all, _ := listProcesses()
		for _, s := range all {
			if s.ppid == h.cmd.Process.Pid && !s.isAlive() {
				return false
			}
		}
		return true
	})
}

// forkBomb grows to several hundred processes, unless it is limited. A shell exits when it cannot
// fork, which would end the task, so the main process forks only once.
const forkBomb = `trap '' TERM; n=0; bomb() { n=$((n+1)); while [ $n -lt 8 ]; do bomb & bomb; done; sleep 100; }; bomb & exec sleep 100`

func TestForkBomb(t *testing.T) {
	inBothModes(t, func(t *testing.T, h *harness) {
		s := h.sh("bomb", forkBomb)
		s.PidsLimit = 200
		if h.uid != 0 {
			s.Args[1] = `for i in 1 2 3 4 5 6 7 8; do for j in 1 2 3 4 5 6 7 8; do (setsid sh -c 'sleep 100 & sleep 100' &); done; done; sleep 100`
		}
		st := h.start(s)
		h.eventually("many processes", func() bool {
			st, err := h.c.Stats(h.ctx(), s.ID)
			return err == nil && st.Pids >= 100
		})
		if err := h.c.Kill(h.ctx(), s.ID); err != nil {
			t.Fatal(err)
		}
		left, _ := processTree{id: s.ID, pid: st.PID}.scanProcesses()
		if len(left) > 0 {
			t.Errorf("got %d processes are left, want none", len(left))
		}
		h.awaitExit(s.ID)
		h.wantNoZombies()
	})
}

// An OOM kill of the agent must not affect the supervisor.
func TestAgentHasOwnCgroup(t *testing.T) {
	testhost.NeedsRoot(t)
	h := newHarness(t).startAndConnect()
	groups := func(pid int) map[string]string {
		own, err := cgroup.ReadMembership(fmt.Sprintf("/proc/%d/cgroup", pid))
		if err != nil {
			t.Fatal(err)
		}
		return own
	}
	score := func(pid int) string {
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid))
		return strings.TrimSpace(string(b))
	}
	supervisor, agent := h.cmd.Process.Pid, h.agentPID()
	mine, target := groups(supervisor), groups(agent)
	stays := h.cgroups().IsOutsideUnit() // the agent stays in the supervisor's systemd unit
	for _, name := range append(h.c.Mode().Controllers, "") {
		if group, ok := target[name]; ok && (stays != (group == mine[name]) || !stays && filepath.Base(group) != cgroup.AgentName) {
			t.Errorf("in hierarchy %q the agent is in %s, the supervisor in %s; want the same cgroup = %v", name, group, mine[name], stays)
		}
	}
	if score(supervisor) == "0" {
		t.Log("cannot lower OOM scores on this host")
	} else if score(supervisor) != "-1000" || score(agent) != "-500" {
		t.Errorf("OOM scores %s and %s, want -1000 and -500", score(supervisor), score(agent))
	}
	st := h.start(h.sh("task", "sleep 1000"))
	if score(st.PID) != "0" {
		t.Errorf("the task has the OOM score %s, want 0", score(st.PID))
	}
	h.crashAgent(1)
	h.connect()
	if group := groups(h.agentPID())["memory"]; group != target["memory"] {
		t.Errorf("the next agent is in %s, want %s", group, target["memory"])
	}
}

func TestLimits(t *testing.T) {
	testhost.NeedsRoot(t)
	h := newHarness(t).startAndConnect()
	if m := h.c.Mode(); !m.Cgroup || m.String() != "cgroup" {
		t.Fatalf("mode %+v, want cgroup", m)
	}
	t.Run("memory", func(t *testing.T) {
		s := h.sh("greedy", `exec dd if=/dev/zero of=/dev/null bs=200M count=1`)
		s.MemoryLimit = 20 << 20
		h.start(s)
		if e := h.awaitExit(s.ID); !e.OOMKilled || e.Signal != 9 {
			t.Errorf("exit = %+v, want an OOM kill", e)
		}
	})
	t.Run("cpu", func(t *testing.T) {
		s := h.sh("busy", `while :; do :; done`)
		s.CPUHardLimit, s.CPUShares = 10, 500
		h.start(s)
		h.eventually("throttling", func() bool {
			st, err := h.c.Stats(h.ctx(), s.ID)
			return err == nil && st.ThrottledN > 1 && st.Throttled > 0 && st.CPU > 0 && st.Memory > 0
		})
		if err := h.c.Kill(h.ctx(), s.ID); err != nil {
			t.Error(err)
		}
		h.awaitExit(s.ID)
	})
	c := h.cgroups()
	h.eventually("the tasks' cgroups to be removed", func() bool {
		var dirs []string
		for _, parent := range c.Group("").Dirs() {
			more, _ := filepath.Glob(parent + "/*/cgroup.procs")
			dirs = append(dirs, more...)
		}
		dirs = slices.DeleteFunc(dirs, func(dir string) bool { return filepath.Base(filepath.Dir(dir)) == cgroup.AgentName })
		return len(dirs) == 0
	})
}

// The shell uses vfork, so it is often waiting for a child that has not called exec yet.
func TestFreezeStopsForkingTask(t *testing.T) {
	h := newHarness(t).startAndConnect()
	h.start(h.sh("busy", "while :; do /bin/true; done"))
	for i := range 100 {
		if err := h.c.Freeze(h.ctx(), "busy", i%2 == 0); err != nil {
			t.Fatal(err)
		}
	}
}

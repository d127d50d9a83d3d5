package e2e

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

var (
	killSeed  = flag.Uint64("kill.seed", 0, "random seed of TestRandomCrashes; 0 picks one")
	killTimes = flag.Int("kill.times", 30, "number of crashes in TestRandomCrashes")
)

// killJob is the job file of TestRandomCrashes. The first line of each script identifies its
// processes.
const killJob = `
variable "name" {}
variable "release" {}
variable "script" {}
variable "type" {
  default = "service"
}
variable "count" {
  type    = number
  default = 1
}
variable "attempts" {
  type    = number
  default = 0
}

job "kill" {
  id   = var.name
  type = var.type
  group "app" {
    count = var.count
    restart {
      attempts = var.attempts
      interval = "24h"
      delay    = "50ms"
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    %s
    task "app" {
      driver = "raw_exec"
      config {
        command = "sh"
        args    = ["-c", "# job ${var.name} ${var.release}\n${var.script}"]
      }
      resources {
        cpu    = 1
        memory = 10
      }
    }
  }
}
`

// The tasks' scripts. counterScript prints numbers, and writes the last one to a file when it is
// stopped. failScript appends a line for each start. exitScript derives its exit code from the
// allocation index.
const (
	counterScript = `n=1; stop=; trap 'stop=1' INT TERM
until [ $stop ]; do echo $n; n=$((n+1)); case $n in *5|*0) sleep 0.05;; esac; done
echo $((n-1)) >$NOMAD_ALLOC_DIR/last`
	failScript = `echo >>$NOMAD_ALLOC_DIR/starts; sleep 0.7; exit 3`
	exitScript = `sleep %.2f; exit $((NOMAD_ALLOC_INDEX * 3))`
)

// crashTest is the state of TestRandomCrashes, including the expected outcome.
type crashTest struct {
	*testEnv
	t                  *testing.T
	rng                *rand.Rand
	wanted             map[string]int    // number of processes by "job release"
	releaseOf          map[string]string // current release of each counter job
	kills              []time.Time       // when the supervisor was killed
	exitsKnown         bool              // the kernel keeps exit statuses, so none may be reported as unknown
	releases, exitJobs int
}

// TestRandomCrashes kills the agent, the supervisor or both at random moments while jobs are
// submitted, updated and stopped, and tasks exit. Afterwards exactly the wanted processes run, exit
// codes and restart counts are correct, and no log line is lost.
func TestRandomCrashes(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	seed := *killSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("go test ./e2e -run TestRandomCrashes -kill.seed %d -kill.times %d", seed, *killTimes)
	c := &crashTest{testEnv: tempEnv(t), t: t, rng: rand.New(rand.NewPCG(seed, 0)), wanted: map[string]int{}, releaseOf: map[string]string{},
		exitsKnown: kernelKeepsExitStatus()}
	if !c.exitsKnown {
		t.Log("an exit may be unknown: that needs Linux 6.15, root and the unified cgroup hierarchy")
	}
	c.setUp()
	for i := range *killTimes {
		c.changeJobs(i)
		<-time.After(time.Duration(c.rng.IntN(800)) * time.Millisecond)
		c.crashRandomly()
	}
	c.mustRun("node", "status")
	c.check(c.awaitReady())
	c.checkProcesses()
	c.checkExitCodes()
	c.checkRestartCount()
	c.checkLogs()
}

// kernelKeepsExitStatus reports whether the kernel gives a non-parent the exit status of a process
// in a cgroup, even after it was reaped.
func kernelKeepsExitStatus() bool {
	groups, _ := os.ReadFile("/proc/self/cgroup")
	if os.Geteuid() != 0 || !strings.Contains("\n"+string(groups), "\n0::") {
		return false
	}
	pidfd := -1
	cmd := exec.Command("true")
	cmd.SysProcAttr = &syscall.SysProcAttr{PidFD: &pidfd}
	if cmd.Run() != nil || pidfd < 0 {
		return false
	}
	defer unix.Close(pidfd)
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(pidfd), unix.PIDFD_GET_INFO, uintptr(unsafe.Pointer(&info)))
	return errno == 0 && info.Mask&unix.PIDFD_INFO_EXIT != 0
}

func (c *crashTest) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *crashTest) setUp() {
	service, batch := fmt.Sprintf(killJob, "update {\n min_healthy_time = \"0s\"\n max_parallel = 5\n }"), fmt.Sprintf(killJob, "")
	for file, text := range map[string]string{
		"service.hcl": service, "batch.hcl": batch, "one.hcl": "client {\n  gc_max_allocs = 5000\n}\n",
	} {
		c.check(os.WriteFile(filepath.Join(c.dir, file), []byte(text), 0o600))
	}
	c.check(c.launch("one"))
	c.check(c.awaitReady())
	c.runCounter("steady", 1)
	for i := range 3 {
		c.runCounter(fmt.Sprint("counter-", i), 2)
	}
	c.mustRun("job", "run", "-detach", "-var", "name=failer", "-var", "release=1", "-var", "script="+failScript,
		"-var", "attempts=100000", "service.hcl")
	c.wanted["failer 1"] = 1
	c.check(c.wait("the first line of the steady job", func() bool {
		out, _, _ := c.run("alloc", "logs", "-job", "steady")
		return out != ""
	}))
	c.check(c.startBackground("steady", "alloc", "logs", "-f", "-job", "steady"))
}

// mustRun retries a command until it succeeds, because the agent is sometimes down. A supervisor
// exits if its first agent is killed before it is ready; mustRun restarts it, as systemd would.
func (c *crashTest) mustRun(args ...string) {
	c.t.Helper()
	output := ""
	err := c.wait("the agent", func() bool {
		out, errs, err := c.run(args...)
		output = out + errs
		supervisor := c.agents["one"]
		if err != nil && slices.ContainsFunc(processes(), func(p process) bool { return p.pid == supervisor.Process.Pid && p.state == "Z" }) {
			_ = supervisor.Wait() // reports the failure
			c.kills = append(c.kills, time.Now())
			c.check(c.launch("one"))
		}
		return err == nil
	})
	if err != nil {
		c.t.Fatalf("%s: %v; output: %s", strings.Join(args[:2], " "), err, output)
	}
}

// runCounter submits a counter job, or updates it.
func (c *crashTest) runCounter(job string, count int) {
	release := c.releaseOf[job]
	if release == "" || c.rng.IntN(2) == 0 { // otherwise only the count changes
		c.releases++
		release = strconv.Itoa(c.releases)
	}
	c.mustRun("job", "run", "-detach", "-var", "name="+job, "-var", "release="+release, "-var", "script="+counterScript,
		"-var", "count="+strconv.Itoa(count), "-var", "attempts=100", "service.hcl")
	delete(c.wanted, job+" "+c.releaseOf[job])
	c.wanted[job+" "+release], c.releaseOf[job] = count, release
}

// changeJobs makes a random change to the jobs.
func (c *crashTest) changeJobs(i int) {
	name := fmt.Sprint("ender-", i)
	c.mustRun("job", "run", "-detach", "-var", "name="+name, "-var", "release=1", "-var", "type=batch", "-var", "count=3",
		"-var", "script="+fmt.Sprintf(exitScript, c.rng.Float64()*0.8), "batch.hcl")
	c.exitJobs++
	job := fmt.Sprint("counter-", c.rng.IntN(3))
	switch c.rng.IntN(4) {
	case 0:
		c.mustRun("job", "stop", "-detach", job)
		c.wanted[job+" "+c.releaseOf[job]] = 0
	case 1, 2:
		c.runCounter(job, 1+c.rng.IntN(3))
	}
}

// crashRandomly kills the agent, the supervisor or both, and restarts the supervisor if needed.
func (c *crashTest) crashRandomly() {
	what := []string{"agent", "supervisor", "both"}[c.rng.IntN(3)]
	err := c.crash("one", what)
	if errors.Is(err, errNoAgent) && what == "both" {
		what, err = "supervisor", c.crash("one", "supervisor")
	}
	if errors.Is(err, errNoAgent) {
		err = nil // it is about to restart
	}
	c.check(err)
	if what == "agent" {
		return
	}
	c.kills = append(c.kills, time.Now())
	<-time.After(time.Duration(c.rng.IntN(400)) * time.Millisecond)
	c.check(c.launch("one"))
	if c.rng.IntN(2) == 0 {
		c.check(c.awaitReady())
	}
}

// allocation is the part of the API's allocation that the test reads.
type allocation struct {
	ID, Name, ClientStatus, DesiredStatus string
	TaskStates                            map[string]struct {
		State                 string
		Failed                bool
		Restarts              int
		StartedAt, FinishedAt time.Time
		Events                []struct {
			Type, DisplayMessage, Message string
			Details                       map[string]string
		}
	}
}

func (c *crashTest) allocations(job string) []allocation {
	c.t.Helper()
	out, errs, err := c.run("operator", "api", "/v1/job/"+job+"/allocations?all=true")
	if err != nil {
		c.t.Fatalf("list allocations of %s: %v: %s", job, err, errs)
	}
	var list []allocation
	c.check(json.Unmarshal([]byte(out), &list))
	return list
}

var jobLinePattern = regexp.MustCompile(`# job (\S+ \S+)`)

// checkProcesses waits until exactly the wanted processes run, except that the failing task may be
// between attempts.
func (c *crashTest) checkProcesses() {
	c.t.Helper()
	maps.DeleteFunc(c.wanted, func(_ string, n int) bool { return n == 0 })
	var have map[string]int
	var strays []process
	err := c.wait("the expected processes", func() bool {
		have, strays = map[string]int{}, nil
		supervisor := c.agents["one"].Process.Pid
		ours := map[int]bool{supervisor: true, c.agentPID(supervisor): true, c.backgrounds["steady"].cmd.Process.Pid: true}
		all := processes()
		for _, p := range all {
			if job := jobLinePattern.FindStringSubmatch(p.cmdline); job != nil && p.task != "" && p.envDir == c.dir && p.state != "Z" {
				have[job[1]]++
				ours[p.pid] = true
			}
		}
		for _, p := range all {
			if p.envDir == c.dir && !ours[p.pid] && !ours[p.parent] || p.state == "Z" && ours[p.parent] {
				strays = append(strays, p)
			}
		}
		return maps.Equal(have, c.wanted) && len(strays) == 0
	})
	if err != nil {
		for job := range c.releaseOf {
			c.t.Logf("%s: %+v", job, c.allocations(job))
		}
		c.t.Fatalf("%v: want %v, got %v and the extra processes %+v", err, c.wanted, have, strays)
	}
}

// supervisorKilledNear reports whether the supervisor was killed between from and to, or within 2 s
// of that period.
func (c *crashTest) supervisorKilledNear(from, to time.Time) bool {
	return slices.ContainsFunc(c.kills, func(at time.Time) bool {
		return at.After(from.Add(-2*time.Second)) && at.Before(to.Add(2*time.Second))
	})
}

// checkExitCodes checks that every exit code is exact. It may be unknown only if the supervisor was
// killed meanwhile and the kernel does not keep exit statuses.
func (c *crashTest) checkExitCodes() {
	exact, unknown := 0, 0
	for i := range c.exitJobs {
		name := fmt.Sprint("ender-", i)
		var list []allocation
		c.check(c.wait("the end of "+name, func() bool {
			list = c.allocations(name)
			return len(list) == 3 && !slices.ContainsFunc(list, func(a allocation) bool {
				return a.ClientStatus == "running" || a.ClientStatus == "pending"
			})
		}))
		for _, a := range list {
			lost, err := c.checkExitCode(a)
			if err != nil {
				c.t.Errorf("%s: %v: %+v", a.Name, err, a)
			}
			if lost {
				unknown++
			} else {
				exact++
			}
		}
	}
	c.t.Logf("%d exit codes known, %d unknown, %d kills of a supervisor", exact, unknown, len(c.kills))
}

// checkExitCode checks one allocation's exit code, and reports whether it is unknown.
func (c *crashTest) checkExitCode(a allocation) (lost bool, err error) {
	index, err := strconv.Atoi(strings.Trim(a.Name[strings.Index(a.Name, "["):], "[]"))
	if err != nil {
		return false, err
	}
	task := a.TaskStates["app"]
	var codes []string
	for _, e := range task.Events {
		if e.Type == "Terminated" {
			codes = append(codes, e.Details["exit_code"])
			lost = strings.Contains(e.DisplayMessage, "Exit Message")
		}
	}
	status := "failed"
	if index == 0 && !lost {
		status = "complete"
	}
	switch {
	case len(codes) != 1 || task.Restarts != 0:
		return lost, fmt.Errorf("it ended %d times", len(codes))
	case a.ClientStatus != status:
		return lost, fmt.Errorf("it should be %s", status)
	case lost && (c.exitsKnown || !c.supervisorKilledNear(task.StartedAt, task.FinishedAt)):
		return lost, errors.New("its exit code is unknown, though somebody was there all the time")
	case !lost && codes[0] != strconv.Itoa(index*3):
		return lost, fmt.Errorf("it should have ended with %d", index*3)
	}
	return lost, nil
}

// checkRestartCount checks that the restart count equals the number of starts after the first. The
// job can be stopped between a restart and the task's first line. If the kernel does not keep exit
// statuses, the supervisor can be killed there too.
func (c *crashTest) checkRestartCount() {
	c.mustRun("job", "stop", "failer")
	list := c.allocations("failer")
	if len(list) != 1 {
		c.t.Fatalf("the failing job has %d allocations, want 1: %+v", len(list), list)
	}
	text, err := os.ReadFile(filepath.Join(c.dir, "one", "alloc", list[0].ID, "alloc", "starts"))
	c.check(err)
	starts, restarts := strings.Count(string(text), "\n"), list[0].TaskStates["app"].Restarts
	limit := starts
	if !c.exitsKnown {
		limit += len(c.kills)
	}
	if restarts+1 < starts || restarts > limit || restarts == 0 {
		c.t.Errorf("the failing task started %d times and reports %d restarts, want the counts to agree", starts, restarts)
	}
	c.t.Logf("the failing task started %d times and reports %d restarts", starts, restarts)
}

// checkLogs checks that every log has every line once, also for tasks that exited while the agent
// and the supervisor were down.
func (c *crashTest) checkLogs() {
	lines := 0
	for job := range c.releaseOf {
		c.mustRun("job", "stop", job)
		for _, a := range c.allocations(job) {
			task := a.TaskStates["app"]
			interrupted := 0 // starts that a supervisor crash interrupted at an unknown point
			for _, e := range task.Events {
				if !c.exitsKnown && e.Type == "Terminated" && strings.Contains(e.DisplayMessage, "start was interrupted") {
					interrupted++
				}
			}
			if task.Restarts > interrupted {
				c.t.Errorf("%s restarted unexpectedly: %+v", a.Name, a)
			}
			last, err := os.ReadFile(filepath.Join(c.dir, "one", "alloc", a.ID, "alloc", "last"))
			if err != nil {
				last = nil // stopped before its first line, or before it started
			}
			n, err := c.countLines(a.ID, string(last))
			if err != nil {
				c.t.Errorf("log of %s: %v: %+v", a.Name, err, a)
			}
			lines += n
		}
	}
	c.check(c.awaitBackground("steady"))
	followed, err := os.ReadFile(filepath.Join(c.dir, "steady.out"))
	c.check(err)
	out, _, err := c.run("alloc", "logs", c.allocations("steady")[0].ID)
	c.check(err)
	if string(followed) != out {
		c.t.Errorf("following the steady job printed %d bytes, want %d", len(followed), len(out))
	}
	c.t.Logf("%d lines of counters", lines)
}

// countLines counts the lines of a log, which must be the numbers from 1 to last. If last is empty,
// the log may be empty.
func (c *crashTest) countLines(id, last string) (int, error) {
	out, errs, err := c.run("alloc", "logs", id)
	switch {
	case last == "" && out == "":
		return 0, nil
	case err != nil:
		return 0, fmt.Errorf("%w: %s", err, errs)
	}
	if err := checkSequence(out); err != nil {
		return 0, err
	}
	if !strings.HasPrefix(out, "1\n") || !strings.HasSuffix("\n"+out, "\n"+last) {
		return 0, fmt.Errorf("it has the lines from %.10q to %q, and the last was %q", out, out[max(0, len(out)-10):], last)
	}
	return strings.Count(out, "\n"), nil
}

// This file has the table of faults, which include the steps of clocks.

package soak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// fault is something that happens to the cluster.
type fault struct {
	name string
	// run injects the fault, and ends it: it leaves all agents started and all clocks right.
	run func(*step) error
	// waits makes it start after the round's operations, instead of among them. What they have left
	// unfinished is repeated only after the fault.
	waits bool
	// keepsTasks is set if no task is killed or cut off, so that no work may run again.
	keepsTasks bool
}

var faults = []fault{
	{name: "agent crash", run: crashAgent, keepsTasks: true},
	{name: "agent and supervisor killed", run: killAgent},
	{name: "power cut", run: func(s *step) error { return s.powerCycle(s.oneHost(), s.hold) }},
	{name: "blackout", run: func(s *step) error { return s.powerCycle(s.hosts, s.hold) }},
	{name: "partition", run: partition},
	{name: "a night passes", run: passNight, waits: true, keepsTasks: true},
	{name: "a Job fails overnight", run: failJobOvernight, waits: true, keepsTasks: true},
	{name: "weeks pass", run: func(s *step) error { return s.passTime(between(s.rng, 2*day, 25*day)) }, waits: true, keepsTasks: true},
	{name: "all hosts off for months", run: offForMonths},
	{name: "some hosts off for days", run: offForDays, waits: true},
	{name: "boot in 1970", run: bootIn1970},
	{name: "a host returns without a clock", run: returnWithoutClock, waits: true},
	{name: "one clock jumps", run: func(s *step) error { return s.jumpClocks(s.oneHost()) }},
	{name: "all clocks jump", run: func(s *step) error { return s.jumpClocks(s.hosts) }},
}

// drawFault returns the next fault.
func (s *soak) drawFault() *fault {
	if len(s.faultDeck) == 0 {
		for _, i := range s.rng.Perm(len(faults)) {
			if s.isSelected(faults[i].name) {
				s.faultDeck = append(s.faultDeck, &faults[i])
			}
		}
	}
	if len(s.faultDeck) == 0 {
		s.t.Fatal("the flags select no fault: pass FAULTS=0")
	}
	f := s.faultDeck[0]
	s.faultDeck = s.faultDeck[1:]
	return f
}

func (s *soak) inject(f *fault) error {
	lane := s.newStep()
	if !f.waits {
		lane.pause(0, 4*time.Second)
	}
	s.count(f.name, &s.faults)
	s.lossy[s.round] = !f.keepsTasks
	s.journal.note("FAULT: %s", f.name)
	defer s.journal.note("the fault has ended")
	err := f.run(lane)
	s.overdueFrom = time.Now().Add(time.Minute)
	return err
}

// pause lets the operations of the other lanes go on.
func (s *step) pause(least, most time.Duration) {
	timeutil.Sleep(s.t.Context(), between(s.rng, least, most))
}

// hold lets a fault last, sometimes until the cluster has failed over.
func (s *step) hold() error {
	s.pause(500*time.Millisecond, pick(s.rng, 2*time.Second, 12*time.Second))
	return nil
}

func (s *step) oneHost() []*host { return []*host{pick(s.rng, s.hosts...)} }

func crashAgent(s *step) error {
	h := pick(s.rng, s.hosts...)
	s.journal.note("crash the agent of %s", h.Name)
	return h.Crash("agent")
}

func killAgent(s *step) error {
	h := pick(s.rng, s.hosts...)
	s.journal.note("kill the agent and the supervisor of %s", h.Name)
	return inOrder(func() error { return h.Crash("both") }, s.hold, func() error { return h.Start("") })
}

func partition(s *step) error {
	h := pick(s.rng, s.hosts...)
	s.journal.note("cut off %s", h.Name)
	h.CutOff()
	defer h.Heal()
	return s.hold()
}

// powerCycle cuts the power of hosts, and boots them after meanwhile has returned.
func (s *step) powerCycle(hosts []*host, meanwhile func() error) error {
	s.journal.note("cut the power of %s", names(hosts))
	return inOrder(
		func() error { return onAll(hosts, func(h *host) error { return h.CutPower(h.disk) }) },
		meanwhile,
		func() error {
			s.journal.note("boot %s", names(hosts))
			return onAll(hosts, func(h *host) error { return h.Start("") })
		})
}

func onAll(hosts []*host, do func(*host) error) error {
	errs := make([]error, len(hosts))
	var all sync.WaitGroup
	for i, h := range hosts {
		all.Go(func() { errs[i] = do(h) })
	}
	all.Wait()
	return errors.Join(errs...)
}

// passTime steps all clocks, and replaces the leader. Periodic work such as garbage collection waits
// on the monotonic clock, but a new leader does it at once.
func (s *step) passTime(d time.Duration) error {
	if err := s.advance(d); err != nil {
		return err
	}
	leader, err := s.fleet.AwaitLeader(s.t.Context())
	if err != nil {
		return err
	}
	if servers := slices.DeleteFunc(s.servers(), func(h *host) bool { return !h.Running() }); len(servers) > 1 {
		err = s.insist("operator raft transfer-leadership")
	} else {
		s.journal.note("crash the agent of %s", leader.Name)
		err = leader.Crash("agent")
	}
	if err != nil {
		return err
	}
	err = s.insist("job status") // needs a leader
	s.pause(time.Second, 2*time.Second)
	return err
}

// passNight stops some applications in the evening, and starts them in the morning.
func passNight(s *step) error {
	return s.whileStopped(func(*app) bool { return s.rng.IntN(2) == 0 }, func() error {
		return s.passTime(between(s.rng, 5*time.Hour, 20*time.Hour))
	})
}

// failingPrefix starts the keys of work that fails, and may therefore run again.
const failingPrefix = "failing-"

const failingJob = `apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers: [{name: migrate, image: "` + baseImage + `", command: [/workload, fail, "<report>", "` + failingPrefix + `<job>."]}]
`

// failJobOvernight applies a Job that fails after the command has ended. In the morning it must still
// count as failed, so that the same command runs it again.
func failJobOvernight(s *step) error {
	applyUntilRun := func(want int) func() error {
		return func() error {
			if err := s.insist("kube apply -p migrate -y --wait=false -f migrate"); err != nil {
				return err
			}
			return s.await("the failure of the Job", func(ctx context.Context) error {
				if got := len(s.visitor.runsOf(fmt.Sprintf("%s%d.", failingPrefix, s.round))); got < want {
					return fmt.Errorf("it has run %d times, want %d", got, want)
				}
				job, _, err := s.api().Job(ctx, "migrate", api.Query{})
				if err == nil && job.Status != cluster.JobStatusDead {
					err = fmt.Errorf("it is %s", job.Status)
				}
				return err
			})
		}
	}
	return inOrder(
		func() error {
			return s.checkOut("migrate", release{job: s.round}, map[string]string{"job.yaml": failingJob})
		},
		applyUntilRun(1),
		func() error { return s.passTime(between(s.rng, 5*time.Hour, 20*time.Hour)) },
		applyUntilRun(2),
		func() error { return s.insist("kube delete -y --ignore-not-found -f migrate") })
}

// whileStopped stops the selected applications that run, and has them started after the fault. One
// without a stop command is removed. That is deployed again, and so is a job file, because garbage
// collection deletes its stopped job.
func (s *step) whileStopped(selected func(*app) bool, meanwhile func() error) error {
	var apps []*app
	var lanes sync.WaitGroup
	errs := make([]error, len(s.apps))
	for i, a := range s.apps {
		if !selected(a) || !isRunning(a) {
			continue
		}
		lane := s.split()
		lane.app, apps = a, append(apps, a)
		lanes.Go(func() {
			if a.stop == "" {
				errs[i] = a.removeServices(lane)
			} else {
				errs[i] = stopApp(lane)
			}
		})
	}
	lanes.Wait()
	if err := inOrder(func() error { return errors.Join(errs...) }, meanwhile); err != nil {
		return err
	}
	for _, a := range apps {
		if a.pending = a.deployNew; a.staysStopped {
			a.state, a.pending = running, command(a.start)
		}
	}
	return nil
}

func offForMonths(s *step) error {
	return s.powerCycle(s.hosts, func() error { return s.advance(between(s.rng, 31*day, 120*day)) })
}

// offForDays powers off as many hosts as the quorum allows, and sometimes stops all applications
// before. The hosts must be listed as problems for the whole time.
func offForDays(s *step) error {
	off := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return h.Role != fleet.Client })
	if len(off) == 0 {
		off = s.oneHost()
	}
	planned := s.rng.IntN(2) == 0
	if planned {
		if err := s.finishPending(); err != nil {
			return err
		}
	}
	areListed := func() error {
		return onAll(off, func(h *host) error {
			return s.awaitProblem(h.Name+", which is off", func(p api.Problem) bool { return p.Code == api.ProblemNodeDown && p.Object == h.Name })
		})
	}
	return s.whileStopped(func(*app) bool { return planned }, func() error {
		return s.powerCycle(off, func() error {
			return inOrder(areListed, s.hold, func() error { return s.passTime(between(s.rng, 2*day, 6*day)) }, areListed)
		})
	})
}

// bootIn1970 reboots one host or all without a hardware clock. NTP sets the clocks once that has
// been reported.
func bootIn1970(s *step) error {
	hosts := pick(s.rng, s.oneHost(), s.hosts)
	return inOrder(
		func() error { return s.powerCycle(hosts, func() error { return s.setClocks(hosts, offsetTo1970()) }) },
		func() error {
			isSkew := func(p api.Problem) bool { return p.Code == api.ProblemClockSkew }
			if err := s.awaitProblem("the wrong clock", isSkew); err != nil {
				s.violation("a clock in 1970 is a problem", err)
			}
			s.checkExpiredToken()
			return s.hold()
		},
		func() error { return s.setClocks(hosts, s.elapsed) })
}

// returnWithoutClock keeps a host off until its certificate has expired. It boots in 1970, and must
// rejoin before NTP sets its clock.
func returnWithoutClock(s *step) error {
	off := s.hosts[len(s.hosts)-1:] // not the only server
	return inOrder(
		func() error {
			return s.powerCycle(off, func() error {
				return inOrder(func() error { return s.passTime(between(s.rng, 31*day, 60*day)) },
					func() error { return s.setClocks(off, offsetTo1970()) })
			})
		},
		func() error {
			return s.await("a command on the host that has returned", func(ctx context.Context) error {
				_, err := off[0].CLI(ctx, "job", "status")
				return err
			})
		},
		func() error { return s.setClocks(off, s.elapsed) })
}

// jumpClocks sets the clocks of running hosts ahead or back by hours to months, and corrects them.
func (s *step) jumpClocks(hosts []*host) error {
	jump := pick(s.rng, between(s.rng, time.Hour, day), between(s.rng, day, 90*day)) * pick[time.Duration](s.rng, 1, -1)
	err := inOrder(func() error { return s.setClocks(hosts, s.elapsed+jump) }, s.hold)
	s.checkExpiredToken()
	if shown := s.now().Add(jump); shown.After(s.latest) {
		s.latest = shown
	}
	if err := errors.Join(err, s.setClocks(hosts, s.elapsed)); err != nil {
		return err
	}
	if jump < 0 || slices.ContainsFunc(s.servers(), func(h *host) bool { return !slices.Contains(hosts, h) }) {
		return nil
	}
	// No server can tell that the earlier time is the right one, so the operator has to.
	s.journal.note("delete clock.json on %s", names(s.servers()))
	return onAll(s.servers(), func(h *host) error {
		path := filepath.Join(h.Data(), "clock.json")
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		return s.await("a new clock.json on "+h.Name, func(context.Context) error {
			_, err := os.Stat(path)
			return err
		})
	})
}

// checkExpiredToken tries the token on each host whose clock can be behind. Servers need a minute to
// notice a step of the clock, which in reality is hours of running time.
func (s *step) checkExpiredToken() {
	if s.firstAdvance.IsZero() || time.Since(s.firstAdvance) < 90*time.Second {
		return
	}
	for _, h := range s.running() {
		ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
		if _, err := h.CLI(ctx, "acl", "token", "list", "-token", s.shortToken); err == nil {
			s.violation("an expired token stays invalid", fmt.Errorf("%s accepts it", h.Name))
		}
		cancel()
	}
}

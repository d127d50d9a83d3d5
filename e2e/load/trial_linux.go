package load

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
)

// Trial runs a series of operations and failures on a service under load.
type Trial struct {
	Self    []string // the command line that runs Main
	Rate    int      // requests per second
	Updates int
	Timeout time.Duration        // per request
	Say     func(string, ...any) // reports each phase as it starts
}

// Result is what the clients observed.
type Result struct {
	Report
	Phases []Phase
	Lost   time.Time // when the host was powered off
}

// Phase is the time from one operation to the next.
type Phase struct {
	Name   string
	Begun  time.Time
	Failed []Failure // failed requests that were sent in this phase
	Own    int       // further failures, on connections to the powered-off host
	Slow   int       // responses that took longer than slowThreshold
}

// Failed returns the number of failed requests, except those on connections to the powered-off
// host.
func (r *Result) Failed() (n int) {
	for _, p := range r.Phases {
		n += len(p.Failed)
	}
	return n
}

// trialJob is the service: three allocations that are replaced, and one that stays.
//
// A task's cpu is also its cgroup weight, beside the agent's 1,024. With a token value, the tasks
// here and in generatorJob would starve on a busy host.
const trialJob = `variable "release" {}
variable "canary" {
  default = 0
}
variable "port" {
  default = "8080"
}
variable "deadline" {
  default = "1m"
}
job "web" {
  update {
    min_healthy_time = "0s"
    healthy_deadline = var.deadline
    auto_revert      = true
  }
  migrate {
    min_healthy_time = "0s"
  }
  group "pages" {
    count = 3
    update {
      canary = var.canary
    }
    spread {
      attribute = "${node.unique.name}"
    }
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }
    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
      check {
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "serve" {
      driver = "raw_exec"
      config {
        command = %[1]q
        args    = [%[2]s"serve", var.port]
      }
      env {
        RELEASE = var.release
        NODE    = node.unique.name
      }
      resources {
        cpu    = 200
        memory = 10
      }
    }
  }
  group "files" {
    constraint {
      attribute = "${node.unique.name}"
      value     = "b"
    }
    network {
      mode = "bridge"
      port "http" {
        to = 8080
      }
    }
    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
    }
    task "serve" {
      driver = "raw_exec"
      config {
        command = %[1]q
        args    = [%[2]s"serve", "8080"]
      }
      resources {
        cpu    = 200
        memory = 10
      }
    }
  }
}
`

// generatorJob runs the load generator.
const generatorJob = `job "users" {
  group "users" {
    update {
      min_healthy_time = "0s"
    }
    constraint {
      attribute = "${node.unique.name}"
      value     = "a"
    }
    network {
      mode = "bridge"
    }
    task "ask" {
      driver       = "raw_exec"
      kill_timeout = "30s"
      config {
        command = %[1]q
        args    = [%[2]s"ask", "-name", "web.cluster.internal", "-steady", "files", "-rate", "%[3]d", "-timeout", "%[4]s", "-report", %[5]q]
      }
      resources {
        cpu    = 500
        memory = 10
      }
    }
  }
}
`

// Run runs the trial on a started fleet of the nodes a, b and c, with the generator on a. It drains
// c, updates the service (which places allocations on c again), deploys a good and a bad version,
// scales up and down, upgrades all agents, kills the leader's agent, and powers off c.
func (t Trial) Run(ctx context.Context, f *fleet.Fleet, dir string) (*Result, error) {
	arguments := ""
	for _, a := range t.Self[1:] {
		arguments += strconv.Quote(a) + ", "
	}
	report, web, users := filepath.Join(dir, "report.json"), filepath.Join(dir, "web.hcl"), filepath.Join(dir, "users.hcl")
	err := errors.Join(os.WriteFile(web, fmt.Appendf(nil, trialJob, t.Self[0], arguments), 0o644),
		os.WriteFile(users, fmt.Appendf(nil, generatorJob, t.Self[0], arguments, t.Rate, t.Timeout, report), 0o644))
	if err != nil {
		return nil, err
	}
	a, c := f.Named("a"), f.Named("c")
	result := &Result{}
	phase := func(name string, args ...any) {
		result.Phases = append(result.Phases, Phase{Name: fmt.Sprintf(name, args...), Begun: time.Now()})
		t.Say(name, args...)
	}
	run := func(args ...string) func() error {
		return func() error { _, err := a.CLI(ctx, args...); return err }
	}
	update := func(n int) func() error { return run("job", "run", "-var", "release="+strconv.Itoa(n), web) }
	steps := []func() error{update(0), run("job", "run", users),
		func() error {
			return fleet.Wait(ctx, time.Minute, "answers and the download", func(context.Context) error {
				r, err := Read(report)
				if err == nil && (r.Answered < t.Rate || r.Download.Bytes == 0) {
					err = fmt.Errorf("%d responses, %d bytes", r.Answered, r.Download.Bytes)
				}
				return err
			})
		},
	}
	steps = append(steps,
		func() error { phase("drain"); return run("node", "drain", "-enable", "-yes", "c")() },
		func() error { phase("end of the drain"); return run("node", "drain", "-disable", "-yes", "c")() })
	for i := range t.Updates {
		steps = append(steps, func() error { phase("update %d", i+1); return update(i + 1)() })
	}
	named := func(name string, step func() error) func() error {
		return func() error { phase("%s", name); return step() }
	}
	steps = append(steps,
		named("canary", run("job", "run", "-var", "release=canary", "-var", "canary=1", web)), named("promotion", run("deployment", "promote", "web")),
		named("bad version", func() error {
			if err := run("job", "run", "-var", "release=bad", "-var", "port=8081", "-var", "deadline=6s", web)(); err == nil {
				return errors.New("an unresponsive version was deployed successfully")
			}
			return nil
		}),
		named("more instances", run("job", "scale", "web", "pages", "5")), named("fewer instances", run("job", "scale", "web", "pages", "3")),
		named("new agents", func() error { return upgradeAgents(ctx, f) }), named("killed leader", func() error { return killLeader(ctx, f) }))
	steps = append(steps,
		func() error { phase("loss of power"); result.Lost = time.Now(); return c.PowerOff() },
		func() error { return awaitRescheduled(ctx, f) },
		func() error { phase("the end"); return nil },
		run("job", "stop", "users"),
		func() error {
			return fleet.Wait(ctx, time.Minute, "the end of the requests", func(context.Context) error {
				if a.Tasks(report) > 0 {
					return errors.New("the load generator is still running")
				}
				return nil
			})
		},
	)
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if result.Report, err = Read(report); err != nil {
		return nil, err
	}
	if start := result.Phases[0].Begun; result.Begun.After(start) {
		return nil, fmt.Errorf("the load generator restarted %v after the start, so its earlier results are lost", result.Begun.Sub(start))
	}
	if open := result.Sent - result.Answered - len(result.Failures); open != 0 {
		return nil, fmt.Errorf("the load generator exited without the results of %d requests", open)
	}
	result.assignPhases()
	return result, nil
}

// upgradeAgents replaces the agents one at a time, as an upgrade does.
func upgradeAgents(ctx context.Context, f *fleet.Fleet) error {
	for _, n := range f.Nodes() {
		before := n.Agent()
		if err := n.Signal(syscall.SIGHUP); err != nil {
			return err
		}
		if err := fleet.Wait(ctx, time.Minute, "a new agent on "+n.Name, func(context.Context) error {
			if now := n.Agent(); now == 0 || now == before {
				return errors.New("no new agent process yet")
			}
			return nil
		}); err != nil {
			return err
		}
		if err := n.Ready(ctx); err != nil {
			return err
		}
	}
	return nil
}

// killLeader kills the leader's agent, and waits for the next leader and for the agent.
func killLeader(ctx context.Context, f *fleet.Fleet) error {
	leader, err := f.AwaitLeader(ctx)
	if err != nil {
		return err
	}
	if err := leader.Crash("agent"); err != nil {
		return err
	}
	if _, err := f.AwaitLeader(ctx); err != nil {
		return err
	}
	return leader.Ready(ctx)
}

// awaitRescheduled waits until all allocations run on hosts that are on.
func awaitRescheduled(ctx context.Context, f *fleet.Fleet) error {
	return fleet.Wait(ctx, time.Minute, "other instances", func(ctx context.Context) error {
		placed, err := f.Placed(ctx, "web")
		for _, node := range placed {
			if node == "c" {
				return fmt.Errorf("placements are %v", placed)
			}
		}
		if err == nil && len(placed) != 4 {
			err = fmt.Errorf("placements are %v", placed)
		}
		return err
	})
}

// connectSlack is how late the generator can notice an established connection on a busy host.
const connectSlack = time.Second

// assignPhases assigns each failed or slow request to its phase.
func (r *Result) assignPhases() {
	r.Phases = append([]Phase{{Name: "before", Begun: r.Begun}}, r.Phases...)
	for _, f := range r.Failures {
		p := r.phase(f.Sent)
		if !f.Connected.IsZero() && f.Connected.Before(r.Lost.Add(connectSlack)) && f.Sent.Add(f.After).After(r.Lost) {
			p.Own++
		} else {
			p.Failed = append(p.Failed, f)
		}
	}
	for _, sent := range r.Slow {
		r.phase(sent).Slow++
	}
}

func (r *Result) phase(at time.Time) *Phase {
	i := len(r.Phases) - 1
	for i > 0 && at.Before(r.Phases[i].Begun) {
		i--
	}
	return &r.Phases[i]
}

// String returns a summary with one line per phase.
func (r *Result) String() string {
	var out strings.Builder
	fmt.Fprintf(&out, "%d requests in %v, %d answered, %d failed", r.Sent, r.Until.Sub(r.Begun).Round(time.Second), r.Answered, r.Failed())
	for _, part := range []float64{0.5, 0.99, 0.999} {
		if limit, ok := r.Below(part); ok {
			fmt.Fprintf(&out, "; %g %% within %v", part*100, limit)
		}
	}
	fmt.Fprintf(&out, "; all within %v; sent up to %v late\ndownload: %d MB from %s, pauses up to %v %s\n", r.Longest.Round(time.Millisecond), r.Late.Round(time.Millisecond),
		r.Download.Bytes>>20, r.Download.From, r.Download.Pause.Round(time.Millisecond), r.Download.Failed)
	for i, p := range r.Phases {
		until := r.Until
		if i+1 < len(r.Phases) {
			until = r.Phases[i+1].Begun
		}
		fmt.Fprintf(&out, "%s (%.1f s): %d failed, %d more of the killed machine's own, %d answered after more than %v\n%s", p.Name, until.Sub(p.Begun).Seconds(), len(p.Failed), p.Own, p.Slow, slowThreshold, Reasons(p.Failed))
		for _, f := range p.Failed[:min(5, len(p.Failed))] {
			fmt.Fprintf(&out, "        sent after %v, took %v, connected %v\n", f.Sent.Sub(p.Begun).Round(time.Millisecond), f.After.Round(time.Millisecond), !f.Connected.IsZero())
		}
	}
	return out.String()
}

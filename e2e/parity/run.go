package parity

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/allochost"
	"github.com/cluster/cluster/server/api"
)

// Agent is one of the two agents. Dir is removed from its tasks' output before the comparison.
type Agent struct {
	Client *api.Client
	Dir    string
}

// outcome is the result of a test case on one agent.
type outcome struct {
	ended          string // such as "exit 0" or "not started"
	startError     string // the event's message, if the task did not start
	stdout, stderr string
}

// maxParallel is how many cases run on an agent at once.
const maxParallel = 6

// jobFile returns the case's job, with an image from the registry.
func (c testCase) jobFile(registry, logSink string) string {
	return fmt.Sprintf(`
job %q {
  type = "batch"
  group "only" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts = 0
    }
    %s
    task "it" {
      driver = %q
      config {
        image = %q
        %s
      }
      resources {
        cpu    = 20
        memory = 32
      }
      %s
    }
  }
}
`, c.name, strings.ReplaceAll(c.group, "REGISTRY", registry), cmp.Or(c.driver, "docker"), registry+"/"+c.image+":1", strings.ReplaceAll(c.config, "LOG_SINK", logSink), c.task)
}

// run runs the case's job on the agent, stops it if it is a server, and returns its outcome.
func (a Agent) run(ctx context.Context, registry string, one testCase) (o outcome, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("run %s: %w", one.name, err)
		}
	}()
	logSink, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return o, err
	}
	defer logSink.Close()
	job, err := a.Client.ParseJob(ctx, api.JobParseRequest{JobHCL: one.jobFile(registry, logSink.LocalAddr().String()), Canonicalize: true})
	if err == nil {
		_, err = a.Client.RegisterJob(ctx, job, api.RegisterOptions{})
	}
	if err != nil {
		return o, err
	}
	over := func(alloc api.AllocListStub) (bool, error) {
		return alloc.TaskStates["it"].State == cluster.TaskDead, nil
	}
	if one.serves || one.whenReady != nil {
		alloc, err := a.wait(ctx, one.name, func(alloc api.AllocListStub) (bool, error) {
			if is, _ := over(alloc); is {
				return true, nil
			}
			text, err := a.output(ctx, alloc.ID, "stdout")
			return strings.Contains(text, "ready\n"), err
		})
		if err == nil && one.whenReady != nil {
			err = one.whenReady(ctx, a.Client, alloc.ID)
		}
		if err == nil && one.serves {
			_, err = a.Client.DeregisterJob(ctx, one.name, false, api.Query{})
		}
		if err != nil {
			return o, err
		}
	}
	alloc, err := a.wait(ctx, one.name, over)
	if err != nil {
		return o, err
	}
	o.ended, o.startError = describeEnd(alloc.TaskStates["it"])
	if o.stdout, err = a.output(ctx, alloc.ID, "stdout"); err == nil {
		o.stderr, err = a.output(ctx, alloc.ID, "stderr")
	}
	o.stdout, o.stderr, o.startError = a.normalize(alloc.ID, o.stdout), a.normalize(alloc.ID, o.stderr), a.normalize(alloc.ID, o.startError)
	return o, err
}

// wait waits until done accepts the job's allocation.
func (a Agent) wait(ctx context.Context, job string, done func(api.AllocListStub) (bool, error)) (alloc api.AllocListStub, err error) {
	query := api.Query{Wait: time.Second / 2}
	for {
		all, meta, err := a.Client.JobAllocations(ctx, job, true, query)
		if err != nil {
			return alloc, err
		}
		if len(all) > 0 {
			alloc = all[0]
			if is, err := done(alloc); is || err != nil {
				return alloc, err
			}
		}
		query.Index = meta.Index
	}
}

func (a Agent) output(ctx context.Context, id cluster.ID, kind string) (string, error) {
	frames, err := a.Client.Logs(ctx, id, api.LogOptions{Task: "it", Type: kind}, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeNotFound { // it never started
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer frames.Close()
	text, err := io.ReadAll(frames)
	return string(text), err
}

// describeEnd derives how a task ended from its events.
func describeEnd(state cluster.TaskStateView) (ended, why string) {
	ended = notStarted
	var terminated, killRequested time.Time
	timeout := time.Duration(0)
	for _, event := range state.Events {
		switch event.Type {
		case cluster.EventDriverFailure.String(), cluster.EventSetupFailure.String():
			why = event.DisplayMessage
		case cluster.EventKilling.String():
			killRequested = time.Unix(0, event.Time)
			if event.Facts != nil {
				timeout = event.Facts.Timeout
			}
		case cluster.EventTerminated.String():
			terminated = time.Unix(0, event.Time)
			f := event.Facts
			if f == nil {
				f = new(cluster.EventDetails)
			}
			ended = fmt.Sprintf("exit %d", f.ExitCode)
			if f.Signal != 0 {
				ended += fmt.Sprintf(" signal %d", f.Signal)
			}
			if f.OOMKilled {
				ended += " out of memory"
			}
		}
	}
	if !killRequested.IsZero() && timeout > 0 && terminated.Sub(killRequested) >= timeout {
		ended += " after the timeout"
	}
	return ended, why
}

// generatedHostname matches the default host name that either runtime gives a container.
var generatedHostname = regexp.MustCompile(`(?m)^host name\t"([0-9a-f]{8,12})"$`)

// normalize replaces the allocation ID, host name and node directory in text with placeholders.
func (a Agent) normalize(id cluster.ID, text string) string {
	text = strings.NewReplacer(a.Dir, "<node>", id.String(), "<instance>", allochost.Name(id), "<short>", id.Short(), "<short>").Replace(text)
	if found := generatedHostname.FindStringSubmatch(text); found != nil {
		text = strings.ReplaceAll(text, found[1], "<short>")
	}
	return text
}

// Test runs all cases on both agents and compares the outcomes.
func Test(t *testing.T, engine, builtin Agent) {
	registry := publish(t, images(programs(t)))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	both := [2]Agent{engine, builtin}
	var outcomes [2][]outcome
	var agents errgroup.Group
	for i, agent := range both {
		outcomes[i] = make([]outcome, len(testCases))
		agents.Go(func() error {
			var running errgroup.Group
			running.SetLimit(maxParallel)
			for j, one := range testCases {
				running.Go(func() (err error) {
					outcomes[i][j], err = agent.run(ctx, registry, one)
					return err
				})
			}
			return running.Wait()
		})
	}
	t.Cleanup(func() { // the engine would keep the images forever
		_ = exec.Command("sh", "-c", `docker rmi -f $(docker images -q --filter reference="$0/*")`, registry).Run() // there may be none
	})
	if err := agents.Wait(); err != nil {
		t.Fatal(err)
	}
	for j, one := range testCases {
		t.Run(one.name, func(t *testing.T) { one.compare(t, outcomes[0][j], outcomes[1][j]) })
	}
}

// TestInUserNamespace runs some cases on an agent with the built-in runtime in a user namespace, and
// checks the outcomes that both runtimes have outside.
func TestInUserNamespace(t *testing.T, builtin Agent) {
	all, used := images(programs(t)), map[string]image{}
	cases := slices.DeleteFunc(slices.Clone(testCases), func(c testCase) bool { return !c.inUserNS })
	for _, one := range cases {
		used[one.image] = all[one.image]
	}
	registry := publish(t, used)
	for _, one := range cases {
		t.Run(one.name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			o, err := builtin.run(ctx, registry, one)
			if err != nil {
				t.Fatal(err)
			}
			one.check(t, "built-in", o, cmp.Or(one.wantEnd, "exit 0"))
		})
	}
}

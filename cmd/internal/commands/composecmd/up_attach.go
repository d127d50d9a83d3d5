// This file implements the foreground mode of `cluster compose up`: it prints the logs, and stops the
// services when a container exits or the user interrupts.

package composecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
)

// attachingFlags select the foreground mode.
var attachingFlags = []string{"abort-on-container-exit", "abort-on-container-failure", "exit-code-from", "attach", "attach-dependencies"}

func attachFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "abort-on-container-exit", Usage: "stop the services when a container exits"},
		&cli.BoolFlag{Name: "abort-on-container-failure", Usage: "stop the services when a container exits with an error"},
		&cli.StringFlag{Name: "exit-code-from", Usage: "stop the services when a container exits, and exit with the status of `SERVICE`"},
		&cli.StringSliceFlag{Name: "attach", Usage: "print the logs of `SERVICE` only (repeatable)"},
		&cli.BoolFlag{Name: "attach-dependencies", Usage: "also print the logs of the services that the named ones depend on"},
		&cli.StringSliceFlag{Name: "no-attach", Usage: "do not print the logs of `SERVICE` (repeatable)"},
		&cli.BoolFlag{Name: "no-log-prefix", Usage: "do not prefix log lines with the container's name"},
		&cli.BoolFlag{Name: "timestamps", Usage: "prefix log lines with their time"},
	}
}

func attaches(c *cli.Context) bool {
	return slices.ContainsFunc(attachingFlags, func(name string) bool { return isUsed(c, name) })
}

func (p *composeProject) checkAttachFlags() error {
	for _, name := range slices.Concat(p.StringSlice("attach"), strings.Fields(p.String("exit-code-from"))) {
		if _, exists := p.source.Services[name]; !exists {
			return fmt.Errorf("attach to service %q: expected one of %s", cli.TruncateInput(name), strings.Join(p.source.ServiceNames(), ", "))
		}
	}
	return nil
}

// printsLogs reports whether the flags and the key attach select the logs of a service.
func (p *composeProject) printsLogs(service string) bool {
	switch attach := p.source.Services[service].Attach; {
	case slices.Contains(p.StringSlice("no-attach"), service):
		return false
	case p.IsSet("attach"):
		return slices.Contains(p.StringSlice("attach"), service)
	case attach != nil && !*attach:
		return false
	}
	return p.NArg() == 0 || p.Bool("attach-dependencies") || slices.Contains(p.Args().Slice(), service)
}

// aborts reports whether the exit of a container stops the services. The success of one that others wait
// for does not.
func (p *composeProject) aborts(c deploy.Container) bool {
	switch {
	case c.Service == p.String("exit-code-from"):
		return true
	case c.ExitCode != 0:
		return p.Bool("abort-on-container-failure") || p.Bool("abort-on-container-exit") || p.IsSet("exit-code-from")
	}
	for _, s := range p.source.Services {
		if s.DependsOn[c.Service].Condition == project.ConditionCompleted {
			return false
		}
	}
	return p.Bool("abort-on-container-exit") || p.IsSet("exit-code-from") && !p.Bool("abort-on-container-failure")
}

// logDrainTimeout limits the wait for the last log lines of stopped services, if the logs do not
// end: those of a lost node, or of a dependency that keeps running.
const logDrainTimeout = 5 * time.Second

// attachToPlan follows the services of a plan that was applied, with the error of that.
func (p *composeProject) attachToPlan(plan *project.Plan, failure error) error {
	if failure != nil && !errors.As(failure, new(*cli.ExitStatus)) {
		return failure
	}
	interruptible := p.Ctx()
	ctx, cancel := context.WithCancel(context.WithoutCancel(interruptible)) // the services stop after Ctrl-C too
	defer cancel()
	p.SetCtx(ctx)
	defer p.SetCtx(interruptible)
	services, err := p.plannedServices(plan)
	if err != nil {
		return err
	}
	var logs errgroup.Group
	printed := slices.DeleteFunc(slices.Clone(services), func(s deploy.Service) bool { return !p.printsLogs(s.Name) })
	logs.Go(func() error { return p.followLogs(printed) })

	services = slices.DeleteFunc(services, func(s deploy.Service) bool { // as with Compose, dependencies keep running
		return p.NArg() > 0 && !slices.Contains(p.Args().Slice(), s.Name) && s.Name != p.String("exit-code-from")
	})
	var ids []string
	for _, s := range services {
		ids = lists.AppendUnique(ids, s.Job.ID)
	}
	var first *deploy.Container
	if failure == nil {
		first, failure = p.awaitAbort(interruptible, services)
	}
	if interruptible.Err() != nil {
		failure = &cli.ExitStatus{Status: exitcode.Interrupted}
	}
	if first != nil || failure != nil {
		err = p.withStopTimeout(func() error { return p.engine.Stop(ctx, ids) })
	}
	drain := time.AfterFunc(logDrainTimeout, cancel)
	if logErr := logs.Wait(); logErr != nil {
		p.Out.Warn("cannot print all logs: %v", logErr)
	}
	drain.Stop()
	if err != nil || failure != nil {
		return errors.Join(failure, err)
	}
	return p.exitStatusOf(interruptible, services, first)
}

// awaitAbort prints the exits of containers until one aborts the services, and returns that one. It
// returns nil once all have exited and will not restart.
func (p *composeProject) awaitAbort(ctx context.Context, services []deploy.Service) (first *deploy.Container, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := p.engine.AwaitExit(ctx, services, deploy.ExitOptions{Follow: true, OnExit: func(c deploy.Container) {
		switch {
		case first != nil:
		case c.State == deploy.Lost:
			p.Out.Warn("node %s was lost, so the exit status of %s is unknown", c.Node, c.ContainerName)
		case p.aborts(c):
			first = &c
			cancel()
		default:
			p.printExit(c)
		}
	}})
	if first != nil {
		return first, nil
	}
	return nil, err
}

func (p *composeProject) printExit(c deploy.Container) {
	p.Out.Line("%s exited with code %d", c.ContainerName, c.ExitCode)
}

// followLogs returns once the services have stopped.
func (p *composeProject) followLogs(services []deploy.Service) error {
	times, err := tasklog.RangeFromFlags(p.Context)
	if err != nil || len(services) == 0 {
		return err
	}
	if times != nil {
		return tasklog.PrintTimedJobs(p.Context, *times, tasklog.JobSet{Jobs: p.logStreamers(services, -1)}, true)
	}
	return tasklog.Follow(p.Ctx(), p.logStreamers(services, -1)...)
}

// plannedServices returns those of the plan's services that are registered.
func (p *composeProject) plannedServices(plan *project.Plan) ([]deploy.Service, error) {
	if err := p.engine.LoadJobs(p.Ctx()); err != nil {
		return nil, err
	}
	all, err := p.deployedServices(nil, false)
	return slices.DeleteFunc(all, func(s deploy.Service) bool {
		return !slices.ContainsFunc(plan.Jobs, func(j project.JobStep) bool { return j.ID == s.Job.ID })
	}), err
}

// exitStatusOf returns the status of the service that --exit-code-from names, or else of first, which is
// nil if no container has stopped the services.
func (p *composeProject) exitStatusOf(ctx context.Context, services []deploy.Service, first *deploy.Container) error {
	if first == nil {
		return nil
	}
	p.printExit(*first)
	status, name := first.ExitCode, p.String("exit-code-from")
	if i := slices.IndexFunc(services, func(s deploy.Service) bool { return s.Name == name }); i >= 0 && name != first.Service {
		containers, err := p.engine.Status(ctx, services[i:i+1])
		if err != nil {
			return err
		}
		if status = exitcode.Failed; len(containers) > 0 {
			status = containers[0].ExitCode
		}
		p.Out.Warn("%s has exited first, so service %q may have been stopped before it finished", first.ContainerName, name)
	}
	if status == 0 {
		return nil
	}
	return &cli.ExitStatus{Status: status}
}

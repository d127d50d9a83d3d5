// This file implements `cluster compose kill` and `wait`.

package composecmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project/deploy"
)

func composeKill(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "kill", Short: "kill a project's containers, or send them a signal", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "After SIGKILL, a service stays stopped until `start` or `up`, whatever its restart policy. If another\n" +
			"signal ends a container, its restart policy applies.",
		Example: "cluster compose kill worker\ncluster compose kill -s HUP proxy",
		Flags: composeFlags(
			&cli.StringFlag{Name: "signal", Aliases: []string{"s"}, Value: "SIGKILL", Usage: "send `SIGNAL`, by name or number (default: SIGKILL)"},
			&cli.BoolFlag{Name: "remove-orphans", Usage: "include services that are no longer in the files (COMPOSE_REMOVE_ORPHANS)"}, projectcli.YesFlag()),
		Run: killContainers,
	})
}

const sigkill = 9 // on the nodes, whatever the CLI runs on

func killContainers(c *cli.Context) error {
	signal, err := cluster.SignalNumber(c.String("signal"))
	if err != nil {
		return fmt.Errorf("read flag --signal: %w", err)
	}
	p, err := findProjectToChange(c)
	if err != nil {
		return err
	}
	replicas, err := p.namedReplicas()
	if err != nil {
		return err
	}
	orphans := c.NArg() > 0 || p.isEnabled("remove-orphans", "COMPOSE_REMOVE_ORPHANS")
	replicas = slices.DeleteFunc(replicas, func(r replica) bool {
		return r.State == deploy.Exited || signal != sigkill && !r.isRunning() || !orphans && p.isOrphan(r.Service)
	})
	if len(replicas) == 0 {
		c.Out.Line("Project %q has no container to kill", p.name)
	}
	var stopped []string
	var failures []error
	for i, r := range replicas {
		failures = append(failures, p.signal(r, signal))
		// The job stops right after its last container is killed, before the restart delay has passed.
		isLast := !slices.ContainsFunc(replicas[i+1:], func(next replica) bool { return next.job.ID == r.job.ID })
		hasOwner := slices.ContainsFunc(replicas, func(other replica) bool { return other.job.ID == r.job.ID && r.job.Group(other.Service) != nil })
		if signal == sigkill && isLast && hasOwner && !isOneOff(r.job) {
			_, err := p.client.DeregisterJob(c.Ctx(), r.job.ID, false, p.query())
			stopped, failures = append(stopped, r.job.ID), append(failures, err)
		} else if signal == sigkill && !hasOwner {
			p.WarnOnce(fmt.Sprintf("service %q shares the network of another, so its restart policy applies: to stop both, kill that service", r.Service))
		}
	}
	if err := errors.Join(failures...); err != nil {
		return err
	}
	for _, r := range replicas {
		if signal != sigkill || !isOneOff(r.job) || !r.isRunning() {
			continue
		}
		if err := p.engine.AwaitFinished(c.Ctx(), r.job.ID, r.AllocID); err != nil {
			return err
		}
	}
	return p.engine.Stop(c.Ctx(), stopped)
}

// signal sends --signal to a container, if it runs.
func (p *composeProject) signal(r replica, number int) error {
	if !r.isRunning() {
		return nil
	}
	request := cluster.AllocSignalRequest{Task: r.Service, Signal: p.String("signal")}
	err := p.client.SignalAllocation(p.Ctx(), r.AllocID, request, p.query())
	if number == sigkill && cluster.CodeOf(err) == cluster.CodeRejected { // it has exited meanwhile
		return nil
	}
	if err != nil {
		return fmt.Errorf("signal container %s: %w", r.ContainerName, err)
	}
	p.Out.Line("%s: sent %s to %s", p.Out.Clock(), request.Signal, r.ContainerName)
	return nil
}

func composeWait(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "wait", Short: "wait until the containers of services exit", Args: "SERVICE…", MinArgs: 1, MaxArgs: -1,
		Long: "Containers that have already exited count too. The exit status is that of the last container that\n" +
			"failed, or 0.",
		Example: "cluster compose wait tests\ncluster compose wait --down-project tests",
		Flags:   composeFlags(&cli.BoolFlag{Name: "down-project", Usage: "then remove the project's services, and keep its data"}, projectcli.YesFlag()),
		Run:     waitForExit,
	})
}

func waitForExit(c *cli.Context) error {
	p, err := findProject(c, c.Bool("down-project"))
	if err == nil && c.Bool("down-project") {
		err = p.checkDirectory("Remove")
	}
	if err != nil {
		return err
	}
	services, err := p.deployedServices(c.Args().Slice(), true)
	if err != nil {
		return err
	}
	services = slices.DeleteFunc(services, func(s deploy.Service) bool { return isOneOff(s.Job) && s.Job.Status == cluster.JobStatusDead })
	var exited []deploy.Container
	err = p.engine.AwaitExit(c.Ctx(), services, deploy.ExitOptions{OnExit: func(one deploy.Container) { exited = append(exited, one) }})
	if err != nil {
		return err
	}
	if len(exited) == 0 {
		return cluster.Errorf(cluster.CodeNotFound, "project %q has no container to wait for: see `cluster compose ps -a`", p.name)
	}
	var result error
	for _, one := range exited {
		if one.State == deploy.Lost {
			return fmt.Errorf("wait for container %s: node %s was lost, so the exit status is unknown", one.ContainerName, one.Node)
		}
		if c.Out.Line("container %q exited with status code %d", one.ContainerName, one.ExitCode); one.ExitCode != 0 {
			result = &cli.ExitStatus{Status: one.ExitCode}
		}
	}
	if c.Bool("down-project") {
		if err := p.removeJobs(nil); err != nil {
			return err
		}
	}
	return result
}

// This file implements `cluster compose pause` and `unpause`.

package composecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project/deploy"
)

// paused is the state of a running container whose processes are suspended. Only its node knows that.
const paused = "paused"

func composePause(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "pause", Short: "suspend the processes of services", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "A container also resumes when it is stopped or sent a signal, and when its node's agent restarts.\n" +
			"Its health check can fail meanwhile.",
		Example: "cluster compose pause db", Flags: composeFlags(projectcli.YesFlag()),
		Run: func(c *cli.Context) error { return setPaused(c, true, "paused") },
	})
}

func composeUnpause(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "unpause", Short: "resume services that are paused", Args: "[SERVICE…]", MaxArgs: -1,
		Example: "cluster compose unpause db", Flags: composeFlags(projectcli.YesFlag()),
		Run: func(c *cli.Context) error { return setPaused(c, false, "resumed") },
	})
}

func setPaused(c *cli.Context, frozen bool, outcome string) error {
	p, err := findProjectToChange(c)
	if err != nil {
		return err
	}
	replicas, err := p.namedReplicas()
	if err != nil {
		return err
	}
	replicas = slices.DeleteFunc(replicas, func(r replica) bool {
		return !r.isRunning() || isOneOff(r.job) || c.NArg() == 0 && p.isOrphan(r.Service)
	})
	if len(replicas) == 0 {
		c.Out.Line("Project %q has no such running container", p.name)
	}
	var failures []error
	for _, r := range replicas {
		if frozen && p.isPaused(c.Ctx(), r.Container) {
			failures = append(failures, fmt.Errorf("container %s is already paused: resume it with `cluster compose unpause`", r.ContainerName))
		} else if err := p.client.FreezeTask(c.Ctx(), r.AllocID, r.Service, frozen, p.query()); err != nil {
			failures = append(failures, fmt.Errorf("container %s was not %s: %w", r.ContainerName, outcome, err))
		} else {
			c.Out.Line("%s: %s %s", c.Out.Clock(), r.ContainerName, outcome)
		}
	}
	return errors.Join(failures...)
}

// isPaused reports false if the container's node does not respond.
func (p *composeProject) isPaused(ctx context.Context, c deploy.Container) bool {
	tasks, _ := p.client.FrozenTasks(ctx, c.AllocID, p.query())
	return slices.Contains(tasks, c.Service)
}

// markPaused sets the state of the containers that are paused. Those whose node does not respond soon
// stay as they are.
func (p *composeProject) markPaused(containers []deploy.ContainerStatus) {
	ctx, cancel := context.WithTimeout(p.Ctx(), 5*time.Second)
	defer cancel()
	var requests errgroup.Group
	requests.SetLimit(8)
	for i, c := range containers {
		if c.State != deploy.Running {
			continue
		}
		requests.Go(func() error {
			if p.isPaused(ctx, c.Container) {
				containers[i].State, containers[i].Health = paused, ""
			}
			return nil
		})
	}
	_ = requests.Wait() // none fails
}

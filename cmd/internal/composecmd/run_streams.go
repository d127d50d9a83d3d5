// This file connects the standard streams of `cluster compose run` to its container.

package composecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/cmd/internal/tasklog"
	"github.com/cluster/cluster/server/api"
)

// runInForeground runs the one-off container in the first way that its image and the nodes support.
func (d *composeDeployer) runInForeground() error {
	if !signal.Ignored(syscall.SIGHUP) { // a closed terminal is an interrupt, except under nohup
		parent := d.Ctx()
		ctx, stop := signal.NotifyContext(parent, syscall.SIGHUP)
		d.SetCtx(ctx)
		defer func() { stop(); d.SetCtx(parent) }()
	}
	brokenPipe := make(chan os.Signal, 1) // the write fails instead, and the job is cleaned up
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	_, fromTerminal := taskexec.TerminalFile(d.App.Stdin)
	_, toTerminal := taskexec.TerminalFile(d.App.Stdout)
	ways := []func() error{d.runAttached, d.runBesideShell}
	if fromTerminal && toTerminal && d.Bool("interactive") && !d.Bool("no-tty") {
		slices.Reverse(ways)
	}
	original := *d.oneOff
	for _, run := range ways {
		if err := run(); !errors.Is(err, errCannotConnect) {
			return err
		}
		*d.oneOff = original
		d.oneOff.Suffix = newOneOffSuffix()
	}
	d.Out.Warn("the command gets no standard input, and its output comes from the logs, which can alter or drop data: upgrade the nodes with `cluster upgrade`")
	return d.runFromLogs()
}

// errCannotConnect means that a way to connect the streams is unavailable. The command has not run.
var errCannotConnect = errors.New("cannot connect the standard streams")

// runAttached runs the command as the container's main process, attached to the user's streams.
func (d *composeDeployer) runAttached() error {
	s := &d.oneOff.Service
	if d.Bool("rm") && (s.Logging == nil || slices.Contains([]string{"", "json-file", "local"}, s.Logging.Driver)) {
		s.Logging = &types.LoggingConfig{Driver: "none"} // they would be deleted unread
	}
	d.oneOff.Attach = true
	if err := d.translate(); err != nil {
		return err
	}
	plan, err := d.client.PlanJob(d.Ctx(), d.jobs[len(d.jobs)-1].spec, false)
	if code := cluster.CodeOf(err); err == nil && d.isUnplaceable(plan) || code == cluster.CodeInvalid || code == cluster.CodeRejected {
		return errCannotConnect // the nodes or the servers are older
	} else if err != nil {
		return err
	}
	return d.withOneOff(d.Bool("rm"), func(api.AllocListStub) bool { return true }, func(a api.AllocListStub) error {
		if err := d.attachOneOff(a); err != nil {
			return err
		}
		return d.oneOffResult(a.JobID)
	})
}

// attachOneOff copies the streams until the container exits. An interrupt stops the container with its
// stop signal, because disconnecting would kill it.
func (d *composeDeployer) attachOneOff(a api.AllocListStub) error {
	var stopping sync.WaitGroup
	defer stopping.Wait()
	ctx, cancel := context.WithCancel(context.WithoutCancel(d.Ctx()))
	defer cancel()
	stopping.Go(func() {
		select {
		case <-d.Ctx().Done():
			if _, err := d.client.DeregisterJob(ctx, a.JobID, false, d.query()); err != nil {
				cancel()
			}
		case <-ctx.Done():
		}
	})
	e := api.Exec{Alloc: a.ID, Task: d.oneOff.Service.Name}
	taskexec.ConnectStreams(d.Context, &e, d.Bool("interactive"))
	const allocTimeout, retryDelay = time.Minute, 100 * time.Millisecond // until the node has the allocation
	for start := time.Now(); ; time.Sleep(retryDelay) {
		err := d.client.Attach(ctx, e, d.query())
		if d.Ctx().Err() != nil {
			return context.Cause(d.Ctx())
		}
		if cluster.CodeOf(err) != cluster.CodeNotFound || time.Since(start) > allocTimeout {
			return err
		}
	}
}

// runBesideShell starts a container that only waits, and runs the command in it, with a TTY if the
// user has a terminal.
func (d *composeDeployer) runBesideShell() error {
	s := &d.oneOff.Service
	node, err := d.imageNode(d.nodes)
	if err != nil {
		return err
	}
	entrypoint, args := s.Entrypoint, s.Command
	if entrypoint == nil {
		name, _ := d.jobs[len(d.jobs)-1].spec.TaskGroups[0].Tasks[0].Config["image"].(string)
		image, err := d.client.ResolveImage(d.Ctx(), node, d.namespace, name)
		if err != nil {
			return fmt.Errorf("read the entrypoint of the image: %w; pass -T or --entrypoint", err)
		}
		if entrypoint = image.Entrypoint; len(args) == 0 {
			args = image.Cmd
		}
	}
	s.Entrypoint, s.Command, s.StdinOpen, s.StopSignal = types.ShellCommand{"sh"}, nil, true, "SIGKILL"
	if err := d.translate(); err != nil {
		return err
	}
	return d.withOneOff(true, d.hasStarted, func(a api.AllocListStub) error {
		if a.TaskStates[s.Name].State != cluster.TaskRunning {
			return errCannotConnect // the image has no sh
		}
		if s.Init != nil && *s.Init { // Docker Engine's init starts before it looks for sh
			probe := api.Exec{Alloc: a.ID, Task: s.Name, Command: []string{"sh", "-c", ":"}}
			if status, err := d.client.Exec(d.Ctx(), probe, d.query()); err != nil || status != 0 {
				return cmp.Or(context.Cause(d.Ctx()), errCannotConnect)
			}
		}
		err := d.attach(api.Exec{Alloc: a.ID, Task: s.Name, Command: slices.Concat(entrypoint, args)})
		if cluster.CodeOf(err) == cluster.CodeForbidden && !(d.Bool("interactive") && taskexec.HasInput(d.Context)) {
			return errCannotConnect // the token may deploy, but not exec
		}
		return err
	})
}

// runFromLogs runs the container without input, and copies its logs.
func (d *composeDeployer) runFromLogs() error {
	if err := d.translate(); err != nil {
		return err
	}
	service := d.oneOff.Service.Name
	return d.withOneOff(d.Bool("rm"), d.hasStarted, func(stub api.AllocListStub) error {
		if stub.TaskStates[service].StartedAt.IsZero() {
			return d.oneOffResult(stub.JobID)
		}
		a, _, err := d.client.Allocation(d.Ctx(), stub.ID, d.query())
		if err != nil {
			return err
		}
		readers, ctx := errgroup.WithContext(d.Ctx())
		for _, stream := range []tasklog.Stream{{Name: "stdout", To: d.App.Stdout}, {Name: "stderr", To: d.App.Stderr}} {
			reader := &tasklog.Reader{Client: d.client, Alloc: a, Task: service, Stream: stream.Name, To: stream.To, Notes: d.App.Stderr, Tail: -1, Bytes: -1}
			readers.Go(func() error { return reader.FollowWhenStarted(ctx) })
		}
		if err := readers.Wait(); err != nil {
			return err
		}
		return d.oneOffResult(stub.JobID)
	})
}

// hasStarted reports whether the one-off container has started or failed to.
func (d *composeDeployer) hasStarted(a api.AllocListStub) bool {
	return a.ClientStatus.Terminal() || !a.TaskStates[d.oneOff.Service.Name].StartedAt.IsZero()
}

// oneOffResult waits for the one-off container to exit, and returns nil only if it has succeeded.
func (d *composeDeployer) oneOffResult(jobID string) error {
	a, err := d.awaitOneOff(jobID, func(a api.AllocListStub) bool { return a.ClientStatus.Terminal() })
	if err != nil {
		return err
	}
	service := d.oneOff.Service.Name
	switch c := composeplan.NewContainer(d.name, a, service, nil); {
	case c.State == composeplan.Lost:
		return fmt.Errorf("run service %q: node %s was lost, so the result is unknown", service, c.Node)
	case a.TaskStates[service].StartedAt.IsZero():
		text := a.ClientDescription
		if why, _, err := d.client.JobWhy(d.Ctx(), jobID, d.query()); err == nil && len(why.Causes) > 0 {
			text = why.Causes[0].Text
		}
		return &cli.ExitStatus{Status: max(c.ExitCode, 1), Cause: fmt.Errorf("start service %q: %s", service, text)}
	case c.ExitCode != 0:
		return &cli.ExitStatus{Status: c.ExitCode}
	case a.ClientStatus == cluster.ClientFailed:
		return fmt.Errorf("run service %q: its exit status is unknown, or one of its processes ran out of memory", service)
	}
	return nil
}

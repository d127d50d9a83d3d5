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
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/taskexec"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// runInForeground runs the one-off container in the first way that its image and the nodes support.
func (r *oneOffRunner) runInForeground() error {
	if !signal.Ignored(syscall.SIGHUP) { // a closed terminal is an interrupt, except under nohup
		parent := r.Ctx()
		ctx, stop := signal.NotifyContext(parent, syscall.SIGHUP)
		r.SetCtx(ctx)
		defer func() { stop(); r.SetCtx(parent) }()
	}
	brokenPipe := make(chan os.Signal, 1) // the write fails instead, and the job is cleaned up
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	_, fromTerminal := taskexec.TerminalFile(r.App.Stdin)
	_, toTerminal := taskexec.TerminalFile(r.App.Stdout)
	ways := []func() error{r.runAttached, r.runBesideShell}
	if fromTerminal && toTerminal && r.Bool("interactive") && !r.Bool("no-tty") {
		slices.Reverse(ways)
	}
	original := *r.oneOff
	for _, run := range ways {
		if err := run(); !errors.Is(err, errCannotConnect) {
			return err
		}
		*r.oneOff = original
		r.oneOff.Suffix = newOneOffSuffix()
	}
	r.Out.Warn("the command gets no standard input, and its output comes from the logs, which can alter or drop data: upgrade the nodes with `cluster upgrade`")
	return r.runFromLogs()
}

// errCannotConnect means that a way to connect the streams is unavailable. The command has not run.
var errCannotConnect = errors.New("cannot connect the standard streams")

// runAttached runs the command as the container's main process, attached to the user's streams.
func (r *oneOffRunner) runAttached() error {
	s := &r.oneOff.Service
	if r.Bool("rm") && (s.Logging == nil || slices.Contains([]string{"", "json-file", "local"}, s.Logging.Driver)) {
		s.Logging = &types.LoggingConfig{Driver: "none"} // they would be deleted unread
	}
	r.oneOff.Attach = true
	if err := r.translate(); err != nil {
		return err
	}
	if ok, err := r.run.CanRun(r.Ctx()); !ok {
		return cmp.Or(err, errCannotConnect) // the nodes or the servers are older
	}
	return r.withOneOff(r.Bool("rm"), func(api.AllocListStub) bool { return true }, func(a api.AllocListStub) error {
		if err := r.attachOneOff(a); err != nil {
			return err
		}
		return r.oneOffResult(a.JobID)
	})
}

// attachOneOff copies the streams until the container exits. An interrupt stops the container with its
// stop signal, because disconnecting would kill it.
func (r *oneOffRunner) attachOneOff(a api.AllocListStub) error {
	var stopping sync.WaitGroup
	defer stopping.Wait()
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Ctx()))
	defer cancel()
	stopping.Go(func() {
		select {
		case <-r.Ctx().Done():
			if _, err := r.client.DeregisterJob(ctx, a.JobID, false, r.query()); err != nil {
				cancel()
			}
		case <-ctx.Done():
		}
	})
	e := api.Exec{Alloc: a.ID, Task: r.oneOff.Service.Name}
	taskexec.ConnectStreams(r.Context, &e, r.Bool("interactive"))
	const allocTimeout, retryDelay = time.Minute, 100 * time.Millisecond // until the node has the allocation
	for start := time.Now(); ; time.Sleep(retryDelay) {
		err := r.client.Attach(ctx, e, r.query())
		if r.Ctx().Err() != nil {
			return context.Cause(r.Ctx())
		}
		if cluster.CodeOf(err) != cluster.CodeNotFound || time.Since(start) > allocTimeout {
			return err
		}
	}
}

// runBesideShell starts a container that only waits, and runs the command in it, with a TTY if the
// user has a terminal.
func (r *oneOffRunner) runBesideShell() error {
	s := &r.oneOff.Service
	node, err := r.engine.ImageNode(r.Ctx(), r.plan.ImageNode)
	if err != nil {
		return err
	}
	entrypoint, args := s.Entrypoint, s.Command
	if entrypoint == nil {
		name := compose.ImageName(r.name, *s)
		name = cmp.Or(r.plan.Record.Images[name].Reference, name)
		image, err := r.client.ResolveImage(r.Ctx(), node, r.namespace, name)
		if err != nil {
			return fmt.Errorf("read the entrypoint of the image: %w; pass -T or --entrypoint", err)
		}
		if entrypoint = image.Entrypoint; len(args) == 0 {
			args = image.Cmd
		}
	}
	s.Entrypoint, s.Command, s.StdinOpen, s.StopSignal = types.ShellCommand{"sh"}, nil, true, "SIGKILL"
	if err := r.translate(); err != nil {
		return err
	}
	return r.withOneOff(true, r.hasStarted, func(a api.AllocListStub) error {
		if a.TaskStates[s.Name].State != cluster.TaskRunning {
			return errCannotConnect // the image has no sh
		}
		if s.Init != nil && *s.Init { // Docker Engine's init starts before it looks for sh
			probe := api.Exec{Alloc: a.ID, Task: s.Name, Command: []string{"sh", "-c", ":"}}
			if status, err := r.client.Exec(r.Ctx(), probe, r.query()); err != nil || status != 0 {
				return cmp.Or(context.Cause(r.Ctx()), errCannotConnect)
			}
		}
		err := r.attach(api.Exec{Alloc: a.ID, Task: s.Name, Command: slices.Concat(entrypoint, args)})
		if cluster.CodeOf(err) == cluster.CodeForbidden && !(r.Bool("interactive") && taskexec.HasInput(r.Context)) {
			return errCannotConnect // the token may deploy, but not exec
		}
		return err
	})
}

// runFromLogs runs the container without input, and copies its logs.
func (r *oneOffRunner) runFromLogs() error {
	if err := r.translate(); err != nil {
		return err
	}
	service := r.oneOff.Service.Name
	return r.withOneOff(r.Bool("rm"), r.hasStarted, func(stub api.AllocListStub) error {
		if stub.TaskStates[service].StartedAt.IsZero() {
			return r.oneOffResult(stub.JobID)
		}
		a, _, err := r.client.Allocation(r.Ctx(), stub.ID, r.query())
		if err != nil {
			return err
		}
		readers, ctx := errgroup.WithContext(r.Ctx())
		for _, stream := range []tasklog.Stream{{Name: "stdout", To: r.App.Stdout}, {Name: "stderr", To: r.App.Stderr}} {
			reader := &tasklog.Reader{Client: r.client, Alloc: a, Task: service, Stream: stream.Name, To: stream.To, Notes: r.App.Stderr, Tail: -1, Bytes: -1}
			readers.Go(func() error { return reader.FollowWhenStarted(ctx) })
		}
		if err := readers.Wait(); err != nil {
			return err
		}
		return r.oneOffResult(stub.JobID)
	})
}

// hasStarted reports whether the one-off container has started or failed to.
func (r *oneOffRunner) hasStarted(a api.AllocListStub) bool {
	return a.ClientStatus.Terminal() || !a.TaskStates[r.oneOff.Service.Name].StartedAt.IsZero()
}

// oneOffResult waits for the one-off container to exit, and returns nil only if it has succeeded.
func (r *oneOffRunner) oneOffResult(jobID string) error {
	a, err := r.run.Await(r.Ctx(), func(a api.AllocListStub) bool { return a.ClientStatus.Terminal() })
	if err != nil {
		return err
	}
	service := r.oneOff.Service.Name
	switch c := deploy.NewContainer(r.name, a, service, nil); {
	case c.State == deploy.Lost:
		return fmt.Errorf("run service %q: node %s was lost, so the result is unknown", service, c.Node)
	case a.TaskStates[service].StartedAt.IsZero():
		text := a.ClientDescription
		if why, _, err := r.client.JobWhy(r.Ctx(), jobID, r.query()); err == nil && len(why.Causes) > 0 {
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

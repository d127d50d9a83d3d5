// This file adapts the supervisor to the drivers that run processes.

package drivers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/container/attach"
)

// Processes implements the process interfaces of package rawexec with the supervisor.
type Processes struct{ Client *supervise.Client }

var (
	_ rawexec.Processes        = Processes{}
	_ rawexec.Checker          = Processes{}
	_ rawexec.Executor         = Processes{}
	_ rawexec.VolumeMounter    = Processes{}
	_ rawexec.NetworkJoiner    = Processes{}
	_ rawexec.ContainerRunner  = Processes{}
	_ rawexec.ContainerChecker = Processes{}
	_ rawexec.MountRestricter  = Processes{}
)

// Start starts a process. If the supervisor is gone, it waits for ctx, which will be canceled soon.
// It is then unknown whether the process runs, and the next agent finds out.
func (p Processes) Start(ctx context.Context, process rawexec.Process) error {
	_, err := p.Client.Start(ctx, toSpec(process))
	if errors.Is(err, supervise.ErrGone) {
		<-ctx.Done()
	}
	return translateUnrunnable(unwrapTaskError(err))
}

// AttachesStreams reports whether the supervisor supports StartAttached.
func (p Processes) AttachesStreams() bool { return p.Client.AttachesStreams() }

// StartAttached starts a process, and returns its standard streams.
func (p Processes) StartAttached(ctx context.Context, process rawexec.Process) (attach.Streams, error) {
	streams, err := p.Client.StartAttached(ctx, toSpec(process))
	if err != nil {
		return nil, translateUnrunnable(unwrapTaskError(err))
	}
	return streams, nil
}

// Check validates a process locally. The supervisor runs on the same host as the same user.
func (Processes) Check(process rawexec.Process) error {
	return translateUnrunnable(unwrapTaskError(supervise.Check(toSpec(process))))
}

// Attaches returns an error if the supervisor cannot mount volumes.
func (p Processes) Attaches() error { return p.Client.Attaches() }

// Networks returns an error if the supervisor cannot join network namespaces.
func (p Processes) Networks() error { return p.Client.Networks() }

// Boxes returns an error if the supervisor cannot create containers.
func (p Processes) Boxes() error { return p.Client.Boxes() }

// RestrictsMounts reports whether the supervisor supports noexec, nosuid and nodev mounts.
func (p Processes) RestrictsMounts() bool { return p.Client.RestrictsMounts() }

// CheckContainerStart starts a test container in this process, which has the supervisor's privileges.
func (Processes) CheckContainerStart() error { return container.CheckStart() }

// Run executes a command in the environment of a running process.
func (p Processes) Run(ctx context.Context, process rawexec.Process, e driver.ExecRequest) (driver.Exit, error) {
	exit, err := p.Client.Exec(ctx, supervise.Exec{Spec: toSpec(process), Stdin: e.Stdin, Stdout: e.Stdout, Stderr: e.Stderr, Terminal: e.Terminal,
		KeepBackground: e.KeepBackground})
	err = unwrapTaskError(err)
	if errors.Is(err, supervise.ErrExited) {
		err = fmt.Errorf("%w: %w", driver.ErrUnknown, err)
	}
	if err != nil {
		return driver.Exit{}, translateUnrunnable(translateUnknown(err))
	}
	return *toExit(supervise.Status{Exit: &exit}), nil
}

// MainPID returns the PID of a task's main process, or driver.ErrUnknown if it is not running.
func (p Processes) MainPID(ctx context.Context, id string) (int, error) {
	all, err := p.Client.List(ctx)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(all, func(s supervise.Status) bool { return s.ID == id && s.Exit == nil && s.PID > 0 })
	if i < 0 {
		return 0, driver.ErrUnknown
	}
	return all[i].PID, nil
}

// toSpec converts a process to the supervisor's format.
func toSpec(process rawexec.Process) supervise.Spec {
	mounts := slices.Clone(process.Mounts)
	for _, v := range process.Volumes {
		m := supervise.Mount{Source: v.Source, Target: v.Target, ReadOnly: v.ReadOnly}
		if process.Box != nil {
			m.Propagation, m.Unclaimed = v.Propagation, v.Unclaimed
		}
		mounts = append(mounts, m)
	}
	return supervise.Spec{
		Mounts: mounts, Network: supervise.Network(process.Network), Box: process.Box, PidsLimit: process.PidsLimit,
		ID: process.ID, Command: process.Command, Args: process.Args, Env: process.Env, Dir: process.Dir, User: process.User,
		CPUShares: int64(process.CPUShares), CPUHardLimit: int64(process.CPUHardLimit), Cores: process.Cores, MemoryLimit: process.MemoryLimit, MemoryLow: process.MemoryLow,
		CPUQuota: process.CPUQuota, CPUPeriod: process.CPUPeriod,
		OOMScoreAdj: process.OOMScoreAdj, Stdout: supervise.Output(process.Stdout), Stderr: supervise.Output(process.Stderr),
	}
}

// Signal sends a signal to the main process.
func (p Processes) Signal(ctx context.Context, id string, signal syscall.Signal) error {
	err := p.Client.Signal(ctx, id, signal)
	if errors.Is(err, supervise.ErrExited) {
		return nil
	}
	return translateUnknown(err)
}

// SetStopPolicy sets how a shutdown stops a task. It ignores tasks that the supervisor does not
// run, such as those of Docker Engine. An empty signal is SIGTERM.
func (p Processes) SetStopPolicy(ctx context.Context, id, signal string, gracePeriod time.Duration) error {
	number, err := cluster.SignalNumber(cmp.Or(signal, "SIGTERM"))
	if err != nil {
		return err
	}
	err = p.Client.SetStopPolicy(ctx, id, supervise.StopPolicy{Signal: syscall.Signal(number), GracePeriod: gracePeriod})
	if errors.Is(err, supervise.ErrUnknownTask) {
		return nil
	}
	return err
}

// Freeze pauses or resumes the process and its descendants.
func (p Processes) Freeze(ctx context.Context, id string, frozen bool) error {
	return translateUnknown(p.Client.Freeze(ctx, id, frozen))
}

// Kill kills the process and its descendants.
func (p Processes) Kill(ctx context.Context, id string) error {
	return translateUnknown(p.Client.Kill(ctx, id))
}

// Forget discards the state of an exited process.
func (p Processes) Forget(ctx context.Context, id string) error {
	err := p.Client.Forget(ctx, id)
	if errors.Is(err, supervise.ErrUnknownTask) {
		return nil
	}
	return err
}

// List returns all processes that have not been forgotten.
func (p Processes) List(ctx context.Context) ([]rawexec.Status, error) {
	all, err := p.Client.List(ctx)
	if err != nil {
		return nil, err
	}
	list := make([]rawexec.Status, len(all))
	for i, status := range all {
		list[i] = rawexec.Status{ID: status.ID, Exit: toExit(status)}
	}
	return list, nil
}

// Stats returns the resource usage of a running process and its descendants.
func (p Processes) Stats(ctx context.Context, id string) (driver.Stats, error) {
	s, err := p.Client.Stats(ctx, id)
	if errors.Is(err, supervise.ErrExited) {
		return driver.Stats{}, fmt.Errorf("%w: %w", driver.ErrUnknown, err)
	}
	var network *cluster.Traffic
	if s.Apart {
		network = &cluster.Traffic{In: uint64(s.Received), Out: uint64(s.Sent)}
	}
	return driver.Stats{Disk: &cluster.Traffic{In: uint64(s.Read), Out: uint64(s.Written)}, Network: network, CPUTime: s.CPU, MemoryBytes: uint64(s.Memory), Pids: int(s.Pids),
		CacheBytes: uint64(s.Cache), ThrottledPeriods: uint64(s.ThrottledN), ThrottledTime: s.Throttled, OOMKills: int(s.OOMKills)}, translateUnknown(err)
}

// unwrapTaskError strips the supervisor's task ID from an error.
func unwrapTaskError(err error) error {
	if taskErr, ok := errors.AsType[*supervise.TaskError](err); ok {
		return taskErr.Err
	}
	return err
}

// translateUnrunnable turns supervise.ErrUnrunnable into a permanent driver error.
func translateUnrunnable(err error) error {
	if errors.Is(err, supervise.ErrUnrunnable) {
		return driver.Invalidf("%w", err)
	}
	return err
}

// translateUnknown adds driver.ErrUnknown to supervise.ErrUnknownTask.
func translateUnknown(err error) error {
	if errors.Is(err, supervise.ErrUnknownTask) {
		return fmt.Errorf("%w: %w", driver.ErrUnknown, err)
	}
	return err
}

// toExit returns how a process exited, or nil if it is still running.
func toExit(status supervise.Status) *driver.Exit {
	e := status.Exit
	if e == nil {
		return nil
	}
	return &driver.Exit{Code: e.Code, Signal: e.Signal, OOMKilled: e.OOMKilled, Unknown: e.Unknown, Message: e.Message, At: e.At, Interrupted: e.Interrupted}
}

// ForwardExits reports task exits to the drivers. It returns nil when ctx is done, and an error
// when the supervisor is gone.
func ForwardExits(ctx context.Context, client *supervise.Client, all ...*rawexec.Driver) error {
	for {
		select {
		case status := <-client.Exits():
			if exit := toExit(status); exit != nil {
				for _, raw := range all {
					raw.Ended(status.ID, *exit)
				}
			}
		case <-client.Done():
			return errors.New("the supervisor is gone: exiting so that the next supervisor can start a new agent")
		case <-ctx.Done():
			return nil
		}
	}
}

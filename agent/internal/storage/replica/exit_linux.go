// This file keeps a suspended volume from blocking the exit of the agent or of the host. A process
// cannot exit while one of its threads waits for such a volume, and only an agent would resume it.

package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/internal/systemd"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// exitGrace is how long an exiting agent waits for a suspended volume before it fences it.
	exitGrace = 10 * time.Second
	// stopTimeout limits StopAll.
	stopTimeout = 2 * drbd.StopTimeout
)

// RunAround runs the controllers until runClient has returned, which it must do once ctx is done.
func (m *Manager) RunAround(ctx context.Context, runClient func(context.Context) error) error {
	live, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	m.start(live)
	isReplicated := func(l *lease) bool { return l.replicated }
	beginExit := sync.OnceFunc(func() {
		m.exiting.Store(new(time.Now()))
		for _, l := range m.leasesIf(isReplicated) {
			l.cancel(errors.New("the agent is stopping"))
		}
		m.wakeIf(func(*controller) bool { return true })
	})
	defer context.AfterFunc(ctx, beginExit)()
	err := runClient(ctx)
	beginExit()
	for len(m.leasesIf(isReplicated)) > 0 && time.Since(*m.exiting.Load()) < 2*exitGrace {
		timeutil.Sleep(live, usersInterval)
	}
	m.mu.Lock()
	m.runCtx = nil
	m.mu.Unlock()
	stop()
	m.group.Wait()
	if m.StopOnExit() {
		StopAll(ctx, m.Dir, m.SupervisorPID, m.Logger)
	}
	return err
}

// blocksExit reports whether the agent can exit only if the replica is fenced.
func (c *controller) blocksExit() bool {
	since := c.exiting.Load()
	return since != nil && c.status.Suspended && time.Since(*since) > exitGrace && (len(c.ownLeases()) > 0 || c.StopOnExit())
}

// StopAll takes down the replicas in dir, even if ctx is done. Their tasks and controllers must have
// been stopped.
func StopAll(ctx context.Context, dir string, supervisorPID int, log *slog.Logger) {
	if !drbd.Owned(dir) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	systemd.ExtendTimeout(stopTimeout)
	resources, err := drbd.Resources(ctx)
	errs := make([]error, len(resources))
	var group sync.WaitGroup
	for i, r := range resources {
		group.Go(func() { errs[i] = r.Stop(ctx, supervisorPID) })
	}
	group.Wait()
	if err := errors.Join(append(errs, err)...); err != nil {
		log.Error("cannot take down all replicas; the host may hang when it shuts down", "err", err)
	}
}

// envGuard makes `cluster agent` run RunGuard. It holds the PIDs of the agent and the supervisor, and
// the resource.
const envGuard = "CLUSTER_REPLICA_GUARD"

// guardScript waits until the agent is a zombie, and then runs the agent's binary, descriptor 3.
const guardScript = `while sleep 5 && read -r stat </proc/$PPID/stat; do case $stat in *") Z "*) exec /proc/self/fd/3 agent -dev; esac; done`

// StartGuard covers an agent that crashes or is killed while it uses the replicated file system.
func (r kernelResource) StartGuard(supervisorPID int) (stop func(), err error) {
	binary, err := os.Open("/proc/self/exe")
	if err != nil {
		return nil, err
	}
	defer binary.Close()
	cmd := exec.Command("/bin/sh", "-c", guardScript)
	cmd.ExtraFiles, cmd.SysProcAttr = []*os.File{binary}, &syscall.SysProcAttr{Setpgid: true}
	cmd.Env = []string{fmt.Sprintf("%s=%d %d %s %d", envGuard, os.Getpid(), supervisorPID, r.Name, r.Minor)}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	}, nil
}

// RunGuard reports false unless this process is a guard. A guard fences its suspended resource if
// threads of the dead agent remain.
func RunGuard(ctx context.Context) bool {
	var agent, supervisor int
	var r drbd.Resource
	if _, err := fmt.Sscan(os.Getenv(envGuard), &agent, &supervisor, &r.Name, &r.Minor); err != nil {
		return false
	}
	for timeutil.Sleep(ctx, exitGrace/2) && os.Getppid() == agent { // it is reparented when the last thread exits
		if s, err := r.Status(ctx); err == nil && s.Suspended {
			_ = r.FailIO(ctx, supervisor) // the next agent completes the fence
		}
	}
	return true
}

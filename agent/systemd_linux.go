// This file runs the agent as a systemd service. The supervisor is then a separate service
// (cluster-tasks.service, `agent -supervisor`), which the agent finds through a socket. Only a
// parent learns on every kernel how a process exited, and a unit's main process must exit when the
// unit restarts. The main process must therefore be the agent, not the parent of the tasks.
//
// At shutdown, the host stops the agent and then the supervisor, which stops all tasks while the
// network and the file systems are still available. After the next boot, the node restarts what
// its journal lists.

package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/systemd"
	"github.com/cluster/cluster/agent/supervise"
)

// supervisorTimeout is how long the agent waits for a restarting supervisor.
const supervisorTimeout = 30 * time.Second

// isService reports whether the agent connects to an existing supervisor instead of being started
// by one. systemd starts the agent after the supervisor's service has reported readiness.
func (s Start) isService() bool {
	return !s.Supervisor && s.Config.DataDir != "" && supervise.HasStandalone(datadir.Dir(s.Config.DataDir).Supervisor())
}

// runService runs the agent as a separate service. When the supervisor re-executes itself or is
// restarted after a crash, this process also re-executes the binary that is then on disk.
func runService(ctx context.Context, start Start) error {
	logger := newLogger(start.Stderr, &start.Config)
	for _, warning := range start.Warnings {
		fmt.Fprintln(start.Stderr, "Warning:", warning)
	}
	dir, _, err := openDataDir(start.Config)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the agent's executable: %w", err)
	}
	self = strings.TrimSuffix(self, " (deleted)") // the binary may have been replaced
	needsReexec, err := saveJoinToken(dir, start.Join, logger)
	if err != nil {
		return err
	}
	if needsReexec {
		return reexec(self, start.Args)
	}
	dialCtx, cancel := context.WithTimeout(ctx, supervisorTimeout)
	client, err := supervise.Dial(dialCtx, dir.Supervisor(), logger)
	cancel()
	if err != nil {
		return err
	}
	stopSignals := make(chan os.Signal, 1) // also catches a stop while the agent is exiting for lack of a supervisor
	signal.Notify(stopSignals, syscall.SIGTERM, syscall.SIGINT)
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	var group sync.WaitGroup
	done := make(chan struct{})
	group.Go(func() {
		for {
			select {
			case <-hangups:
				if err := reload(self, start.Args, client); err != nil {
					logger.Error("reload rejected; keeping the current configuration", "err", err)
				}
			case <-done:
				return
			}
		}
	})
	err = runSupervised(ctx, start, client)
	close(done)
	group.Wait()
	if err == nil || !isClosed(client.Done()) {
		return err
	}
	// Either the supervisor crashed or re-executed and will be back soon, or it was stopped with
	// all tasks and this agent should exit too.
	logger.Info("the supervisor exited; waiting for a new one to restart with", "for", supervisorTimeout.String())
	for deadline := time.After(supervisorTimeout); ; {
		if supervise.HasStandalone(dir.Supervisor()) && len(stopSignals) == 0 {
			return reexec(self, start.Args)
		}
		select {
		case <-stopSignals:
			return nil
		case <-deadline:
			logger.Info("no new supervisor appeared; the agent is exiting")
			return nil
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// reload makes the supervisor re-execute itself, and with it this agent, if the current binary and
// configuration pass `agent -check`.
func reload(self string, args []string, client *supervise.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), supervisorTimeout)
	defer cancel()
	output, err := exec.CommandContext(ctx, self, append(withoutJoinFlag(args), "-check")...).CombinedOutput()
	// An older binary does not know the flag, and exits with another status.
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && failed.ExitCode() == CheckStatus {
		return errors.New(strings.TrimPrefix(strings.TrimSpace(string(output)), "Error: "))
	}
	return syscall.Kill(client.PID(), syscall.SIGHUP)
}

// DelayRestart delays the exit of an agent that failed soon after its start, longer with each
// restart. It provides restart backoff under systemd versions before 254, which lack RestartSteps=.
func DelayRestart(uptime time.Duration) { systemd.DelayRestart(uptime) }

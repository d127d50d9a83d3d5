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

// Under systemd the supervisor is a service of its own (cluster-tasks.service, `agent -supervisor`), and the agent
// finds it by a socket. The parent of a process is the only one who learns on every kernel how it ended, and what
// systemd has as a unit's main process must end when the unit is restarted: so that is the agent.
//
// A machine that shuts down ends the agent and then, by SIGTERM, all tasks, while network and file systems are there.
// After the next start the node's journal says what ran, and it begins again.

// supervisorTimeout is how long an agent waits for a supervisor that is being started anew.
const supervisorTimeout = 30 * time.Second

// isService reports whether the agent finds its supervisor rather than being started by one. systemd starts it when the supervisor's
// service has said that it is there.
func (s Start) isService() bool {
	return !s.Supervisor && s.Config.DataDir != "" && supervise.Stands(datadir.Dir(s.Config.DataDir).Supervisor())
}

// runService is the agent as a service of its own, beside that of its supervisor. When the supervisor replaces itself, or was
// killed and is started again, this process does the same: it executes the file that is on disk by then.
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
	self = strings.TrimSuffix(self, " (deleted)") // replaced on disk meanwhile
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
	stopSignals := make(chan os.Signal, 1) // asked to end: heard here also when the agent is ending already, for want of its supervisor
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
	// It was killed or replaced itself, and is back soon. Or it was ended, with all tasks, and this agent with it.
	logger.Info("the supervisor exited; waiting for a new one to restart with", "for", supervisorTimeout.String())
	for deadline := time.After(supervisorTimeout); ; {
		if supervise.Stands(dir.Supervisor()) && len(stopSignals) == 0 {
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

// reload has the supervisor replace itself, and this agent with it, if both could start with what there is now.
func reload(self string, args []string, client *supervise.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), supervisorTimeout)
	defer cancel()
	output, err := exec.CommandContext(ctx, self, append(withoutJoinFlag(args), "-check")...).CombinedOutput()
	// A program of a version before does not know the question, and ends with another status.
	if failed, ok := errors.AsType[*exec.ExitError](err); ok && failed.ExitCode() == CheckStatus {
		return errors.New(strings.TrimPrefix(strings.TrimSpace(string(output)), "Error: "))
	}
	return syscall.Kill(client.PID(), syscall.SIGHUP)
}

// RestFailed delays the exit of an agent that failed soon after its start, longer with each
// restart. It provides restart backoff under systemd versions before 254, which lack RestartSteps=.
func RestFailed(uptime time.Duration) { systemd.DelayRestart(uptime) }

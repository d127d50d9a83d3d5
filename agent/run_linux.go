// This file is the entry point of the supervisor and agent processes.

package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/agent/internal/apiserver"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/logstream"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/storage/replica"
	"github.com/cluster/cluster/agent/internal/storage/shares"
	"github.com/cluster/cluster/agent/internal/systemd"
	"github.com/cluster/cluster/agent/internal/upgrade"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/server"
)

// envDevDir passes the temporary directory of `agent -dev` from the supervisor to the agent, and
// across upgrades.
const envDevDir = "CLUSTER_DEV_DIR"

// envBootID overrides the kernel's boot ID, so that tests can simulate a reboot.
const envBootID = "CLUSTER_BOOT_ID"

// startupPeriod is the time after which all start-up work is assumed to be finished.
const startupPeriod = 10 * time.Second

// firstReleaseDelay is the time after which the memory that start-up used is first released. Most
// nodes are ready long before.
const firstReleaseDelay = 2 * time.Second

// Run implements `cluster agent`. It runs until it receives a termination signal or ctx is done.
// The process that the user starts becomes the supervisor, which runs the same command line again
// as the agent. An error of type *[ExitStatus] carries the status with which the process must exit.
func Run(ctx context.Context, start Start) error {
	if replica.RunGuard(ctx) || shares.RunHelper(ctx) {
		return nil
	}
	if start.Check {
		if err := checkConfig(start); err != nil {
			return &ExitStatus{Status: CheckStatus, Cause: err}
		}
		warnMissingCgroups(start, supervise.MissingControllers())
		return nil
	}
	// Tasks of any user must be able to read what the node creates for them. Private files are
	// created with explicit modes.
	syscall.Umask(0o022)
	client, err := supervise.Inherited()
	if errors.Is(err, supervise.ErrNoSupervisor) && start.isService() {
		return runService(ctx, start)
	}
	if errors.Is(err, supervise.ErrNoSupervisor) {
		return runSupervisor(ctx, start)
	}
	if err != nil {
		return err
	}
	return runSupervised(ctx, start, client)
}

// runSupervisor runs the supervisor until it is stopped. It exits with the agent's status.
func runSupervisor(ctx context.Context, start Start) error {
	logger := newLogger(start.Stderr, &start.Config)
	for _, warning := range start.Warnings {
		fmt.Fprintln(start.Stderr, "Warning:", warning)
	}
	dir, remove, err := openDataDir(start.Config)
	if err != nil {
		return err
	}
	defer remove()
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the agent's executable: %w", err)
	}
	needsReexec, err := saveJoinToken(dir, start.Join, logger)
	if err != nil {
		return err
	}
	if needsReexec {
		return reexec(self, start.Args)
	}
	status, err := supervise.Run(ctx, supervise.Config{
		Dir:        dir.Supervisor(),
		Agent:      append([]string{self}, withoutJoinFlag(start.Args)...),
		Executable: self,
		Version:    []string{"version"},
		Check:      append(withoutJoinFlag(start.Args), "-check"),
		StopTasks:  start.Config.Dev,
		Standing:   start.Supervisor,
		Listening:  func() { systemd.Notify("READY=1") },
		Stopping:   systemd.ExtendTimeout,
		BootID:     os.Getenv(envBootID),
		Flush:      shares.Flush,
		Logger:     logger,
	})
	if err != nil {
		return err
	}
	if start.Supervisor || start.Config.Dev { // the tasks have been stopped
		replica.StopAll(ctx, replica.Dir(dir.Volumes()), os.Getpid(), logger)
	}
	if status != 0 {
		return &ExitStatus{Status: status}
	}
	return nil
}

// openDataDir opens the data directory, creating it if necessary. With -dev the directory is
// temporary, and remove deletes it.
func openDataDir(c config.Agent) (dir datadir.Dir, remove func(), err error) {
	path, remove := c.DataDir, func() {}
	if path == "" {
		path = os.Getenv(envDevDir)
		if path == "" {
			if path, err = os.MkdirTemp("", "cluster-dev-"); err != nil {
				return "", nil, fmt.Errorf("create temporary data directory: %w", err)
			}
			os.Setenv(envDevDir, path)
		}
		remove = func() { fstree.RemoveAll(path) }
	}
	if dir, err = datadir.Open(path); err == nil {
		err = dir.FinishLeaving()
	}
	if err != nil {
		remove()
		return "", nil, err
	}
	return dir, remove, nil
}

// runSupervised runs the agent until the supervisor stops it or exits. It restarts the agent within
// this process when the server, an address change or an engine change requires that.
func runSupervised(ctx context.Context, start Start, client *supervise.Client) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	// The agent has no use for these signals, and by default they would terminate it.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE)
	dir, _, err := openDataDir(start.Config)
	if err != nil {
		return err
	}
	opts := options{cfg: start.Config, version: start.Version, dir: dir, logger: newLogger(start.Stderr, &start.Config), listen: apiserver.Listen, supervisorPID: client.PID()}
	if err := opts.repairAtStart(ctx); err != nil {
		return err
	}
	if err := dir.RemoveLeftovers(); err != nil {
		opts.logger.Warn("cannot remove the temporary files of interrupted writes", "err", err)
	}
	opts.dnsSockets = nodedns.InheritSockets(client, opts.logger)
	if err := opts.openDrivers(client); err != nil {
		return err
	}
	if err := opts.join(ctx); err != nil {
		return err
	}
	for started := false; ; started = true {
		a, err := openAgent(ctx, opts)
		if err != nil && ctx.Err() != nil {
			return nil // stopped during start-up
		}
		if err != nil {
			return err
		}
		if !started {
			a.printBanner(start.Stdout)
			defer time.AfterFunc(firstReleaseDelay, supervise.ReleaseMemory).Stop()
			defer time.AfterFunc(startupPeriod, func() {
				opts.dnsSockets.CloseUnused()
				supervise.ReleaseMemory()
			}).Stop()
		}
		err = a.Run(ctx)
		if a.hasLeft() {
			return errors.Join(err, dir.FinishLeaving(), stopSupervisor(ctx, client))
		}
		engineChanged := errors.Is(err, drivers.ErrEngineChanged)
		if !errors.Is(err, server.ErrRestart) && !errors.Is(err, advertise.ErrChanged) && !engineChanged || ctx.Err() != nil {
			return err
		}
		if engineChanged {
			if err := opts.openDrivers(client); err != nil {
				return err
			}
		}
		if err := opts.dnsSockets.Reset(ctx); err != nil {
			return err
		}
	}
}

// stopSupervisor sends SIGTERM to the supervisor and waits until the supervisor stops this agent.
// The stop may already be under way, for example after `cluster leave` and `systemctl stop`.
func stopSupervisor(ctx context.Context, client *supervise.Client) error {
	if ctx.Err() != nil {
		return nil
	}
	if err := syscall.Kill(client.PID(), syscall.SIGTERM); err != nil {
		return fmt.Errorf("stop the supervisor: %w", err)
	}
	select {
	case <-ctx.Done():
	case <-client.Done():
	case <-time.After(apiserver.ShutdownTimeout):
	}
	return nil
}

// newLogger returns a logger for w with the configured level and format, and with log streaming.
func newLogger(w io.Writer, c *config.Agent) *slog.Logger {
	w = diskio.LogWriter(w) // the log file or journald may be on a hung disk
	options := &slog.HandlerOptions{Level: c.Level()}
	if c.LogJSON {
		return slog.New(logstream.NewHandler(slog.NewJSONHandler(w, options)))
	}
	return slog.New(logstream.NewHandler(slog.NewTextHandler(w, options)))
}

// WatchUpgrade waits until the node is healthy with its new binary, and otherwise restores the
// previous one. It runs in a separate process of the previous binary. file is the upgrade's state
// file, and logf receives the outcome.
func WatchUpgrade(ctx context.Context, file string, logf func(format string, args ...any)) error {
	return upgrade.Watch(ctx, file, logf)
}

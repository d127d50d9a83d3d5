// This file implements `cluster var lock`.

package varcmd

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func varLock(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "lock", Short: "run a command while holding a lock on a variable", Args: "PATH [KEY=VALUE]… " + cli.TrailingCommandArgs, MinArgs: 2, MaxArgs: -1,
		Long: "Waits for the lock, creating the variable if necessary, and releases it when the command exits.\n" +
			"The exit status is that of the command. If the lock cannot be renewed in time, the command is\n" +
			"terminated before another holder can acquire it. A command given as one argument runs in a\n" +
			"shell; otherwise it is executed directly.",
		Example: "cluster var lock shop/migration ./migrate.sh -all\ncluster var lock -early-return backup/nightly 'pg_dump shop | gzip > shop.gz'",
		Flags: []cli.Flag{
			&cli.DurationFlag{Name: "ttl", Usage: "the lock expires after `DURATION` unless renewed (default: " + cluster.DefaultLockTTL.String() + ")", Value: cluster.DefaultLockTTL},
			&cli.DurationFlag{Name: "delay", Usage: "a lost lock cannot be acquired again for `DURATION` (default: " + cluster.DefaultLockDelay.String() + ")", Value: cluster.DefaultLockDelay},
			&cli.BoolFlag{Name: "early-return", Usage: "exit with status 1 instead of waiting if the lock is held"},
			&cli.IntFlag{Name: "max-retry", Usage: "try `N` times while no server is reachable (default: 5)", Value: 5},
			&cli.BoolFlag{Name: "shell", Usage: "run the command in a shell, even if it has several arguments"},
			&cli.BoolFlag{Name: "verbose", Usage: "print a message while waiting for the lock"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			v, command, err := lockArguments(c)
			if err != nil {
				return err
			}
			held, err := acquireLock(c, client, v)
			if err != nil {
				return err
			}
			return runWithLock(c, client, held, command)
		},
	})
}

// lockArguments returns the variable to lock and the command to run.
func lockArguments(c *cli.Context) (*cluster.Variable, *exec.Cmd, error) {
	v := &cluster.Variable{Path: strings.Trim(c.Args().First(), "/"), Lock: &cluster.VariableLock{TTL: c.Duration("ttl").String(), LockDelay: c.Duration("delay").String()}}
	if err := cluster.CheckVariablePath(v.Path); err != nil {
		return nil, nil, fmt.Errorf("lock variable: %w", err)
	}
	if _, _, err := v.Lock.Times(); err != nil {
		return nil, nil, err
	}
	args, in := c.Args().Slice()[1:], &itemSource{Context: c}
	for len(args) > 0 && strings.Contains(args[0], "=") && !strings.ContainsAny(args[0], " \t\n") {
		key, value, err := in.item(args[0])
		if err != nil {
			return nil, nil, err
		}
		if v.Items == nil {
			v.Items = map[string]string{}
		}
		v.Items[key], args = value, args[1:]
	}
	if len(args) == 0 {
		return nil, nil, fmt.Errorf("lock variable %q: specify a command to run", v.Path)
	}
	if len(args) == 1 && !c.IsSet("shell") || c.Bool("shell") {
		args = []string{"/bin/sh", "-c", strings.Join(args, " ")}
	}
	command := exec.Command(args[0], args[1:]...)
	command.Stdin, command.Stdout, command.Stderr = c.App.Stdin, c.App.Stdout, c.App.Stderr
	return v, command, v.CheckItems()
}

// lockRetryInterval is the delay between attempts while no server responds or the variable cannot
// be read.
const lockRetryInterval = time.Second

// acquireLock blocks until it holds the lock on the variable.
func acquireLock(c *cli.Context, client *api.Client, v *cluster.Variable) (*cluster.Variable, error) {
	seen := uint64(0) // index of the last response; re-encryption does not change the variable's own index
	for failures := 0; ; {
		held, err := client.LockVariable(c.Ctx(), v)
		if err == nil {
			return held, nil
		}
		conflict, taken := errors.AsType[*api.VariableConflict](err)
		switch {
		case taken && c.Bool("early-return"):
			return nil, fmt.Errorf("lock variable: %w", conflict)
		case taken:
			failures = 0
			if c.Bool("verbose") {
				fmt.Fprintf(c.Out.ErrOut, "Waiting for the lock on %s\n", v.Path)
			}
			_, meta, err := client.Variable(c.Ctx(), v.Path, api.Query{Index: max(seen, conflict.Variable.ModifyIndex)}) // block until it changes
			if err == nil || cluster.CodeOf(err) == cluster.CodeNotFound {
				seen = meta.Index
				continue
			}
		case cluster.CodeOf(err) != cluster.CodeUnavailable:
			return nil, err
		default:
			if failures++; failures >= c.Int("max-retry") {
				return nil, err
			}
		}
		if !timeutil.Sleep(c.Ctx(), lockRetryInterval) {
			return nil, c.Ctx().Err()
		}
	}
}

// runWithLock runs the command, renews the lock while it runs and then releases the lock.
func runWithLock(c *cli.Context, client *api.Client, held *cluster.Variable, command *exec.Cmd) error {
	after := context.WithoutCancel(c.Ctx())
	release := func() {
		ctx, cancel := context.WithTimeout(after, c.Duration("ttl"))
		defer cancel()
		if err := client.UnlockVariable(ctx, held); err != nil {
			c.Out.Warn("release lock on variable %q: %v: it becomes available in %s", held.Path, err, c.Duration("ttl")+c.Duration("delay"))
		}
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	bindToParent(command, c.StdinIsTerminal())
	if err := command.Start(); err != nil {
		release()
		return fmt.Errorf("run command: %w", err)
	}
	done := make(chan error, 1)
	go func() { done <- command.Wait() }()
	renewed, interval := time.Now(), c.Duration("ttl")/5
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	interrupted := c.Ctx().Done()
	for {
		select {
		case err := <-done:
			release()
			return childExitStatus(err)
		case <-interrupted:
			interrupted = nil
			signalProcessGroup(command, syscall.SIGTERM)
		case asked := <-ticker.C:
			ctx, cancel := context.WithTimeout(after, interval)
			err := client.RenewVariableLock(ctx, held)
			cancel()
			_, lost := errors.AsType[*api.VariableConflict](err)
			if err == nil {
				renewed = asked
			}
			if lost || time.Since(renewed) >= 4*interval {
				terminateChild(c, command, done)
				return fmt.Errorf("renew lock on variable %q: the lock was not renewed in time, so the command was terminated: %w", held.Path, err)
			}
		}
	}
}

// terminateChild stops the command within the lock delay, before another holder can acquire the
// lock.
func terminateChild(c *cli.Context, command *exec.Cmd, done <-chan error) {
	signalProcessGroup(command, syscall.SIGTERM)
	select {
	case <-done:
	case <-time.After(c.Duration("delay") / 2):
		signalProcessGroup(command, syscall.SIGKILL)
		<-done
	}
}

// childExitStatus converts the result of the child's Wait to this command's exit status.
func childExitStatus(err error) error {
	exit, ended := errors.AsType[*exec.ExitError](err)
	if !ended {
		return err
	}
	status := exit.ExitCode()
	if signalled, ok := exit.Sys().(syscall.WaitStatus); ok && signalled.Signaled() {
		status = 128 + int(signalled.Signal())
	}
	return &cli.ExitStatus{Status: status}
}

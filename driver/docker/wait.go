// This file waits for a container to exit while copying its logs, across Docker Engine restarts.

package docker

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// drainAttempts is how many times to try reading an exited container's remaining output.
const drainAttempts = 5

// Wait implements driver.Driver. It copies the container's output to the task's log files while it
// waits, and retries while the engine is unavailable.
func (d *Driver) Wait(ctx context.Context, id string) (driver.Exit, error) {
	backoff := timeutil.Backoff{Min: 50 * time.Millisecond, Max: 5 * time.Second}
	delay := backoff.Min
	for {
		found, err := d.findContainer(ctx, id)
		if err == nil && found.State == container.StateCreated {
			err = driver.ErrUnknown
		}
		if err == nil {
			if err := d.usedVolumes.update(true, namedVolumesOf(found.Mounts)...); err != nil {
				d.log.Warn("cannot record the volumes of a task", "task", id, "err", err)
			}
			delay = backoff.Min
			var exit driver.Exit
			if exit, err = d.watch(ctx, found); err == nil {
				return exit, nil
			}
		}
		if ctx.Err() != nil {
			return driver.Exit{}, fmt.Errorf("wait for task %s: %w", id, context.Cause(ctx))
		}
		if errors.Is(err, driver.ErrUnknown) {
			return driver.Exit{}, fmt.Errorf("wait for task %s: %w", id, err)
		}
		d.log.Warn("wait for task interrupted; retrying", "task", id, "delay", delay, "err", err)
		if err := sleepJitter(ctx, delay); err != nil {
			return driver.Exit{}, fmt.Errorf("wait for task %s: %w", id, err)
		}
		delay = backoff.Next(delay)
	}
}

// watch copies a container's output until it exits, and returns the exit. Calls are serialized, and
// each resumes where the previous one stopped.
func (d *Driver) watch(ctx context.Context, found container.Summary) (driver.Exit, error) {
	release, err := d.locks.Acquire(ctx, "watch "+found.ID)
	if err != nil {
		return driver.Exit{}, err
	}
	defer release()
	exit, ended, err := d.exitStatus(ctx, found.ID)
	if err != nil {
		return driver.Exit{}, err
	}
	out, err := d.openLogCopier(found.ID, found.Labels)
	if err != nil {
		return driver.Exit{}, err
	}
	defer out.closeLogs()
	for !ended {
		err := d.followLogs(ctx, found.ID, out)
		if errors.Is(err, errBehind) {
			err = d.catchUp(ctx, found.ID, out)
		}
		if err != nil {
			return driver.Exit{}, err
		}
		if exit, ended, err = d.exitStatus(ctx, found.ID); err != nil {
			return driver.Exit{}, err
		}
	}
	if err := d.copyRemainingLogs(ctx, found, out, &exit); err != nil {
		return driver.Exit{}, err
	}
	if exit.Interrupted, err = d.engine.restartedSince(ctx, exit.At); err != nil {
		return driver.Exit{}, err
	}
	return d.recheckOOM(ctx, found.ID, exit)
}

// recheckOOM checks again whether a killed container ran out of memory. The engine receives the OOM
// event separately from the exit, and slightly later.
func (d *Driver) recheckOOM(ctx context.Context, containerID string, exit driver.Exit) (driver.Exit, error) {
	const killed = 128 + 9
	if exit.Code != killed || exit.OOMKilled {
		return exit, nil
	}
	if err := sleepJitter(ctx, 200*time.Millisecond); err != nil {
		return driver.Exit{}, err
	}
	if later, done, err := d.exitStatus(ctx, containerID); err == nil && done {
		exit.OOMKilled = later.OOMKilled
	}
	return exit, nil
}

// exitStatus returns the container's exit and whether it has exited. If so, the engine's log is
// complete.
func (d *Driver) exitStatus(ctx context.Context, containerID string) (driver.Exit, bool, error) {
	found, err := d.inspect(ctx, containerID)
	switch {
	case isNotFound(err):
		gone := fmt.Errorf("its container was removed: %w", driver.ErrUnknown)
		return driver.Exit{}, false, errors.Join(gone, d.removeCursor(containerID))
	case err != nil:
		return driver.Exit{}, false, err
	}
	s := found.State
	if s.Running || s.Paused || s.Restarting || s.Status == container.StateRunning {
		return driver.Exit{}, false, nil
	}
	exit := driver.Exit{Code: s.ExitCode, OOMKilled: s.OOMKilled, Message: s.Error}
	if at, err := time.Parse(time.RFC3339Nano, s.FinishedAt); err == nil && at.Year() > 1 {
		exit.At = at
	} else {
		exit.At = time.Now()
		exit.Unknown = true
		exit.Message = "the Docker Engine did not record the exit time or status"
	}
	return exit, true, nil
}

// followLogs copies output as it arrives. It returns nil when the container exits or the engine
// closes the stream.
func (d *Driver) followLogs(ctx context.Context, containerID string, out *logCopier) error {
	ctx, stop := context.WithCancel(ctx)
	var group sync.WaitGroup
	defer group.Wait()
	defer stop()
	done, streamErr := make(chan error, 1), make(chan error, 1)
	group.Go(func() { done <- d.waitForExit(ctx, containerID) })
	if out.disabled {
		return <-done
	}
	group.Go(func() { streamErr <- d.readLogs(ctx, containerID, out, true) })
	select {
	case err := <-done:
		return err // copyRemainingLogs reads the rest
	case err := <-streamErr:
		if err != nil {
			return err
		}
		// The stream ends just before the container is reported as exited.
		return receiveWithTimeout(ctx, done, time.Second)
	}
}

// receiveWithTimeout returns the next value from the channel, or nil after the timeout.
func receiveWithTimeout(ctx context.Context, from <-chan error, limit time.Duration) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case err := <-from:
		return err
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// waitForExit blocks until the container stops. It also polls, in case the engine does not report
// the exit.
func (d *Driver) waitForExit(ctx context.Context, containerID string) error {
	ctx, stop := context.WithCancel(ctx)
	var group sync.WaitGroup
	defer group.Wait()
	defer stop()
	result := make(chan error, 1)
	group.Go(func() { result <- d.containerWait(ctx, containerID) })
	tick := time.NewTicker(d.pollInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-result:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
			if _, done, err := d.exitStatus(ctx, containerID); err == nil && done {
				return nil
			} else if err != nil && !errors.Is(err, errUnavailable) {
				return err
			}
		}
	}
}

// containerWait blocks until the engine reports that the container has stopped, which it can fail
// to do.
func (d *Driver) containerWait(ctx context.Context, containerID string) error {
	wait := d.engine.api().ContainerWait(ctx, containerID, client.ContainerWaitOptions{Condition: container.WaitConditionNotRunning})
	select { // cancellation of ctx arrives on wait.Error
	case <-wait.Result:
		return nil
	case err := <-wait.Error:
		return d.engine.classifyError(err)
	}
}

// readLogs copies the engine's log after the cursor. If follow is true, it also copies new output.
func (d *Driver) readLogs(ctx context.Context, containerID string, out *logCopier, follow bool) error {
	stream, err := d.engine.api().ContainerLogs(ctx, containerID, client.ContainerLogsOptions{
		ShowStdout: true, ShowStderr: true, Timestamps: true, Follow: follow, Since: out.cursor.since(),
	})
	if err != nil {
		return d.engine.classifyError(err)
	}
	defer stream.Close()
	return out.copy(stream, follow && d.engine.skipsLogs())
}

// readAvailableLogs copies the engine's current log after the cursor, with a timeout.
func (d *Driver) readAvailableLogs(ctx context.Context, containerID string, out *logCopier) error {
	return d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
		return d.readLogs(ctx, containerID, out, false)
	})
}

// catchUp reads without following until the backlog is small. Engines that skip messages in follow
// mode do not skip them in this mode.
func (d *Driver) catchUp(ctx context.Context, containerID string, out *logCopier) error {
	for {
		before := out.cursor
		if err := d.readAvailableLogs(ctx, containerID, out); err != nil {
			return err
		}
		if out.cursor == before || out.rate.backlog(time.Now()) < float64(out.logFileSize)/8 {
			return nil
		}
	}
}

// copyRemainingLogs copies the rest of an exited container's log. If the engine cannot read its own
// log, the loss is noted in exit, because waiting would not help.
func (d *Driver) copyRemainingLogs(ctx context.Context, found container.Summary, out *logCopier, exit *driver.Exit) error {
	if out.disabled {
		return nil
	}
	for attempt := 1; ; attempt++ {
		err := d.readAvailableLogs(ctx, found.ID, out)
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errUnavailable) || ctx.Err() != nil || isNotFound(err):
			return err
		case attempt == drainAttempts:
			exit.Message = fmt.Sprintf("the last output was lost: %v", err)
			d.log.Warn("lost the last output of a task", "task", found.Labels[labelTask], "err", err)
			return nil
		}
		if err := sleepJitter(ctx, time.Duration(attempt)*50*time.Millisecond); err != nil {
			return err
		}
	}
}

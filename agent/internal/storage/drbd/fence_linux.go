// This file takes down resources that may be in use or suspended.

package drbd

import (
	"context"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

// releaseTimeout limits the wait for killed processes to close the device, and for their I/O.
const releaseTimeout = 5 * time.Second

// FailIO kills the users of a primary, and ends its pending I/O. Pending writes can appear to succeed, so
// the caller must first invalidate its own operations.
func (r Resource) FailIO(ctx context.Context, supervisorPID int) error {
	kill := func() error { return r.KillUsers(supervisorPID) }
	for _, step := range []func() error{
		r.Revoke,
		kill,
		func() error { return r.detach(ctx) },
		func() error { return r.Disconnect(ctx) },
		kill, // a task that was starting; no later write can succeed
		func() error { return r.setup(ctx, "resume-io", r.minor()) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// detach fails while the disk has requests in flight. A forced detach would abort them, and DRBD panics
// the kernel if the disk then completes one. I/O stays suspended, so that no request is added.
func (r Resource) detach(ctx context.Context) error {
	// On a hung disk, suspend-io blocks and so does Status. Wait first if that can succeed without it.
	if err := r.await(ctx, "idle", releaseTimeout, func(s Status) bool { return !s.DiskBusy || !s.Suspended }); err != nil {
		return err
	}
	if err := r.setup(ctx, "suspend-io", r.minor()); err != nil {
		return err
	}
	if err := r.await(ctx, "idle", releaseTimeout, func(s Status) bool { return !s.DiskBusy }); err != nil {
		return err
	}
	return r.setup(ctx, "detach", r.minor(), "--force=yes")
}

// Fence is like FailIO, and also takes the resource down. After an error, call it again.
func (r Resource) Fence(ctx context.Context, supervisorPID int) error {
	if err := r.FailIO(ctx, supervisorPID); err != nil {
		return err
	}
	unmountCtx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	if err := r.Unmount(unmountCtx); err != nil {
		return err
	}
	if err := r.demoteOnceClosed(ctx); err != nil {
		return err
	}
	return r.leave(ctx)
}

func (r Resource) demoteOnceClosed(ctx context.Context) error {
	for deadline := time.Now().Add(releaseTimeout); ; {
		if err := r.Demote(ctx); err == nil || time.Now().After(deadline) || !timeutil.Sleep(ctx, 10*pollInterval) {
			return err
		}
	}
}

// StopTimeout is how long Stop lets a file system flush.
const StopTimeout = 20 * time.Second

// Stop takes the resource down in any state, and kills its remaining users. It unmounts cleanly if it
// can, and otherwise fences.
func (r Resource) Stop(ctx context.Context, supervisorPID int) error {
	if err := r.Revoke(); err != nil {
		return err
	}
	s, err := r.Status(ctx)
	if err != nil || s.Disk == "" {
		return err
	}
	if s.Primary && (s.Suspended || r.KillUsers(supervisorPID) != nil) {
		return r.Fence(ctx, supervisorPID)
	}
	clean, cancel := context.WithTimeout(ctx, StopTimeout) // the search for users can be slow, and must not use it up
	defer cancel()
	if s.Primary && (r.Unmount(clean) != nil || r.demoteOnceClosed(clean) != nil) {
		return r.Fence(ctx, supervisorPID)
	}
	if r.leave(clean) != nil {
		return r.Down(ctx)
	}
	return nil
}

// This file removes the locks that killed runs of restic have left.

package restic

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"time"
)

// staleLockAge is the age at which restic itself considers a lock stale. A running restic renews its lock
// every five minutes.
const staleLockAge = 30 * time.Minute

// lock is the output of `restic cat lock`.
type lock struct {
	Time     time.Time
	Hostname string
	PID      int
}

// isStale reports whether the lock's process has ended. isRestic checks a process on this host.
func (l lock) isStale(hostname string, now time.Time, isRestic func(pid int) bool) bool {
	return now.Sub(l.Time).Abs() > staleLockAge || l.Hostname == hostname && !isRestic(l.PID)
}

func isRestic(pid int) bool {
	name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
	return strings.HasPrefix(string(name), "restic")
}

// runLocked runs a command that takes a lock, and again if only stale locks were in its way.
func (r *Repository) runLocked(ctx context.Context, in invocation) error {
	err := r.run(ctx, in)
	if exitCode(err) != exitLocked {
		return err
	}
	if err := r.removeStaleLocks(ctx); err != nil {
		return err
	}
	return r.run(ctx, in)
}

// removeStaleLocks fails if a lock is not stale. A plain `restic unlock` is not safe: it sends SIGHUP to
// the lock's PID to see whether it exists, and after a reboot that can be any process.
func (r *Repository) removeStaleLocks(ctx context.Context) error {
	var ids bytes.Buffer
	if err := r.run(ctx, invocation{args: []string{"list", "locks", "--no-lock"}, stdout: &ids}); err != nil {
		return err
	}
	hostname, _ := os.Hostname()
	for id := range strings.FieldsSeq(ids.String()) {
		var l lock
		if err := r.output(ctx, &l, "cat", "lock", "--no-lock", id); err != nil {
			return err
		}
		if !l.isStale(hostname, time.Now(), isRestic) {
			return fmt.Errorf("the repository is locked by process %d on host %.100q: "+
				"if that has ended, the lock expires at %s UTC", l.PID, l.Hostname, l.Time.Add(staleLockAge).UTC().Format("15:04"))
		}
	}
	return r.run(ctx, invocation{args: []string{"unlock", "--remove-all"}})
}

// This file pauses tasks for the backups of their volumes, between their backup hooks.

package nodevolumes

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
)

// sharedPause is one pause for several concurrent backups, so that they show the same point in time. It
// begins when each has arrived or left, and ends when all that have arrived have read their volumes.
type sharedPause struct {
	ready chan struct{} // closed when expected is 0; the fields below mu are final then, except the counts

	mu       sync.Mutex
	expected int
	stores   []*volume.Manager
	volumes  []cluster.Volume
	limit    time.Duration // the shortest; 0 means none
	reading  int
	updating int           // the backups that are still in awaitOthers
	updated  chan struct{} // closed when updating is 0, after ready

	begin     sync.Once
	start     time.Time               // zero if no task was frozen
	paused    context.Context         // done when the tasks are to resume; its cause says why
	end       context.CancelCauseFunc // ends paused
	resumed   chan struct{}           // closed when resumeErr is set
	resumeErr error
}

// PauseTicket is one backup's part in a shared pause. Its holder must call Leave, which the others wait for
// unless the backup has reached the pause.
type PauseTicket struct {
	pause *sharedPause
	used  bool // guarded by pause.mu
}

// SharePause returns a ticket for each of n concurrent backups.
func SharePause(n int) (tickets []*PauseTicket) {
	p := &sharedPause{ready: make(chan struct{}), updated: make(chan struct{}), resumed: make(chan struct{}), expected: n}
	p.paused, p.end = context.WithCancelCause(context.Background())
	for range n {
		tickets = append(tickets, &PauseTicket{pause: p})
	}
	return tickets
}

// Leave lets the pause begin without the backup. It does nothing for a nil or used ticket.
func (t *PauseTicket) Leave() { t.use(func() {}) }

// use calls join with the lock held, unless the ticket is nil or used.
func (t *PauseTicket) use(join func()) (joined bool) {
	if t == nil {
		return false
	}
	p := t.pause
	p.mu.Lock()
	defer p.mu.Unlock()
	if t.used {
		return false
	}
	join()
	t.used = true
	p.expected--
	if p.expected == 0 {
		close(p.ready)
	}
	return true
}

// whilePaused calls read while the volume's tasks are frozen, between their backup hooks. The tasks
// resume as soon as the limit has passed, or a backup in the pause is canceled. That does not wait for
// read, which may be blocked by a stalled destination. catchUp, which can be nil, is called before the
// pause if the backup has had to wait for others.
func (m *Manager) whilePaused(ctx context.Context, v cluster.Volume, opts BackupOptions, catchUp, read func(context.Context) error) error {
	joined := opts.Pause.use(func() {
		p := opts.Pause.pause
		p.stores, p.volumes, p.reading = append(p.stores, m.store), append(p.volumes, v), p.reading+1
		p.updating++
		p.limit = min(cmp.Or(p.limit, opts.MaxPause), cmp.Or(opts.MaxPause, p.limit))
	})
	if !joined {
		opts.Pause = SharePause(1)[0]
		return m.whilePaused(ctx, v, opts, catchUp, read)
	}
	p := opts.Pause.pause
	if ctx.Err() != nil { // before the hooks, which AfterFunc would race with
		p.end(context.Cause(ctx))
	}
	defer context.AfterFunc(ctx, func() { p.end(context.Cause(ctx)) })()
	p.awaitOthers(catchUp)
	p.begin.Do(func() { m.beginPause(p) })
	err := context.Cause(p.paused)
	if err == nil {
		err = read(p.paused)
	}
	err = cmp.Or(context.Cause(p.paused), err) // what was read after the tasks resumed is inconsistent
	p.mu.Lock()
	p.reading--
	if p.reading == 0 {
		p.end(nil)
	}
	p.mu.Unlock()
	<-p.paused.Done()
	duration := max(time.Since(p.start).Round(time.Millisecond), time.Millisecond)
	if err == nil && !p.start.IsZero() {
		m.log.Info("copied volume while its tasks were paused", "volume", v.Name, "for", duration)
		if opts.Paused != nil {
			opts.Paused(duration)
		}
	}
	<-p.resumed
	return errors.Join(err, p.resumeErr)
}

// maxIdleWait is the wait for other backups after which the changes since are copied before the pause.
const maxIdleWait = 2 * time.Second

// awaitOthers returns when all backups are ready for the pause, or that has ended.
func (p *sharedPause) awaitOthers(catchUp func(context.Context) error) {
	arrived := time.Now()
	select {
	case <-p.ready:
	case <-p.paused.Done():
		return
	}
	if catchUp != nil && time.Since(arrived) > maxIdleWait {
		if err := catchUp(p.paused); err != nil {
			p.end(err)
		}
	}
	p.mu.Lock()
	p.updating--
	if p.updating == 0 {
		close(p.updated)
	}
	p.mu.Unlock()
	select {
	case <-p.updated:
	case <-p.paused.Done():
	}
}

// beginPause freezes the tasks, or else ends the pause with the reason. They resume when it ends.
func (m *Manager) beginPause(p *sharedPause) {
	if p.paused.Err() != nil {
		close(p.resumed)
		return
	}
	thaw := func() error { return nil }
	err := m.runBackupHooks(p.paused, p.volumes, backupaction.Before)
	if err == nil {
		thaw, err = m.freeze(p.paused, p.stores, p.volumes)
	}
	if err != nil {
		p.end(err)
	}
	stopWatch := context.AfterFunc(m.host.Context(), func() { p.end(errors.New("the agent is stopping")) })
	stopTimer := func() bool { return false }
	if len(m.usersOf(p.volumes)) > 0 {
		p.start = time.Now()
		if p.limit > 0 {
			stopTimer = time.AfterFunc(p.limit, func() { p.end(ErrPauseLimit) }).Stop
		}
	}
	context.AfterFunc(p.paused, func() {
		defer close(p.resumed)
		stopWatch()
		stopTimer()
		p.resumeErr = errors.Join(thaw(), m.runBackupHooks(context.Background(), p.volumes, backupaction.After))
	})
}

// runBackupHooks runs the named action in each running task of the volumes' users that defines it
// and mounts a volume.
func (m *Manager) runBackupHooks(ctx context.Context, volumes []cluster.Volume, action string) error {
	for _, a := range m.usersOf(volumes) {
		for _, t := range a.ActiveTasks() {
			if t.Starting || !a.Group().MountsPersistentVolume(t.Spec) || t.Spec.Action(action) == nil {
				continue
			}
			if err := t.RunAction(ctx, action); err != nil {
				return cluster.Errorf(cluster.CodeRejected, "copy volume %q: action %q of task %q: %w", volumes[0].Name, action, t.Spec.Name, err)
			}
		}
	}
	return nil
}

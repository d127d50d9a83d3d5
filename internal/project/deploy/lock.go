// This file implements the project lock. It is the lock of the record's variable, so it needs no other
// variable or permission, and the servers refuse changes to the record from all but its holder,
// including clients that know no lock.

package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout/transient"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// lockTTL and lockDelay add up to the time for which a run that was killed blocks the project. The
	// delay lets its last request finish.
	lockTTL   = 20 * time.Second
	lockDelay = 2 * time.Second

	lockRenewInterval = lockTTL / 5
	// lockRequestTimeout limits taking and releasing the lock, which an interrupt must not cancel.
	lockRequestTimeout = 10 * time.Second
)

// ErrLockLost means that the lock has expired, so that another run may be changing the project.
var ErrLockLost = errors.New("its lock has expired, so the change is incomplete: run the command again")

// ErrLockTimeout means that another run has held the lock for all of Config.LockTimeout.
var ErrLockTimeout = errors.New("another command still holds its lock, so nothing was changed: " +
	"wait for that command, or interrupt it")

// projectLock is a lock that is held. Its methods accept nil, for a run without one.
type projectLock struct {
	client   Locker
	variable cluster.Variable // its path and lock ID
	cancel   context.CancelCauseFunc
}

func (l *projectLock) token() *cluster.VariableLock {
	if l == nil {
		return nil
	}
	return l.variable.Lock
}

// renew returns nil only if the lock is held for another lockTTL. If it is lost, the run is canceled.
func (l *projectLock) renew(ctx context.Context) error {
	if l == nil {
		return nil
	}
	err := l.client.RenewVariableLock(ctx, &l.variable)
	if isVariableConflict(err) {
		l.cancel(ErrLockLost)
		return ErrLockLost
	}
	return err
}

// withLock waits for the project's lock, loads the project, and calls change with a context that ends
// if the lock is lost.
func (e *Engine) withLock(ctx context.Context, change func(context.Context) error) error {
	lock, err := e.acquireLock(ctx)
	if cluster.CodeOf(err) == cluster.CodeForbidden { // the token can still make changes that leave the record as it is
		return e.withoutLock(ctx, change)
	}
	if err != nil {
		return fmt.Errorf("lock %s: %w", e.subject, err)
	}
	ctx, lock.cancel = context.WithCancelCause(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for timeutil.Sleep(ctx, lockRenewInterval) {
			attempt, cancel := context.WithTimeout(ctx, lockRenewInterval)
			_ = lock.renew(attempt) // no write is made until a renewal succeeds
			cancel()
		}
	})
	e.lock, e.client = lock, newFencedClient(e.config.Client, lock)
	if err = e.Load(ctx); err == nil {
		err = e.setHolder(ctx, e.variable, lock.token()) // a run that lost the race may have replaced it
	}
	if err == nil {
		err = change(ctx)
	}
	lock.cancel(nil)
	renewer.Wait()
	e.lock, e.client = nil, e.config.Client
	if errors.Is(context.Cause(ctx), ErrLockLost) {
		return fmt.Errorf("change %s: %w", e.subject, ErrLockLost)
	}
	if failure := e.releaseLock(ctx, lock); failure != nil && !isVariableConflict(failure) {
		e.warn(warning("cannot release the lock of %s, so it expires in %s: %v", e.subject, lockTTL+lockDelay, failure))
	}
	return err
}

// WithLock calls change while it holds the lock of a variable that protects several projects. subject
// names those in messages. Writes through the given client fail once the lock is lost. A token without
// access to the variable gets a warning, and no lock.
func WithLock(ctx context.Context, c Config, path, subject string, change func(context.Context, Client) error) error {
	e := New(c)
	e.config.Name, e.path, e.subject = "", path, subject
	return e.withLock(ctx, func(ctx context.Context) error { return change(ctx, e.client) })
}

func (e *Engine) withoutLock(ctx context.Context, change func(context.Context) error) error {
	if e.config.Name == "" { // see WithLock
		e.warn(warning("cannot lock %s, so another command can interfere: let the token read, write and destroy variable %s", e.subject, e.path))
	} else if err := e.Load(ctx); err != nil {
		return err
	}
	return change(ctx)
}

// AwaitUnlocked returns when no run holds the project's lock. It only reads. A plan that is made
// while another run is in progress is likely to be stale. The error may be ErrLockTimeout.
func (e *Engine) AwaitUnlocked(ctx context.Context) error {
	if err := e.loadRecord(ctx); err != nil || e.variable.Lock == nil {
		return err
	}
	if e.config.LockTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, e.config.LockTimeout, ErrLockTimeout)
		defer cancel()
	}
	var reported *LockHeld
	var index uint64
	for e.variable.Lock != nil {
		if held := (LockHeld{e.subject, e.variable.Items[holderItem]}); reported == nil || held.Holder != "" && held != *reported {
			reported = &held
			e.emit(held)
		}
		var err error
		if index, err = e.awaitRecord(ctx, index); err != nil {
			return fmt.Errorf("wait for %s: %w", e.subject, cmp.Or(context.Cause(ctx), err))
		}
	}
	return nil
}

// awaitRecord loads the record once it may have changed, and returns the index for the next call. It
// tolerates a restart of the agent and a leader election, as the lock's holder does.
func (e *Engine) awaitRecord(ctx context.Context, index uint64) (uint64, error) {
	q := e.query()
	q.Index = max(index, e.variable.ModifyIndex) // a key rotation raises only the former
	_, meta, err := e.client.Variable(ctx, e.recordPath(), q)
	if err == nil || isNotFound(err) {
		err = e.loadRecord(ctx)
	}
	deadline := time.Now().Add(transient.ReconnectTimeout)
	for err != nil && transient.Is(err) && time.Now().Before(deadline) && timeutil.Sleep(ctx, retryInterval) {
		err = e.loadRecord(ctx)
	}
	return meta.Index, err
}

func (e *Engine) acquireLock(ctx context.Context) (*projectLock, error) {
	for {
		if err := e.AwaitUnlocked(ctx); err != nil {
			return nil, err
		}
		if lock, err := e.tryLock(ctx); !isVariableConflict(err) {
			return lock, err
		}
	}
}

// tryLock stores the holder with a separate request, because one that locks cannot check and set.
func (e *Engine) tryLock(ctx context.Context) (*projectLock, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockRequestTimeout)
	defer cancel()
	if err := e.setHolder(ctx, e.variable, nil); err != nil {
		return nil, err
	}
	v := cluster.Variable{Namespace: e.config.Namespace, Path: e.recordPath(),
		Lock: &cluster.VariableLock{TTL: lockTTL.String(), LockDelay: lockDelay.String()}}
	locked, err := e.client.LockVariable(ctx, &v)
	if err != nil {
		return nil, err
	}
	v.Lock = locked.Lock
	return &projectLock{client: e.client, variable: v}, nil
}

// emptyRecord stands in for the record of a new project, because older clients cannot read a variable
// that has none.
var emptyRecord = sync.OnceValue(func() string { return project.Record{}.Clone().Encode() })

func (e *Engine) setHolder(ctx context.Context, v *cluster.Variable, lock *cluster.VariableLock) error {
	items := map[string]string{recordItem: cmp.Or(v.Items[recordItem], emptyRecord()), holderItem: e.config.Holder}
	return writeItems(ctx, e.client, v, items, lock)
}

// hasDeadHolder reports whether a run was killed while it held the lock, which has expired since.
func (e *Engine) hasDeadHolder() bool {
	_, named := e.variable.Items[holderItem]
	return named && e.variable.Lock == nil
}

func (e *Engine) releaseLock(ctx context.Context, lock *projectLock) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lockRequestTimeout)
	defer cancel()
	v, err := e.readVariable(ctx, e.recordPath()) // a canceled write may have been applied
	if err != nil {
		return err
	}
	items := map[string]string{recordItem: cmp.Or(v.Items[recordItem], emptyRecord())}
	_ = writeItems(ctx, e.client, v, items, lock.token()) // otherwise the next run removes the holder
	if err := e.client.UnlockVariable(ctx, &lock.variable); err != nil || items[recordItem] != emptyRecord() {
		return err
	}
	if v, err = e.readVariable(ctx, e.recordPath()); err == nil && maps.Equal(v.Items, items) {
		_ = writeItems(ctx, e.client, v, nil, nil) // the token may lack permission, and an empty record is harmless
	}
	return nil
}

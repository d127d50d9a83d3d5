// This file implements named locks.

package image

import (
	"context"
	"sync"
)

// Locks is a set of named mutexes. The zero value is ready to use.
type Locks struct {
	mu   sync.Mutex
	held map[string]*namedLock
}

type namedLock struct {
	users int
	token chan struct{}
}

// Acquire locks name. It blocks until the lock is free or ctx is canceled.
func (l *Locks) Acquire(ctx context.Context, name string) (release func(), err error) {
	l.mu.Lock()
	entry := l.held[name]
	if entry == nil {
		entry = &namedLock{token: make(chan struct{}, 1)}
		if l.held == nil {
			l.held = map[string]*namedLock{}
		}
		l.held[name] = entry
	}
	entry.users++
	l.mu.Unlock()
	unref := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if entry.users--; entry.users == 0 {
			delete(l.held, name)
		}
	}
	select {
	case entry.token <- struct{}{}:
		return func() { <-entry.token; unref() }, nil
	case <-ctx.Done():
		unref()
		return nil, context.Cause(ctx)
	}
}

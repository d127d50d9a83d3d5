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
	l2 := l.held[name]
	if l2 == nil {
		l2 = &namedLock{token: make(chan struct{}, 1)}
		if l.held == nil {
			l.held = map[string]*namedLock{}
		}
		l.held[name] = l2
	}
	l2.users++
	l.mu.Unlock()
	unref := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l2.users--; l2.users == 0 {
			delete(l.held, name)
		}
	}
	select {
	case l2.token <- struct{}{}:
		return func() { <-l2.token; unref() }, nil
	case <-ctx.Done():
		unref()
		return nil, context.Cause(ctx)
	}
}

package image

import (
	"context"
	"sync"
)

// Locks are held by name, one holder at a time for each. The zero Locks are ready for use.
type Locks struct {
	mu   sync.Mutex
	held map[string]*namedLock
}

type namedLock struct {
	users int
	token chan struct{}
}

// Acquire waits for a name to be free, until ctx ends.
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

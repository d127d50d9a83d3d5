package tasklog

import (
	"cmp"
	"io"
	"slices"
	"sync"
	"time"
)

const (
	// mergeWindow is how long lines wait for earlier lines from other tasks. Nodes detect new
	// output up to 0.1 s after it is written.
	mergeWindow = 150 * time.Millisecond
	// mergeMinInterval is the minimum time between writes while the buffer has free space.
	mergeMinInterval = 10 * time.Millisecond
	// maxMergeBytes limits the buffered bytes. When the buffer fills, lines are written without
	// waiting.
	maxMergeBytes = 16 << 20
)

// logChunk is one or more lines of one task's output.
type logChunk struct {
	at       int64 // when the last line was written, in Unix nanoseconds
	to       io.Writer
	lines    []byte
	received time.Time
}

// logMerger writes chunks from many tasks in time order.
type logMerger struct {
	mu      sync.Mutex
	changed *sync.Cond // signaled when buffered chunks are removed
	waiting []logChunk
	size    int
	closed  bool
	err     error // the first write error
	wake    chan struct{}
}

func newLogMerger() *logMerger {
	m := &logMerger{wake: make(chan struct{}, 1)}
	m.changed = sync.NewCond(&m.mu)
	return m
}

// add queues a chunk. It blocks while the buffer is full.
func (m *logMerger) add(p logChunk) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.size > maxMergeBytes && m.err == nil {
		m.changed.Wait()
	}
	p.received = time.Now()
	m.waiting, m.size = append(m.waiting, p), m.size+len(p.lines)
	if len(m.waiting) == 1 || m.size > maxMergeBytes/2 {
		m.notify()
	}
	return m.err
}

func (m *logMerger) notify() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// close makes run flush the buffer and return. add must not be called afterwards.
func (m *logMerger) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.notify()
}

// run writes chunks until close is called.
func (m *logMerger) run() {
	for {
		due, next, over := m.takeDue(time.Now())
		for _, p := range due {
			if _, err := p.to.Write(p.lines); err != nil {
				m.mu.Lock()
				m.err = cmp.Or(m.err, err)
				m.mu.Unlock()
				break
			}
		}
		if over {
			return
		}
		if len(due) > 0 {
			continue
		}
		var tick <-chan time.Time
		if next > 0 {
			tick = time.After(max(next, mergeMinInterval))
		}
		select {
		case <-m.wake:
		case <-tick:
		}
	}
}

// takeDue removes and returns the chunks that have waited long enough, and all earlier ones. next
// is the time until more are due, or 0 if none is waiting.
func (m *logMerger) takeDue(now time.Time) (due []logChunk, next time.Duration, over bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	slices.SortStableFunc(m.waiting, func(a, b logChunk) int { return cmp.Compare(a.at, b.at) })
	until := 0
	for i, p := range m.waiting {
		waited := now.Sub(p.received)
		if waited >= mergeWindow || m.size > maxMergeBytes/2 || m.closed {
			until = i + 1
		} else if left := mergeWindow - waited; next == 0 || left < next {
			next = left
		}
	}
	due = slices.Clone(m.waiting[:until])
	m.waiting = slices.Delete(m.waiting, 0, until)
	for _, p := range due {
		m.size -= len(p.lines)
	}
	if len(due) > 0 {
		m.changed.Broadcast()
	}
	return due, next, m.closed
}

// This file orders live output, which arrives from the nodes with different delays.

package logmerge

import (
	"cmp"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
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

// Chunk is one or more lines of one task's output.
type Chunk struct {
	At       int64 // when the last line was written, in Unix nanoseconds
	To       io.Writer
	Lines    []byte
	received time.Time
}

// Merger writes chunks from many tasks in time order. It is safe for concurrent use.
type Merger struct {
	mu      sync.Mutex
	changed *sync.Cond // signaled when buffered chunks are removed
	waiting []Chunk
	size    int
	closed  bool
	err     error // the first write error
	wake    chan struct{}
}

// New returns a merger. It writes nothing until Run is called.
func New() *Merger {
	m := &Merger{wake: make(chan struct{}, 1)}
	m.changed = sync.NewCond(&m.mu)
	return m
}

// Add queues a chunk. It blocks while the buffer is full.
func (m *Merger) Add(chunk Chunk) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.size > maxMergeBytes && m.err == nil {
		m.changed.Wait()
	}
	chunk.received = time.Now()
	m.waiting, m.size = append(m.waiting, chunk), m.size+len(chunk.Lines)
	if len(m.waiting) == 1 || m.size > maxMergeBytes/2 {
		m.notify()
	}
	return m.err
}

func (m *Merger) notify() {
	wakeup.Send(m.wake)
}

// Close makes Run flush the buffer and return. Add must not be called afterwards.
func (m *Merger) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.notify()
}

// Run writes chunks until Close is called.
func (m *Merger) Run() {
	for {
		due, next, closed := m.takeDue(time.Now())
		for _, chunk := range due {
			if _, err := chunk.To.Write(chunk.Lines); err != nil {
				m.mu.Lock()
				m.err = cmp.Or(m.err, err)
				m.mu.Unlock()
				break
			}
		}
		if closed {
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
func (m *Merger) takeDue(now time.Time) (due []Chunk, next time.Duration, closed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	slices.SortStableFunc(m.waiting, func(a, b Chunk) int { return cmp.Compare(a.At, b.At) })
	until := 0
	for i, chunk := range m.waiting {
		waited := now.Sub(chunk.received)
		if waited >= mergeWindow || m.size > maxMergeBytes/2 || m.closed {
			until = i + 1
		} else if left := mergeWindow - waited; next == 0 || left < next {
			next = left
		}
	}
	due = slices.Clone(m.waiting[:until])
	m.waiting = slices.Delete(m.waiting, 0, until)
	for _, chunk := range due {
		m.size -= len(chunk.Lines)
	}
	if len(due) > 0 {
		m.changed.Broadcast()
	}
	return due, next, m.closed
}

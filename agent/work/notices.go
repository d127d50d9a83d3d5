// This file turns the progress notices of starting tasks into task events.

package work

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// noticeInterval is the minimum time between two progress notices of a starting task.
const noticeInterval = time.Second

// noticeThrottle passes on at most one notice per interval. A notice that comes too early is
// delayed, and replaced by any newer one, so the newest state is always delivered. Warnings are
// never delayed or replaced. Its methods may be called concurrently.
type noticeThrottle struct {
	mu      sync.Mutex // guards the fields below, and keeps deliveries in order
	deliver func(string)
	pending string      // the delayed notice; "" if there is none
	timer   *time.Timer // runs for one interval after each delivery; nil otherwise
	closed  bool
}

func (t *noticeThrottle) send(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	if driver.IsWarning(text) {
		t.flushLocked()
		t.deliver(text)
		return
	}
	t.pending = text
	if t.timer == nil {
		t.flushLocked()
		t.timer = time.AfterFunc(noticeInterval, t.intervalOver)
	}
}

func (t *noticeThrottle) intervalOver() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pending == "" {
		t.timer = nil
		return
	}
	t.flushLocked()
	t.timer.Reset(noticeInterval)
}

// flush delivers the delayed notice now, if there is one.
func (t *noticeThrottle) flush() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flushLocked()
}

func (t *noticeThrottle) flushLocked() {
	if t.pending != "" {
		t.deliver(t.pending)
		t.pending = ""
	}
}

// close delivers the delayed notice, and drops all later ones.
func (t *noticeThrottle) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.flushLocked()
	t.closed = true
	if t.timer != nil {
		t.timer.Stop()
	}
}

// startNotices turns progress notices into events of the i-th task while it is starting.
func (r *allocRunner) startNotices(ctx context.Context, i int) *noticeThrottle {
	previous := "" // used by the runner's loop only
	return &noticeThrottle{deliver: func(text string) {
		r.post(ctx, func() {
			if r.rec.Tasks[i].Stage == stageStarting {
				r.setRecord(r.rec.withNotice(i, text, previous, now()), persistNone)
				if previous = text; driver.IsWarning(text) {
					previous = "" // the next notice does not replace its event
				}
			}
		})
	}}
}

// noticeCause classifies a progress notice, "" for ordinary progress. Drivers pass notices as plain
// text, so the node, whose version wrote the text, classifies it for the servers.
func noticeCause(text string) cluster.CauseCode {
	switch {
	case strings.HasPrefix(text, "waiting: "):
		return cluster.CauseWaitsForVariable
	case strings.HasSuffix(text, cluster.VolumeAwaitsRestore):
		return cluster.CauseVolumeMissing
	case strings.HasPrefix(text, "waiting for "):
		return cluster.CauseWaitsForOther
	}
	return ""
}

// reportGaps records which values the templates of a prepared task were rendered without. This is
// not a notice, because the driver's next progress notice would replace it.
func (r *allocRunner) reportGaps(ctx context.Context, i int, p *taskSetup, notices *noticeThrottle) {
	if p.rendered == nil || len(p.rendered.Gaps) == 0 {
		return
	}
	notices.flush()
	text := p.redactor.Text(strings.Join(p.rendered.Gaps, ", ") + ": the task starts without it")
	r.post(ctx, func() { r.setRecord(r.rec.withEvent(i, cluster.EventHookMessage, text, now()), persistNone) })
}

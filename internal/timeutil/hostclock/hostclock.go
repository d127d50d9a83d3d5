// Package hostclock decides whether a node trusts its host's wall clock.
//
// A host without a hardware clock boots in 1970, or at the time of its last shutdown, and stays there
// until NTP works. NTP may in turn need the DNS server that the node is about to start. The node
// therefore records the latest time that it has seen, its mark, and does not trust a clock that is
// behind it. Callers then postpone what a schedule triggers, and judge expiry by an estimate.
//
// The mark itself is wrong if the clock was once ahead. It is reset when the kernel reports the clock
// as synchronized, when the caller has a second opinion ([Clock.Reset]), or when an operator deletes the
// file. That last way needs neither a certificate nor a token.
package hostclock

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// tolerance is the backward step that is ignored.
	tolerance = time.Minute
	// saveInterval is the time between writes of the mark.
	saveInterval = 15 * time.Minute
	// checkInterval is the time between readings of the clock if no caller reads it.
	checkInterval = 5 * time.Second
)

// Clock is the host's clock with the node's mark. It is safe for concurrent use. A nil Clock always
// trusts the host.
type Clock struct {
	config Config

	mu      sync.Mutex // guards the fields below
	record  record
	readAt  time.Time     // of the last reading, by the monotonic clock
	wall    time.Time     // the last reading
	changed chan struct{} // see Changed
}

// Config configures a Clock.
type Config struct {
	Path   string // of the file that stores the mark
	Logger *slog.Logger
	// Wall returns the host's time. nil means time.Now.
	Wall func() time.Time
}

// Open reads the mark. If the file is missing or damaged, the current time becomes the mark.
func Open(config Config) *Clock {
	if config.Wall == nil {
		config.Wall = time.Now
	}
	// The node may have run for that long after its last write, and nothing that had expired by then
	// must become valid again.
	c := &Clock{config: config, readAt: time.Now().Add(-saveInterval), changed: make(chan struct{})}
	if err := atomicfile.ReadJSON(config.Path, &c.record); err != nil && !errors.Is(err, fs.ErrNotExist) {
		config.Logger.Warn("cannot read the last known time; trusting the host's clock", "path", config.Path, "err", err)
		c.record = record{}
	}
	return c
}

// read updates the record with the host's time, and returns both.
func (c *Clock) read() (record, time.Time) {
	if c == nil {
		return record{}, time.Now()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	wall, now := c.config.Wall(), time.Now()
	elapsed, before := now.Sub(c.readAt), c.record
	c.record = before.observe(wall.Round(0), elapsed)
	if c.record.isBehind() && isSynchronized(wall) {
		c.record = record{Mark: wall.Round(0)}
	}
	if wasSet := (wall.Sub(c.wall) - elapsed).Abs() > tolerance; wasSet || c.record.isBehind() != before.isBehind() {
		c.notifyLocked()
	}
	c.readAt, c.wall = now, wall.Round(0)
	return c.record, wall
}

func (c *Clock) notifyLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// Changed returns a channel that is closed when the host's clock is set, or becomes trusted. Timers
// notice neither.
func (c *Clock) Changed() <-chan struct{} {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// Now returns the host's time or, while that is behind, the mark plus the time that the node has
// run since. The true time is probably later, because the host was off in between.
func (c *Clock) Now() time.Time {
	r, wall := c.read()
	if r.isBehind() {
		return r.Estimate
	}
	return wall
}

// IsBehind reports whether the host's clock is behind the mark.
func (c *Clock) IsBehind() bool {
	r, _ := c.read()
	return r.isBehind()
}

// AwaitTrusted waits while the host's clock is behind, and reports false if ctx ends first.
func (c *Clock) AwaitTrusted(ctx context.Context) bool {
	for c.IsBehind() {
		if !timeutil.Sleep(ctx, checkInterval) {
			return false
		}
	}
	return true
}

// Mark returns the latest time that the node has trusted.
func (c *Clock) Mark() time.Time {
	r, _ := c.read()
	return r.Mark
}

// Correct replaces a time that was recorded while the clock was last behind with the time at which
// the clock was set. Otherwise an event of a minute ago would be decades old. Other times are
// returned unchanged.
func (c *Clock) Correct(t time.Time) time.Time {
	r, _ := c.read()
	return r.Wrong.correct(t)
}

// Reset trusts the host's clock, and makes its time the mark.
func (c *Clock) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.record = record{Mark: c.config.Wall().Round(0)}
	c.notifyLocked()
}

// Run saves the mark, and watches for the deletion of its file, until ctx is done. A failed write is
// repeated at the next interval; other checks report the disk.
func (c *Clock) Run(ctx context.Context) {
	var saved record
	var savedAt time.Time
	exists := false
	for running := true; ; running = timeutil.Sleep(ctx, checkInterval) {
		deleted := exists && isMissing(c.config.Path)
		if deleted && c.IsBehind() {
			c.Reset()
		}
		r, _ := c.read()
		changed := r.isBehind() != saved.isBehind()
		if changed && r.isBehind() {
			c.config.Logger.Warn("the host's clock is behind the node's last known time; periodic jobs, scheduled backups and garbage collection wait until it is set", "until", r.Mark)
		} else if changed {
			c.config.Logger.Info("the host's clock is trusted again")
		}
		if changed || deleted || !running || savedAt.IsZero() || r.Mark.Sub(saved.Mark).Abs() >= saveInterval || time.Since(savedAt) >= saveInterval {
			if err := atomicfile.WriteJSON(c.config.Path, r, atomicfile.SyncFile); err != nil {
				c.config.Logger.Debug("cannot save the last known time", "path", c.config.Path, "err", err)
			}
			saved, savedAt, exists = r, time.Now(), !isMissing(c.config.Path)
		}
		if !running {
			return
		}
	}
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

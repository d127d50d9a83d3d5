// This file feeds the host's watchdog for as long as the node may write to shared volumes.

package supervise

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	// flushGrace is how long the watchdog is still fed after a lease has expired.
	flushGrace   = 5 * time.Second
	feedInterval = time.Second
)

// watchedVolume is the lease state of one volume.
type watchedVolume struct {
	WatchdogSpec
	Sent    time.Duration // CLOCK_BOOTTIME of the newest renewal
	Expired bool          `json:",omitempty"` // permanently
	Flushed bool          `json:",omitempty"` // since it expired, and its writers are gone
}

// watchdogState is persisted for the next supervisor of the same boot. A file that lags errs toward a reset.
type watchdogState struct {
	Boot    string
	Running string `json:",omitempty"` // the path of the device, while it may be running
	Timeout time.Duration
	Volumes map[string]watchedVolume
}

// watchdog owns the device. It runs only while a volume may have cached writes.
type watchdog struct {
	path    string
	log     *slog.Logger
	open    func(path string, timeout time.Duration) (watchdogDevice, error)
	writes  diskio.Queue
	changed chan struct{} // holds one token when the loop has work

	mu      sync.Mutex
	state   watchdogState
	device  watchdogDevice // nil unless this process has it open
	written time.Duration  // when the state was last saved
}

func newWatchdog(path, boot string, log *slog.Logger) *watchdog {
	w := &watchdog{path: path, log: log, open: openWatchdog, changed: make(chan struct{}, 1)}
	// Without the file, a device that still runs resets the host, which is safe.
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &w.state) != nil || w.state.Boot != boot || w.state.Volumes == nil {
		w.state = watchdogState{Boot: boot, Volumes: map[string]watchedVolume{}}
	}
	return w
}

// apply applies an update from the agent; see Client.Watchdog.
func (w *watchdog) apply(u WatchdogUpdate, now time.Duration) (resetAfter time.Duration, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed := w.expireLocked(now) || u.Remove || u.Arm != nil
	if u.Remove {
		delete(w.state.Volumes, u.Volume)
	}
	if u.Arm != nil {
		resetAfter, err = w.armLocked(u.Volume, *u.Arm, min(u.Sent, now), now)
	}
	for id, v := range w.state.Volumes {
		if !v.Expired {
			v.Sent = max(v.Sent, min(u.Sent, now))
			w.state.Volumes[id], changed = v, changed || now-w.written >= v.After/10
		}
	}
	if changed {
		w.saveLocked(now)
	}
	return resetAfter, err
}

func (w *watchdog) armLocked(id string, spec WatchdogSpec, sent, now time.Duration) (resetAfter time.Duration, err error) {
	v := w.state.Volumes[id]
	if v.Sent = max(v.Sent, sent); v.Expired || now-v.Sent >= spec.After || w.isOverdueLocked(now) {
		return 0, ErrFenced
	}
	if w.state.Running == "" {
		w.state.Running, w.state.Timeout = spec.Device, spec.Timeout
	}
	defer w.signal()
	if err := w.openLocked(); err != nil {
		return 0, err
	}
	if w.device.Timeout() < 2*feedInterval {
		return 0, fmt.Errorf("the timeout of %s is unknown, or too short", w.state.Running)
	}
	v.WatchdogSpec = spec
	w.state.Volumes[id] = v
	// The kernel feeds the device once more if this process dies just before the reset.
	return spec.After + flushGrace + 2*w.device.Timeout(), nil
}

func (w *watchdog) openLocked() (err error) {
	if w.device == nil {
		w.device, err = w.open(w.state.Running, w.state.Timeout)
	}
	if err != nil && len(w.state.Volumes) == 0 {
		w.state.Running = ""
	}
	return err
}

// expireLocked marks the leases that are due as expired, and reports whether there were any.
func (w *watchdog) expireLocked(now time.Duration) (expired bool) {
	for id, v := range w.state.Volumes {
		if !v.Expired && now-v.Sent >= v.After {
			v.Expired, expired = true, true
			w.state.Volumes[id] = v
		}
	}
	return expired
}

// isOverdueLocked reports whether the host must be reset.
func (w *watchdog) isOverdueLocked(now time.Duration) bool {
	for _, v := range w.state.Volumes {
		if !v.Flushed && now-v.Sent >= v.After+flushGrace {
			return true
		}
	}
	return false
}

// tick feeds or stops the device. It returns the expired volumes that must be flushed, and whether the
// device still runs.
func (w *watchdog) tick(now time.Duration) (unflushed map[string]WatchdogSpec, running bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.expireLocked(now) {
		defer w.saveLocked(now)
	}
	unflushed, needed := map[string]WatchdogSpec{}, false
	for id, v := range w.state.Volumes {
		if needed = needed || !v.Flushed; v.Expired && !v.Flushed {
			unflushed[id] = v.WatchdogSpec
		}
	}
	switch {
	case w.state.Running == "":
		return unflushed, false, nil
	case w.isOverdueLocked(now): // opening the device would feed it too
		return unflushed, true, errors.New("cached writes to a shared volume cannot be flushed, so the host will be reset")
	}
	if err := w.openLocked(); err != nil {
		return unflushed, true, err
	}
	if !needed && w.device.Stop() == nil {
		w.device, w.state.Running = nil, ""
		w.saveLocked(now)
		return unflushed, false, nil
	}
	return unflushed, true, w.device.Feed()
}

// markFlushed records that an expired volume has neither writers nor cached writes.
func (w *watchdog) markFlushed(id string, now time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if v := w.state.Volumes[id]; v.Expired {
		v.Flushed = true
		w.state.Volumes[id] = v
		w.saveLocked(now)
	}
}

// expireAll ends all leases, and reports whether the device may be running.
func (w *watchdog) expireAll() (running bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, v := range w.state.Volumes {
		v.Expired = true
		w.state.Volumes[id] = v
	}
	w.signal()
	return w.state.Running != ""
}

func (w *watchdog) signal() {
	wakeup.Send(w.changed)
}

func (w *watchdog) saveLocked(now time.Duration) {
	state := w.state
	state.Volumes, w.written = maps.Clone(state.Volumes), now
	err := w.writes.Replace(fenceSaveTimeout, func() error {
		return atomicfile.WriteJSON(w.path, state, atomicfile.NoSync) // it applies only to this boot
	})
	if err != nil && !errors.Is(err, diskio.ErrStalled) {
		w.log.Error("cannot save the watchdog's state; a restart of the supervisor can reset the host", "err", err)
	}
}

// watchdogLoop runs the watchdog until the supervisor exits.
func (s *supervisor) watchdogLoop() {
	ctx := s.ctx
	flushing := map[string]chan struct{}{} // closed when the attempt has ended
	for reported := ""; ; {
		unflushed, running, err := s.watchdog.tick(boottime())
		if err != nil && err.Error() != reported {
			reported = err.Error()
			s.log.Error("not feeding the watchdog", "why", reported)
		} else if err == nil {
			reported = ""
		}
		for id, spec := range unflushed {
			if isClosed(flushing[id]) {
				done := make(chan struct{})
				flushing[id] = done
				go func() { // it can hang, so nothing waits for it
					defer close(done)
					s.flushExpired(ctx, id, spec)
				}()
			}
		}
		var next <-chan time.Time
		if running && len(unflushed) > 0 {
			next = time.After(feedInterval / 10)
		} else if running {
			next = time.After(feedInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-s.watchdog.changed:
		case <-next:
		}
	}
}

// flushExpired makes one attempt to end all writes to a volume.
func (s *supervisor) flushExpired(ctx context.Context, id string, spec WatchdogSpec) {
	s.fence.expireAllocs(spec.Allocs)
	if spec.Flush == nil || s.config.Flush == nil || slices.ContainsFunc(spec.Allocs, s.hasProcesses) {
		timeutil.Sleep(ctx, feedInterval/4)
		return
	}
	if err := s.config.Flush(spec.Flush); err != nil {
		s.log.Warn("cannot flush a shared volume", "volume", id, "err", err)
		timeutil.Sleep(ctx, feedInterval)
		return
	}
	s.log.Info("flushed a shared volume whose lease has ended, so the host need not be reset", "volume", id)
	s.watchdog.markFlushed(id, boottime())
}

// hasProcesses reports whether an allocation that the fence has expired may still have a process.
func (s *supervisor) hasProcesses(alloc string) bool {
	if found, err := killByAllocEnv(alloc); found > 0 || err != nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, t := range s.tasks {
		if strings.HasPrefix(id, alloc+"/") && !t.rec.Final {
			return true
		}
	}
	return false
}

// stopWatchdog kills the writers of the watched volumes and flushes those, because nothing will feed the
// watchdog after this process. If that fails, the host is reset.
func (s *supervisor) stopWatchdog() {
	timeout := time.After(2 * flushGrace)
	for s.watchdog.expireAll() {
		select {
		case <-s.sigchld:
			s.reaper.reap()
		case <-time.After(feedInterval / 10):
		case <-timeout:
			s.log.Error("cannot stop the watchdog, so the host will be reset")
			return
		}
	}
}

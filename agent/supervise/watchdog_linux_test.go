package supervise

import (
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"
)

// fakeWatchdog is a device on a host with a fake clock.
type fakeWatchdog struct {
	t          *testing.T
	path       string
	now, fedAt time.Duration
	running    bool
	nowayout   bool
}

const fakeTimeout, testLease = 15 * time.Second, 20 * time.Second

func (d *fakeWatchdog) Timeout() time.Duration { return fakeTimeout }
func (d *fakeWatchdog) Feed() error            { d.fedAt = d.now; return nil }

func (d *fakeWatchdog) Stop() error {
	if d.running = d.nowayout; d.running {
		return errors.New("busy")
	}
	return nil
}

// supervisor returns the watchdog of a supervisor that has just started.
func (d *fakeWatchdog) supervisor(boot string) *watchdog {
	if d.path == "" {
		d.path, d.now = filepath.Join(d.t.TempDir(), "watchdog.json"), time.Hour
	}
	w := newWatchdog(d.path, boot, slog.New(slog.DiscardHandler))
	w.open = func(string, time.Duration) (watchdogDevice, error) {
		d.running = true
		return d, d.Feed()
	}
	d.t.Cleanup(w.writes.Flush)
	return w
}

func (d *fakeWatchdog) arm(w *watchdog, remove bool) (time.Duration, error) {
	return w.apply(WatchdogUpdate{Sent: d.now, Volume: "data", Remove: remove, Arm: &WatchdogSpec{Device: "/dev/fake", After: testLease}}, d.now)
}

// run calls each once a second, and returns the time after which the host is reset, or 0.
func (d *fakeWatchdog) run(span time.Duration, each func()) time.Duration {
	for start := d.now; d.now-start < span; each() {
		if d.now += time.Second; d.running && d.now-d.fedAt >= fakeTimeout {
			return d.now - start
		}
	}
	return 0
}

func TestWatchdogResetsTheHostWithinItsPromise(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		d := &fakeWatchdog{t: t}
		w := d.supervisor("boot")
		promised, err := d.arm(w, false)
		if err != nil {
			t.Fatal(err)
		}
		if at := d.run(time.Minute, func() { w.apply(WatchdogUpdate{Sent: d.now}, d.now); w.tick(d.now) }); at != 0 {
			t.Fatalf("reset after %v while the lease is renewed", at)
		}
		start := d.now
		at := d.run(time.Hour, func() {
			if restarts {
				w.writes.Flush()
				w = d.supervisor("boot")
			}
			if d.now-start > testLease { // too late
				w.apply(WatchdogUpdate{Sent: d.now}, d.now)
			}
			w.tick(d.now)
		})
		if at < testLease || at > promised-fakeTimeout { // the rest is for the kernel's last feed
			t.Errorf("with restarts %v: reset after %v, promised %v", restarts, at, promised)
		}
	}
}

func TestFlushInTimeSparesTheHost(t *testing.T) {
	for _, nowayout := range []bool{false, true} {
		d := &fakeWatchdog{t: t, nowayout: nowayout}
		w := d.supervisor("boot")
		d.arm(w, false)
		at := d.run(time.Minute, func() {
			w.markFlushed("other", d.now)
			unflushed, _, _ := w.tick(d.now)
			for id := range unflushed {
				w.markFlushed(id, d.now)
			}
		})
		if at != 0 || d.running != nowayout {
			t.Errorf("with nowayout %v: reset after %v, running %v", nowayout, at, d.running)
		}
		if _, err := d.arm(w, false); !errors.Is(err, ErrFenced) {
			t.Errorf("arm an expired volume: %v, want ErrFenced", err)
		}
		if _, err := d.arm(w, true); err != nil || !d.running {
			t.Errorf("arm it after its claim was released: %v, running %v", err, d.running)
		}
	}
}

func TestWatchdogStateEndsWithTheBoot(t *testing.T) {
	d := &fakeWatchdog{t: t}
	w := d.supervisor("first")
	d.arm(w, false)
	w.writes.Flush()
	d.running, d.now = false, d.now+time.Minute
	if unflushed, running, err := d.supervisor("second").tick(d.now); len(unflushed) > 0 || running || d.running || err != nil {
		t.Errorf("after a reboot: %v to flush, running %v, %v", unflushed, running, err)
	}
}

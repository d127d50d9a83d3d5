package hostclock

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const year = 365 * 24 * time.Hour

// host is a host whose clock can be set. It runs in a synctest bubble, whose time is the true time.
type host struct {
	*testing.T
	*Clock
	path     string
	offset   atomic.Int64
	powerOff func()
}

func withHost(t *testing.T, test func(*host)) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{T: t, path: filepath.Join(t.TempDir(), "clock.json")}
		h.boot(0)
		defer func() { h.powerOff() }()
		test(h)
	})
}

// boot starts the node with a clock that differs from the true time by offset.
func (h *host) boot(offset time.Duration) {
	h.setClock(offset)
	h.Clock = Open(Config{Path: h.path, Logger: slog.New(slog.DiscardHandler), Wall: func() time.Time {
		return time.Now().Add(time.Duration(h.offset.Load()))
	}})
	ctx, cancel := context.WithCancel(h.Context())
	go h.Clock.Run(ctx)
	synctest.Wait()
	h.powerOff = func() { // without the last write
		saved, _ := os.ReadFile(h.path)
		cancel()
		synctest.Wait()
		if err := os.WriteFile(h.path, saved, 0o600); err != nil {
			h.Fatal(err)
		}
	}
}

func (h *host) setClock(offset time.Duration) { h.offset.Store(int64(offset)) }

func (h *host) advance(d time.Duration) {
	synctest.Sleep(d)
}

func (h *host) expectBehind(want bool, when string) {
	h.Helper()
	if got := h.IsBehind(); got != want {
		h.Fatalf("%s: IsBehind = %t, want %t", when, got, want)
	}
}

// Whatever had expired before the power cut stays expired, also through further reboots.
func TestTimeDoesNotGoBackAfterABootInThePast(t *testing.T) {
	withHost(t, func(h *host) {
		h.advance(24*time.Hour + saveInterval - time.Minute)
		for range 3 {
			last := h.Now()
			h.powerOff()
			h.boot(-30 * year)
			h.expectBehind(true, "after the boot")
			booted := h.Now()
			if booted.Before(last) || booted.Sub(last) > saveInterval {
				t.Fatalf("Now = %v after the boot, want %v or up to %v later", booted, last, saveInterval)
			}
			if h.advance(time.Hour); h.Now().Sub(booted) != time.Hour {
				t.Fatalf("Now advanced by %v in an hour", h.Now().Sub(booted))
			}
		}
		changed := h.Changed()
		h.setClock(0)
		h.advance(checkInterval)
		select {
		case <-changed:
		default:
			t.Error("Changed did not signal that the clock was set")
		}
		if h.expectBehind(false, "after NTP"); !h.Now().Equal(time.Now()) {
			t.Errorf("Now = %v, want the host's time", h.Now())
		}
	})
}

func TestSmallStepsAndStepsForwardAreTrusted(t *testing.T) {
	withHost(t, func(h *host) {
		for _, offset := range []time.Duration{-tolerance / 2, year} {
			h.setClock(offset)
			h.expectBehind(false, "offset "+offset.String())
		}
	})
}

func TestAwaitTrustedEndsWhenTheClockHasCaughtUp(t *testing.T) {
	withHost(t, func(h *host) {
		start := time.Now()
		h.setClock(-time.Hour)
		if !h.AwaitTrusted(h.Context()) || time.Since(start) != time.Hour-tolerance {
			t.Errorf("AwaitTrusted ended after %v, want %v", time.Since(start), time.Hour-tolerance)
		}
		if recorded := start.Add(-30 * time.Minute); !h.Correct(recorded).Equal(recorded) {
			t.Errorf("Correct(%v) = %v, although the clock was never set forward", recorded, h.Correct(recorded))
		}
	})
}

func TestMarkFromAClockThatWasAheadIsReset(t *testing.T) {
	for name, reset := range map[string]func(*host){
		"by a second opinion": func(h *host) { h.Reset() },
		"by the operator": func(h *host) {
			if err := os.Remove(h.path); err != nil {
				h.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHost(t, func(h *host) {
				h.setClock(10 * year)
				h.advance(checkInterval)
				h.setClock(0)
				h.advance(time.Hour)
				h.expectBehind(true, "before the reset")
				reset(h)
				h.advance(checkInterval)
				h.expectBehind(false, "after the reset")
				h.powerOff()
				h.boot(0)
				h.expectBehind(false, "after a reboot")
			})
		})
	}
}

func TestTimesRecordedWhileTheClockWasBehindAreCorrected(t *testing.T) {
	withHost(t, func(h *host) {
		before := time.Now()
		h.advance(time.Hour)
		h.setClock(-30 * year)
		h.advance(time.Hour)
		during := time.Now().Add(-30 * year)
		h.setClock(0)
		h.expectBehind(false, "after NTP")
		setAt := time.Now()
		h.advance(time.Hour)
		h.powerOff()
		h.boot(0)
		for recorded, want := range map[time.Time]time.Time{before: before, during: setAt, time.Now(): time.Now(), {}: {}} {
			if got := h.Correct(recorded); !got.Equal(want) {
				t.Errorf("Correct(%v) = %v, want %v", recorded, got, want)
			}
		}
	})
}

func TestDamagedFileIsReplaced(t *testing.T) {
	withHost(t, func(h *host) {
		h.powerOff()
		if err := os.WriteFile(h.path, []byte(`{"Mark":"2999-01-01T00:00:00Z","Estimate":1}`), 0o600); err != nil {
			t.Fatal(err)
		}
		h.boot(0)
		h.expectBehind(false, "with a damaged file")
		h.powerOff()
		h.boot(-year)
		h.expectBehind(true, "with the new file")
	})
}

func TestDeletedMarkOfATrustedClockIsSavedAgain(t *testing.T) {
	withHost(t, func(h *host) {
		if err := os.Remove(h.path); err != nil {
			t.Fatal(err)
		}
		<-time.After(2 * checkInterval)
		h.powerOff()
		if h.boot(-20 * year); !h.IsBehind() {
			t.Error("the clock is trusted after a boot in the past")
		}
	})
}

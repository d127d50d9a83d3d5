package diskhealth

import (
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

// fault is the behavior of a fakeDisk.
type fault struct {
	inspectErr, probeErr     error
	inspectTakes, probeTakes time.Duration
	busy                     bool // the device completes other writes
}

// fakeDisk is one file system with a monitor.
type fakeDisk struct {
	*Monitor
	t       *testing.T
	targets []Target

	mu               sync.Mutex
	fault            fault
	probes, inFlight int
	completed        uint64
}

func newFakeDisk(t *testing.T, targets ...Target) *fakeDisk {
	d := &fakeDisk{t: t, targets: targets}
	d.Monitor = newMonitor(d)
	return d
}

func (d *fakeDisk) set(f fault) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = f
}

func (d *fakeDisk) blockLocked(duration time.Duration) {
	d.inFlight++
	d.mu.Unlock()
	select {
	case <-time.After(duration):
	case <-d.t.Context().Done():
	}
	d.mu.Lock()
	d.inFlight--
}

func (d *fakeDisk) inspect(Target) (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.blockLocked(d.fault.inspectTakes)
	return 1, d.fault.inspectErr
}

func (d *fakeDisk) probe(Target) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.probes++
	d.blockLocked(d.fault.probeTakes)
	return d.fault.probeErr
}

func (d *fakeDisk) completedWrites(uint64) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fault.busy {
		d.completed++
	}
	return d.completed
}

// expect runs the monitor for the duration, and checks the first target's last verdict.
func (d *fakeDisk) expect(duration time.Duration, want cluster.DiskFailureKind) {
	d.t.Helper()
	var got cluster.DiskFailureKind
	for range duration / Interval {
		got = d.Tick(d.targets, time.Now())[d.targets[0].Path].Kind
		synctest.Sleep(Interval)
	}
	if got != want {
		d.t.Fatalf("failure after %v = %q, want %q", duration, got, want)
	}
}

var usedVolume = Target{Path: "/v", Access: Writable, ProbeEvery: time.Minute}

func TestFailuresAreDetectedAndEnd(t *testing.T) {
	for name, c := range map[string]struct {
		fault  fault
		within time.Duration
		want   cluster.DiskFailureKind
	}{
		"read-only":     {fault{inspectErr: syscall.EROFS}, 15 * time.Second, cluster.DiskReadOnly},
		"vanished":      {fault{inspectErr: syscall.ENOENT}, 15 * time.Second, cluster.DiskPathMissing},
		"unmounted":     {fault{inspectErr: errUnmounted}, 15 * time.Second, cluster.DiskUnmounted},
		"fsync fails":   {fault{probeErr: syscall.EIO}, 75 * time.Second, cluster.DiskIOError},
		"stat hangs":    {fault{inspectTakes: 10 * time.Minute}, 40 * time.Second, cluster.DiskHung},
		"fsync hangs":   {fault{probeTakes: 10 * time.Minute}, 100 * time.Second, cluster.DiskHung},
		"hung but busy": {fault{probeTakes: 10 * time.Minute, busy: true}, 7 * time.Minute, cluster.DiskHung},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newFakeDisk(t, usedVolume, Target{Path: "/other", Access: Writable})
				d.expect(time.Minute, "")
				d.set(c.fault)
				d.expect(c.within, c.want)
				d.expect(time.Minute, c.want)
				if d.inFlight > 1 {
					t.Errorf("%d calls are blocked on the file system, want at most 1", d.inFlight)
				}
				d.set(fault{})
				d.expect(2*Interval, c.want)
				d.expect(11*time.Minute, "")
			})
		})
	}
}

func TestWorkingDisksNeverFail(t *testing.T) {
	for name, c := range map[string]struct {
		target Target
		fault  fault
	}{
		"five queued fsyncs of 5 s": {usedVolume, fault{probeTakes: 25 * time.Second}},
		"saturated":                 {usedVolume, fault{probeTakes: 2 * time.Minute, busy: true}},
		"full":                      {usedVolume, fault{probeErr: syscall.ENOSPC}},
		"registered read-only":      {Target{Path: "/v", Access: ReadOnly, ProbeEvery: time.Minute}, fault{probeErr: syscall.EROFS}},
		"always read-only":          {Target{Path: "/v"}, fault{inspectErr: syscall.EROFS}},
		"unused directory":          {Target{Path: "/d", Owned: true}, fault{inspectErr: syscall.ENOENT}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newFakeDisk(t, c.target)
				d.set(c.fault)
				for range 100 {
					d.expect(Interval, "")
				}
			})
		})
	}
}

func TestRealWriteIsTimedOnlyWhileTheAgentRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newFakeDisk(t, Target{Path: "/d", Access: Writable, Owned: true})
		go d.Observe("/d", func() error { <-t.Context().Done(); return nil })
		d.expect(2*Interval, "")
		time.Sleep(time.Hour) // suspended
		d.expect(2*Interval, "")
		d.expect(30*time.Second, cluster.DiskHung)
	})
}

func TestProbesAreRare(t *testing.T) {
	for every, want := range map[time.Duration]int{0: 0, time.Minute: 10} {
		synctest.Test(t, func(t *testing.T) {
			d := newFakeDisk(t, Target{Path: "/a", Access: Writable, ProbeEvery: every}, Target{Path: "/b", ProbeEvery: every})
			d.expect(10*time.Minute+2*Interval, "")
			if d.probes != want {
				t.Errorf("ProbeEvery %v: %d probes of the file system in 10 minutes, want %d", every, d.probes, want)
			}
		})
	}
}

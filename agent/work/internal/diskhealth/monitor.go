// Package diskhealth detects directories whose disk hangs, has become read-only or returns errors, and
// volumes that have vanished.
//
// Every tick checks each directory with system calls that write nothing, and looks at the agent's real
// writes. Only a write finds a device that hangs below the page cache, so file systems with running
// work or volumes also get a rare probe. Each file system has at most one check in flight, for which
// nothing waits.
package diskhealth

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// Access tells whether a directory is meant to be writable.
type Access uint8

// The kinds of access.
const (
	AsFound  Access = iota // Writable once a check has found it so
	Writable               // a read-only file system is a failure
	ReadOnly               // it is never probed
)

// Target is a directory to watch.
type Target struct {
	Path   string
	Mount  string // the mount point that must exist; if "", a volume's Path once it has been one
	Access Access
	// Owned marks a directory of the agent. It need not exist, and a probe may create a file in it.
	Owned bool
	// ProbeEvery is the time between write probes of its file system; 0 means none.
	ProbeEvery time.Duration
}

// disks is the host's storage.
type disks interface {
	// inspect checks a directory without writing. device is 0 if it is unknown.
	inspect(t Target) (device uint64, err error)
	// probe writes and syncs one block.
	probe(t Target) error
	// completedWrites returns a counter of the device, or 0 if it has none. It never waits for the disk.
	completedWrites(device uint64) uint64
}

// Monitor tracks the health of directories. It is safe for concurrent use.
type Monitor struct {
	disks disks

	mu      sync.Mutex // guards the fields below and what they point to; never held across disk I/O
	tick    int
	dirs    map[string]*dirState
	devices map[uint64]*deviceState
	writes  map[string]*writeState
}

type dirState struct {
	Target
	verdict
	device      *deviceState // one of its own until the real one is known
	since       int64        // of the failure, in unix seconds
	wasWritable bool
	inspecting  bool // the check in flight has yet to inspect it
	finished    bool // a check has finished since the last tick, with err
	err         error
}

type deviceState struct {
	number     uint64
	checking   bool
	advancedAt int // the tick in which the check last finished a step
	probedAt   int
	completed  uint64 // the last value of completedWrites
	busy       bool   // it has changed in this tick
}

// writeState tracks the real writes to a directory.
type writeState struct {
	inFlight   int
	advancedAt int
	err        error // of the last one
}

// New returns a monitor of the host's disks.
func New() *Monitor { return newMonitor(&hostDisks{}) }

func newMonitor(d disks) *Monitor {
	return &Monitor{disks: d, dirs: map[string]*dirState{}, devices: map[uint64]*deviceState{}, writes: map[string]*writeState{}}
}

// Observe runs a real write to the target with that path. Its error counts against the target until
// another write succeeds.
func (m *Monitor) Observe(path string, write func() error) error {
	m.mu.Lock()
	w := cmp.Or(m.writes[path], &writeState{})
	m.writes[path] = w
	if w.inFlight++; w.inFlight == 1 {
		w.advancedAt = m.tick
	}
	m.mu.Unlock()
	err := write()
	m.mu.Lock()
	defer m.mu.Unlock()
	w.inFlight, w.advancedAt, w.err = w.inFlight-1, m.tick, err
	return err
}

// Tick returns the targets' failures by path, and starts the next checks. It does not block. Of targets
// with the same path, the first counts, with the most frequent probes.
func (m *Monitor) Tick(targets []Target, now time.Time) map[string]cluster.DiskFailure {
	m.mu.Lock()
	defer m.mu.Unlock()
	failures := map[string]cluster.DiskFailure{}
	groups := m.setTargetsLocked(targets)
	for device, dirs := range groups {
		queued := 0
		for _, d := range dirs {
			if w := m.writes[d.Path]; w != nil {
				queued += w.inFlight
			}
		}
		if device.checking || queued > 0 {
			completed := m.disks.completedWrites(device.number)
			device.busy, device.completed = completed != device.completed, completed
		}
		for _, d := range dirs {
			if d.failure == "" {
				d.since = now.Unix()
			}
			d.verdict, d.finished = d.next(m.observeLocked(d, queued)), false
			if d.failure != "" {
				failures[d.Path] = cluster.DiskFailure{Kind: d.failure, Path: d.Path, Since: d.since}
			}
		}
	}
	m.tick++
	for device, dirs := range groups {
		if !device.checking {
			device.checking, device.advancedAt = true, m.tick
			go m.check(device, dirs) // it may never return, so it has no owner
		}
	}
	return failures
}

// setTargetsLocked returns the targets' states by file system.
func (m *Monitor) setTargetsLocked(targets []Target) map[*deviceState][]*dirState {
	groups, listed := map[*deviceState][]*dirState{}, map[string]bool{}
	for _, t := range targets {
		d := m.dirs[t.Path]
		if listed[t.Path] {
			d.ProbeEvery = min(cmp.Or(d.ProbeEvery, t.ProbeEvery), cmp.Or(t.ProbeEvery, d.ProbeEvery))
			continue
		}
		if d == nil {
			d = &dirState{device: &deviceState{probedAt: m.tick}}
		}
		if t.Access == AsFound && d.wasWritable {
			t.Access = Writable
		}
		d.Target, m.dirs[t.Path], listed[t.Path] = t, d, true
		groups[d.device] = append(groups[d.device], d)
	}
	maps.DeleteFunc(m.dirs, func(path string, _ *dirState) bool { return !listed[path] })
	return groups
}

func (m *Monitor) observeLocked(d *dirState, queued int) observation {
	o := observation{finished: d.finished, failure: d.classify(d.err), busy: d.device.busy, queued: queued}
	// Writes that hang do not concern a directory that is only read.
	o.stalled = d.device.checking && d.device.advancedAt < m.tick && (d.Access != ReadOnly || d.inspecting)
	if w := m.writes[d.Path]; w != nil {
		o.stalled = o.stalled || w.inFlight > 0 && w.advancedAt < m.tick
		o.failure = cmp.Or(o.failure, d.classify(w.err))
	}
	return o
}

// check inspects the directories of one file system, and probes it if that is due.
func (m *Monitor) check(device *deviceState, dirs []*dirState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	step := func(call func() error) error {
		m.mu.Unlock()
		err := call()
		m.mu.Lock()
		device.advancedAt = m.tick
		return err
	}
	lists.SortStable(dirs, func(a, b *dirState) int { // read-only ones first; see observeLocked
		return cmp.Compare(b.Access, a.Access)
	})
	for _, d := range dirs {
		d.inspecting = true
	}
	var writable []*dirState
	moved, due := map[*dirState]uint64{}, false
	for _, d := range dirs {
		target, number := d.Target, uint64(0)
		d.err = step(func() (err error) { number, err = m.disks.inspect(target); return err })
		d.inspecting, d.wasWritable = false, d.wasWritable || d.err == nil
		if number != 0 && number != device.number {
			moved[d] = number
		} else if d.err == nil && d.Access == Writable {
			writable = append(writable, d)
			due = due || d.isSuspect() || d.ProbeEvery > 0 && m.tick-device.probedAt >= int(d.ProbeEvery/Interval)
		}
	}
	if due {
		target := writable[max(0, slices.IndexFunc(writable, func(d *dirState) bool { return d.Owned }))].Target
		err := step(func() error { return m.disks.probe(target) })
		device.probedAt = m.tick
		for _, d := range writable {
			d.err = err
		}
	}
	for d, number := range moved {
		d.device = cmp.Or(m.devices[number], &deviceState{number: number, probedAt: m.tick})
		m.devices[number] = d.device
	}
	for _, d := range dirs {
		d.finished = true
	}
	device.checking = false
}

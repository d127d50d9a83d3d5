// This file implements fencing: it kills allocations whose lease has expired.

package supervise

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/rawfd"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// fencePollInterval is the time between checks for new containers of an expired allocation. A hung
// agent may have been about to start one.
const fencePollInterval = time.Second

// fenceEntry is the lease state of one allocation.
type fenceEntry struct {
	FenceSpec
	Sent    time.Duration // CLOCK_BOOTTIME of the newest renewal
	Expired bool          `json:"Fallen,omitempty"` // the lease expired: it is killed and never restarted
}

// fence holds the lease deadlines of allocations that must not outlive their node's contact with
// the servers (stop_on_client_after). It is persisted for supervisor restarts. The file may lag by
// a tenth of the shortest lease, which errs toward killing early. After a reboot nothing is running
// and the fence is empty.
//
// A renewal counts from when its heartbeat was sent, and one that arrives after the deadline is
// ignored. So neither a hung agent nor a suspended host can keep an allocation that another node
// may have taken over.
type fence struct {
	writes diskio.Queue
	path   string
	boot   string

	mu      sync.Mutex
	allocs  map[string]fenceEntry
	written time.Duration // Sent of the last persisted update
	changed chan struct{} // holds one token after an update
}

// fenceFile is the persisted form of the fence.
type fenceFile struct {
	Version int
	Boot    string
	Allocs  map[string]fenceEntry
}

// boottime returns the time since the host booted, including suspend.
func boottime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("supervise: CLOCK_BOOTTIME is not available: " + err.Error())
	}
	return time.Duration(ts.Nano())
}

// openFence loads the previous supervisor's fence. A corrupt file stems from a power loss, after
// which nothing is running, so it is ignored.
func openFence(path, boot string, log *slog.Logger) (*fence, error) {
	f := &fence{path: path, boot: boot, allocs: map[string]fenceEntry{}, changed: make(chan struct{}, 1)}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read fence: %w", err)
	}
	var on fenceFile
	if err := json.Unmarshal(b, &on); err != nil {
		log.Error("the fence file is corrupt; allocations are fenced again once the agent registers them", "file", path, "err", err)
		return f, nil
	}
	if on.Version > recordVersion {
		return nil, fmt.Errorf("read fence: %s: %w", path, errNewerVersion)
	}
	if on.Boot == boot && on.Allocs != nil {
		f.allocs = on.Allocs
	}
	return f, nil
}

// apply applies an update from the agent. Leases that have expired or are due are not renewed. It
// returns all expired allocations.
func (f *fence) apply(g fenceUpdate, now time.Duration) (expired []string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	write := f.expireLocked(now)
	for _, id := range g.Removed {
		if _, known := f.allocs[id]; known {
			delete(f.allocs, id)
			write = true
		}
	}
	shortest := time.Duration(1<<63 - 1)
	for id, want := range g.Renewed {
		known, found := f.allocs[id]
		if !known.Expired {
			known.FenceSpec, known.Sent = want, max(known.Sent, min(g.Sent, now))
			f.allocs[id] = known
		}
		write = write || !found
		shortest = min(shortest, want.After)
	}
	write = f.expireLocked(now) || write
	for id, a := range f.allocs {
		if a.Expired {
			expired = append(expired, id)
		}
	}
	slices.Sort(expired)
	if write || len(g.Renewed) > 0 && g.Sent-f.written >= shortest/10 {
		err = f.saveLocked()
		f.written = g.Sent
	}
	wakeup.Send(f.changed)
	return expired, err
}

// expireLocked marks the leases that are due as expired, and reports whether there were any.
func (f *fence) expireLocked(now time.Duration) (expired bool) {
	for id, a := range f.allocs {
		if !a.Expired && now-a.Sent >= a.After {
			a.Expired, expired = true, true
			f.allocs[id] = a
		}
	}
	return expired
}

// expire marks the leases that are due as expired. It returns all expired allocations and the next
// deadline, or 0 if there is none.
func (f *fence) expire(now time.Duration) (expired map[string]fenceEntry, next time.Duration, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.expireLocked(now) {
		err = f.saveLocked()
	}
	expired = map[string]fenceEntry{}
	for id, a := range f.allocs {
		switch at := a.Sent + a.After; {
		case a.Expired:
			expired[id] = a
		case next == 0 || at < next:
			next = at
		}
	}
	return expired, next, err
}

// expireAllocs ends the leases of the allocations now, and adds those that are unknown.
func (f *fence) expireAllocs(allocs []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range allocs {
		a, known := f.allocs[id]
		if a.Expired {
			continue
		}
		a.Expired, a.Containers = true, a.Containers || !known
		f.allocs[id] = a
		_ = f.saveLocked() // the caller expires them again
		wakeup.Send(f.changed)
	}
}

// checkTask returns ErrFenced if the lease of the task's allocation has expired.
func (f *fence) checkTask(task string) error {
	alloc, _, _ := strings.Cut(task, "/")
	now := boottime()
	f.mu.Lock()
	defer f.mu.Unlock()
	if a, ok := f.allocs[alloc]; ok && (a.Expired || now-a.Sent >= a.After) {
		return ErrFenced
	}
	return nil
}

// save persists the fence.
func (f *fence) save() error {
	defer f.writes.Flush()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.saveLocked()
}

// fenceSaveTimeout is how long a hung disk can delay a renewal or a kill.
const fenceSaveTimeout = 500 * time.Millisecond

func (f *fence) saveLocked() error {
	allocs := maps.Clone(f.allocs)
	if err := f.writes.Replace(fenceSaveTimeout, func() error { return f.write(allocs) }); !errors.Is(err, diskio.ErrStalled) {
		return err
	}
	return nil
}

func (f *fence) write(allocs map[string]fenceEntry) error {
	if len(allocs) == 0 {
		if err := os.Remove(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("write fence: %w", err)
		}
		return nil
	}
	file := fenceFile{Version: recordVersion, Boot: f.boot, Allocs: allocs}
	err := atomicfile.WriteJSON(f.path, file, atomicfile.NoSync) // a host crash also ends the tasks
	if err != nil {
		return fmt.Errorf("write fence: %w", err)
	}
	return nil
}

// fenceLoop kills expired allocations until the supervisor exits.
func (s *supervisor) fenceLoop() {
	deadlineTimer, err := newBoottimeTimer()
	if err != nil {
		s.log.Error("cannot set the fence timer; polling every second instead", "err", err)
	}
	defer deadlineTimer.close()
	killed := map[string]bool{}           // allocations whose tasks are being killed, or have been
	killing := map[string]chan struct{}{} // allocations whose containers are being killed; closed when done
	for s.ctx.Err() == nil {
		expired, next, err := s.fence.expire(boottime())
		if err != nil {
			s.log.Error("cannot save the fence", "err", err)
		}
		maps.DeleteFunc(killed, func(id string, _ bool) bool { _, still := expired[id]; return !still })
		maps.DeleteFunc(killing, func(id string, done chan struct{}) bool { _, still := expired[id]; return !still && isClosed(done) })
		poll := false
		for id, a := range expired {
			if !killed[id] {
				killed[id] = true
				s.log.Warn("disconnected from the servers; killing the allocation permanently", "alloc", id, "for", a.After.String())
				s.killAllocTasks(id)
			}
			if a.Containers {
				poll = true
				if isClosed(killing[id]) {
					done := make(chan struct{})
					killing[id] = done
					s.goTracked(func() {
						defer close(done)
						s.killAllocContainers(id)
					})
				}
			}
		}
		rest := time.Hour
		if poll || deadlineTimer == nil {
			rest = fencePollInterval
		}
		deadlineTimer.set(next)
		timer := time.NewTimer(rest)
		select {
		case <-s.ctx.Done():
		case <-s.fence.changed:
		case <-deadlineTimer.fired():
		case <-timer.C:
		}
		timer.Stop()
	}
}

// isClosed reports whether done is closed or nil.
func isClosed(done chan struct{}) bool {
	if done == nil {
		return true
	}
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// killAllocTasks kills the allocation's tasks in the background, retrying failures.
func (s *supervisor) killAllocTasks(alloc string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, t := range s.tasks {
		if strings.HasPrefix(id, alloc+"/") && !t.rec.Final {
			s.goTracked(func() {
				for s.ctx.Err() == nil {
					err := s.kill(id)
					if err == nil || errors.Is(err, ErrUnknownTask) {
						return
					}
					s.log.Error("cannot kill a task of a disconnected allocation", "task", id, "err", err)
					timeutil.Sleep(s.ctx, fencePollInterval)
				}
			})
		}
	}
}

// boottimeTimer fires at a CLOCK_BOOTTIME deadline, so it also fires right after a suspend. A nil
// timer never fires.
type boottimeTimer struct {
	file  *os.File
	ticks chan struct{}
	group sync.WaitGroup
}

func newBoottimeTimer() (*boottimeTimer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("create timer: %w", err)
	}
	a := &boottimeTimer{file: os.NewFile(uintptr(fd), "alarm"), ticks: make(chan struct{}, 1)}
	a.group.Go(func() {
		var count [8]byte
		for {
			if _, err := a.file.Read(count[:]); err != nil {
				return
			}
			wakeup.Send(a.ticks)
		}
	})
	return a, nil
}

// set replaces the deadline; 0 means never.
func (t *boottimeTimer) set(at time.Duration) {
	if t == nil {
		return
	}
	when := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	rawfd.Do(t.file, func(fd int) error { return unix.TimerfdSettime(fd, unix.TFD_TIMER_ABSTIME, &when, nil) })
}

func (t *boottimeTimer) fired() <-chan struct{} {
	if t == nil {
		return nil
	}
	return t.ticks
}

func (t *boottimeTimer) close() {
	if t != nil {
		t.file.Close()
		t.group.Wait()
	}
}

// killAllocContainers kills the allocation's containers, both through the engine and directly.
func (s *supervisor) killAllocContainers(alloc string) {
	ctx, cancel := context.WithTimeout(s.ctx, engineTimeout)
	defer cancel()
	engineErr := make(chan error, 1)
	s.goTracked(func() { engineErr <- killContainers(ctx, engineSocket(), alloc) })
	killed, err := killByAllocEnv(alloc)
	if engineErr := <-engineErr; engineErr != nil && (err != nil || killed > 0) {
		s.log.Warn("cannot kill an allocation through the container engine", "alloc", alloc, "err", engineErr)
	}
	if err != nil {
		s.log.Error("containers of a disconnected allocation may still be running", "alloc", alloc, "err", err)
	}
}

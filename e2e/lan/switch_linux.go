package lan

import (
	"container/heap"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	mtu = 1500
	// txQueueLength limits the frames that a host has sent and the switch has not read.
	txQueueLength = 10000
	// maxDelayedFrames limits the frames in the delay queue.
	maxDelayedFrames = 100000
)

// openTAP creates the interface eth0 in the calling thread's network namespace.
func openTAP() (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request := struct {
		name  [unix.IFNAMSIZ]byte
		flags uint16
		_     [22]byte
	}{flags: unix.IFF_TAP | unix.IFF_NO_PI}
	copy(request.name[:], device)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.TUNSETIFF, uintptr(unsafe.Pointer(&request))); errno != 0 {
		unix.Close(fd)
		return nil, fmt.Errorf("create interface %s: %w", device, errno)
	}
	return os.NewFile(uintptr(fd), "/dev/net/tun"), nil
}

// hostPrefix starts the Ethernet addresses of hosts.
var hostPrefix = [2]byte{0x02, 0xc1}

// macAddress returns the Ethernet address for a host number.
func macAddress(number int) [6]byte {
	a := [6]byte{hostPrefix[0], hostPrefix[1]}
	binary.BigEndian.PutUint32(a[2:], uint32(number))
	return a
}

// raisePriority gives the calling goroutine its own thread with the highest nice priority, until
// restore is called. Otherwise busy hosts starve the switch, and frames queue for seconds. Without
// CAP_SYS_NICE the priority stays as it is.
func raisePriority() (restore func()) {
	runtime.LockOSThread()
	thread := unix.Gettid()
	raw, err := unix.Getpriority(unix.PRIO_PROCESS, thread) // the system call returns 20 - nice
	if err != nil || unix.Setpriority(unix.PRIO_PROCESS, thread, -20) != nil {
		return runtime.UnlockOSThread
	}
	return func() {
		_ = unix.Setpriority(unix.PRIO_PROCESS, thread, 20-raw) // lowering it is always allowed
		runtime.UnlockOSThread()
	}
}

// serve forwards a host's frames until its interface is closed.
func (l *LAN) serve(m *Machine, tap *os.File) {
	defer raisePriority()()
	rng := map[*Machine]*rand.Rand{}
	frame := make([]byte, mtu+headerLength+4)
	for {
		n, err := tap.Read(frame)
		if err != nil {
			return
		}
		if n < headerLength {
			continue
		}
		p := parse(frame[:n])
		m.meter.count(sent, p, n)
		all := [2]byte(frame) != hostPrefix // broadcast, multicast, or an address that no host was given
		for _, to := range l.all() {
			if to == m || !all && to.mac != [6]byte(frame[:6]) {
				continue
			}
			if rng[to] == nil {
				rng[to] = rand.New(rand.NewPCG(l.seed, uint64(m.number)<<32|uint64(to.number)))
			}
			condition := l.conditions.Load().of(link{m, to})
			if !condition.passes(p, n-headerLength, rng[to].Float64()) {
				m.meter.lost(n)
				continue
			}
			if condition.Delay > 0 && !p.neighbour {
				l.delays.send(delayedFrame{due: time.Now().Add(condition.Delay), to: to, p: p, frame: append([]byte(nil), frame[:n]...)})
				continue
			}
			to.receive(p, frame[:n])
		}
	}
}

// receive delivers a frame to the host, if it is on.
func (m *Machine) receive(p packet, frame []byte) {
	if tap := m.tap.Load(); tap != nil {
		if _, err := tap.Write(frame); err == nil {
			m.meter.count(received, p, len(frame))
		}
	}
}

// delayedFrame is a frame in the delay queue.
type delayedFrame struct {
	due   time.Time
	seq   uint64 // orders frames with the same due time
	to    *Machine
	p     packet
	frame []byte
}

// frameHeap is a min-heap by due time.
type frameHeap []delayedFrame

func (h frameHeap) Len() int { return len(h) }
func (h frameHeap) Less(i, j int) bool {
	if h[i].due.Equal(h[j].due) {
		return h[i].seq < h[j].seq
	}
	return h[i].due.Before(h[j].due)
}
func (h frameHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *frameHeap) Push(x any)   { *h = append(*h, x.(delayedFrame)) }
func (h *frameHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// delayQueue holds frames until they are due.
type delayQueue struct {
	wake    chan struct{} // signals a new earliest frame; capacity 1
	mu      sync.Mutex
	frames  frameHeap
	lastSeq uint64
}

func newDelayQueue() *delayQueue { return &delayQueue{wake: make(chan struct{}, 1)} }

func (q *delayQueue) send(l delayedFrame) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.frames) == maxDelayedFrames {
		return
	}
	q.lastSeq++
	l.seq = q.lastSeq
	heap.Push(&q.frames, l)
	if q.frames[0].seq == l.seq {
		wakeup.Send(q.wake)
	}
}

// due pops the next frame if it is due. Otherwise it returns how long to wait, an hour if the queue
// is empty.
func (q *delayQueue) due(now time.Time) (l delayedFrame, ok bool, wait time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.frames) == 0 {
		return delayedFrame{}, false, time.Hour
	}
	if wait := q.frames[0].due.Sub(now); wait > 0 {
		return delayedFrame{}, false, wait
	}
	return heap.Pop(&q.frames).(delayedFrame), true, 0
}

// run delivers frames until ctx is cancelled.
func (q *delayQueue) run(ctx context.Context) {
	for ctx.Err() == nil {
		l, ok, wait := q.due(time.Now())
		if ok {
			l.to.receive(l.p, l.frame)
			continue
		}
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-q.wake:
		}
		timer.Stop()
	}
}

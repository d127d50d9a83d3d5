package lan

import (
	"container/heap"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	mtu = 1500
	// txQueueLength bounds the frames that a machine has sent and the switch has not read.
	txQueueLength = 10000
	// maxDelayedFrames bounds the frames that are on their way.
	maxDelayedFrames = 100000
)

// openTAP makes the interface eth0 in the network namespace of the calling thread.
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
		return nil, fmt.Errorf("make interface %s: %w", device, errno)
	}
	return os.NewFile(uintptr(fd), "/dev/net/tun"), nil
}

// macAddress is the Ethernet address of the machine with a number.
func macAddress(number int) [6]byte {
	a := [6]byte{0x02, 0xc1}
	binary.BigEndian.PutUint32(a[2:], uint32(number))
	return a
}

// serve passes on what a machine sends, until its interface is gone.
func (l *LAN) serve(m *Machine, tap *os.File) {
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
		all := frame[0]&1 != 0 // broadcast and multicast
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

// receive gives a frame to the machine, if it is on.
func (m *Machine) receive(p packet, frame []byte) {
	if tap := m.tap.Load(); tap != nil {
		if _, err := tap.Write(frame); err == nil {
			m.meter.count(received, p, len(frame))
		}
	}
}

// delayedFrame is a frame that takes its time.
type delayedFrame struct {
	due   time.Time
	seq   uint64 // among those that are due at once
	to    *Machine
	p     packet
	frame []byte
}

// frameHeap is a heap, the first one due on top.
type frameHeap []delayedFrame

func (l frameHeap) Len() int { return len(l) }
func (l frameHeap) Less(i, j int) bool {
	if l[i].due.Equal(l[j].due) {
		return l[i].seq < l[j].seq
	}
	return l[i].due.Before(l[j].due)
}
func (l frameHeap) Swap(i, j int) { l[i], l[j] = l[j], l[i] }
func (l *frameHeap) Push(x any)   { *l = append(*l, x.(delayedFrame)) }
func (l *frameHeap) Pop() any {
	last := (*l)[len(*l)-1]
	*l = (*l)[:len(*l)-1]
	return last
}

// delayQueue keeps frames until they are due.
type delayQueue struct {
	wake    chan struct{} // a first letter has come; holds one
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
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
}

// due takes out the next letter that is due, or says how long to wait for it; for none, an hour.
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

// run delivers letters until ctx ends.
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

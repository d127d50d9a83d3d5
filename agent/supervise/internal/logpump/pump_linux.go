// This file copies the output of tasks to their log files.

package logpump

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	defaultPipeSize = 64 << 10
	busyPipeSize    = 1 << 20  // for pipes that fill up
	maxChunk        = 1 << 20  // bytes moved for one stream before the next gets a turn
	batchThreshold  = 16 << 10 // after a round that moves less, pause to batch output
)

// Pump moves the output of all tasks from pipes to log files, and watches processes that are not
// children of the supervisor. One goroutine does all the work, so an idle task costs a few hundred
// bytes. The fields after queue belong to that goroutine.
type Pump struct {
	log       *slog.Logger
	epoll     int
	epollFile *os.File // epoll, registered with Go's poller
	eventFD   int      // signals that queue has grown
	done      chan struct{}

	mu    sync.Mutex
	queue []func()

	stopped bool
	streams map[int]*Stream // by pipe descriptor
	watched map[int]func()  // by pidfd
	logs    map[string]*sharedLog
}

// sharedLog is a log and the streams that write to it. A restarted task's previous attempt may
// still be draining when the next one starts.
type sharedLog struct {
	*rotatingLog
	streams    map[*Stream]bool
	stalled    bool // writes fail, so the pipes are not read
	discarding bool // see Pump.discard
	retryAt    time.Time
	backoff    time.Duration
}

// Stream is one pipe. To the pump's callers it is an opaque handle.
type Stream struct {
	fd       int
	log      *sharedLog
	polled   bool
	enlarged bool
	eof      bool          // all writers have closed it
	drained  chan struct{} // non-nil while a caller waits for the pipe to be empty
}

// New creates a pump. The caller must call Run on its own goroutine.
func New(log *slog.Logger) (*Pump, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("start log collection: %w", err)
	}
	event, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("start log collection: %w", err)
	}
	if err := unix.SetNonblock(epoll, true); err != nil {
		return nil, fmt.Errorf("start log collection: %w", err)
	}
	m := &Pump{
		log:       log,
		epoll:     epoll,
		epollFile: os.NewFile(uintptr(epoll), "epoll"),
		eventFD:   event,
		done:      make(chan struct{}),
		streams:   map[int]*Stream{},
		watched:   map[int]func(){},
		logs:      map[string]*sharedLog{},
	}
	return m, m.poll(event)
}

func (p *Pump) poll(fd int) error {
	return unix.EpollCtl(p.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(fd)})
}

func (p *Pump) unpoll(fd int) { unix.EpollCtl(p.epoll, unix.EPOLL_CTL_DEL, fd, nil) }

// post runs f on the pump's goroutine, without waiting for it.
func (p *Pump) post(f func()) {
	p.mu.Lock()
	p.queue = append(p.queue, f)
	p.mu.Unlock()
	unix.Write(p.eventFD, []byte{1, 0, 0, 0, 0, 0, 0, 0})
}

// call runs f on the pump's goroutine and waits for it.
func (p *Pump) call(f func()) {
	done := make(chan struct{})
	p.post(func() { f(); close(done) })
	select {
	case <-done:
	case <-p.done:
	}
}

// Add starts moving output from fd, a non-blocking descriptor that the pump owns on success. It
// opens the log immediately, so that a task whose log cannot be opened does not start.
func (p *Pump) Add(fd int, out Output) (s *Stream, err error) {
	p.call(func() {
		key := filepath.Join(out.Dir, out.Name)
		shared := p.logs[key]
		if shared == nil {
			var file *rotatingLog
			if file, err = openRotatingLog(out); err != nil {
				return
			}
			shared = &sharedLog{rotatingLog: file, streams: map[*Stream]bool{}}
			p.logs[key] = shared
		}
		s = &Stream{fd: fd, log: shared}
		shared.streams[s] = true
		p.streams[fd] = s
		p.setPolled(s, !shared.stalled)
	})
	return s, err
}

// Drain empties the pipe, after all its writers are gone. The channel is closed when the pipe is
// empty.
func (p *Pump) Drain(s *Stream) <-chan struct{} {
	drained := make(chan struct{})
	p.post(func() {
		s.drained = drained
		p.pumpStream(s)
	})
	return drained
}

// Remove closes the pipe and, after its last stream, the log.
func (p *Pump) Remove(s *Stream) {
	p.call(func() {
		p.setPolled(s, false)
		delete(p.streams, s.fd)
		unix.Close(s.fd)
		delete(s.log.streams, s)
		if len(s.log.streams) == 0 {
			s.log.close()
			delete(p.logs, filepath.Join(s.log.out.Dir, s.log.out.Name))
		}
	})
}

// WatchProcess calls f once, on the pump's goroutine, when the pidfd's process exits.
func (p *Pump) WatchProcess(pidfd int, f func()) {
	p.post(func() {
		p.watched[pidfd] = f
		if err := p.poll(pidfd); err != nil {
			p.log.Error("watch process", "err", err)
		}
	})
}

// Pause suspends the pump between two moves, until resume is called.
func (p *Pump) Pause() (resume func()) {
	paused, resumed := make(chan struct{}), make(chan struct{})
	p.post(func() { close(paused); <-resumed })
	<-paused
	return func() { close(resumed) }
}

// Stop ends Run and waits for it. Pipes and files stay open.
func (p *Pump) Stop() {
	p.post(func() { p.stopped = true })
	<-p.done
}

// Run moves output until Stop is called.
func (p *Pump) Run() {
	defer close(p.done)
	events := make([]unix.EpollEvent, 64)
	for !p.stopped {
		n, err := p.waitEvents(events)
		if err != nil && err != unix.EINTR {
			p.log.Error("wait for output", "err", err)
			return
		}
		var moved int64
		for _, e := range events[:max(n, 0)] {
			moved += p.handle(int(e.Fd))
		}
		p.retryStalled()
		if n > 0 && moved > 0 && moved < batchThreshold {
			// Let output accumulate, or a task that writes line by line would cost a whole core.
			unix.Poll([]unix.PollFd{{Fd: int32(p.eventFD), Events: unix.POLLIN}}, 2)
		}
	}
}

// waitEvents waits for events, or until a stalled log is due for a retry. It waits in Go's poller
// and not in epoll_wait: in Go 1.26, a garbage collection that starts just as a goroutine enters a
// blocking system call stops the whole process until the call returns, or for up to a minute.
func (p *Pump) waitEvents(events []unix.EpollEvent) (n int, err error) {
	var deadline time.Time
	if ms := p.nextRetryMillis(); ms >= 0 {
		deadline = time.Now().Add(time.Duration(ms) * time.Millisecond)
	}
	conn, err := p.epollFile.SyscallConn()
	if err == nil {
		err = p.epollFile.SetReadDeadline(deadline)
	}
	if err != nil {
		return 0, err
	}
	waited := conn.Read(func(uintptr) bool {
		n, err = unix.EpollWait(p.epoll, events, 0)
		return n != 0
	})
	if waited != nil && !errors.Is(waited, os.ErrDeadlineExceeded) {
		return 0, waited
	}
	return n, err
}

func (p *Pump) handle(fd int) int64 {
	if fd == p.eventFD {
		var b [8]byte
		unix.Read(p.eventFD, b[:])
		p.mu.Lock()
		queue := p.queue
		p.queue = nil
		p.mu.Unlock()
		for _, f := range queue {
			f()
		}
		return 0
	}
	if f := p.watched[fd]; f != nil {
		delete(p.watched, fd)
		p.unpoll(fd)
		f()
		return 0
	}
	if s := p.streams[fd]; s != nil {
		return p.pumpStream(s)
	}
	return 0
}

// pumpStream moves one chunk of a stream, or all of it while it is being drained.
func (p *Pump) pumpStream(s *Stream) (moved int64) {
	for !s.log.stalled {
		if s.eof {
			break
		}
		n, err := s.log.spliceFrom(s.fd, maxChunk)
		if errors.Is(err, unix.EROFS) || diskio.IsDeviceError(err) {
			n, err = p.discard(s, err)
		} else if n > 0 {
			s.log.discarding = false
		}
		moved += n
		switch {
		case err == unix.EAGAIN:
			p.signalDrained(s)
			return moved
		case err != nil:
			p.stall(s.log, err)
			return moved
		case n == 0:
			s.eof = true
		case s.log.backoff > 0:
			p.log.Info("writing task output again", "file", s.log.prefix)
			s.log.backoff = 0
		}
		if n >= defaultPipeSize && !s.enlarged {
			s.enlarged = true
			unix.FcntlInt(uintptr(s.fd), unix.F_SETPIPE_SZ, busyPipeSize) // fails beyond the user's pipe quota, which is fine
		}
		if s.drained == nil && !s.eof {
			return moved
		}
	}
	if s.eof {
		p.setPolled(s, false) // otherwise epoll would report EOF forever
		p.signalDrained(s)
	}
	return moved
}

func (p *Pump) signalDrained(s *Stream) {
	if s.drained != nil {
		close(s.drained)
		s.drained = nil
	}
}

// discard drops output that a failed disk cannot take. Unlike a full disk, it will not recover while the
// task runs, and the task would block forever.
func (p *Pump) discard(s *Stream, cause error) (int64, error) {
	if !s.log.discarding {
		s.log.discarding = true
		p.log.Error("the disk has failed; discarding task output", "file", s.log.prefix, "err", cause)
	}
	n, err := unix.Read(s.fd, make([]byte, batchThreshold))
	return int64(max(n, 0)), err
}

// stall stops reading for a log that cannot be written, until a retry. The output waits in the
// pipes, and the tasks block.
func (p *Pump) stall(shared *sharedLog, err error) {
	if shared.backoff == 0 {
		p.log.Error("cannot write task output; tasks will block until disk space is freed", "file", shared.prefix, "err", err)
	}
	shared.backoff = timeutil.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}.Next(shared.backoff)
	shared.stalled, shared.retryAt = true, time.Now().Add(shared.backoff)
	for s := range shared.streams {
		p.setPolled(s, false)
	}
}

// nextRetryMillis returns the milliseconds until the next retry of a stalled log, or -1 if there is
// none.
func (p *Pump) nextRetryMillis() int {
	wait := -1
	for _, shared := range p.logs {
		if shared.stalled {
			ms := int(max(time.Until(shared.retryAt), 0)/time.Millisecond) + 1
			if wait < 0 || ms < wait {
				wait = ms
			}
		}
	}
	return wait
}

// retryStalled resumes the stalled logs whose retry is due.
func (p *Pump) retryStalled() {
	for _, shared := range p.logs {
		if !shared.stalled || time.Now().Before(shared.retryAt) {
			continue
		}
		shared.stalled = false
		for s := range shared.streams {
			if shared.stalled {
				break
			}
			p.setPolled(s, !s.eof)
			p.pumpStream(s)
		}
	}
}

func (p *Pump) setPolled(s *Stream, on bool) {
	if s.polled == on {
		return
	}
	s.polled = on
	if !on {
		p.unpoll(s.fd)
		return
	}
	if err := p.poll(s.fd); err != nil {
		p.log.Error("watch output", "err", err)
	}
}

// FD returns the stream's descriptor, or -1 if the stream is nil or has been removed. The pump must
// be paused.
func (p *Pump) FD(s *Stream) int {
	if s == nil || p.streams[s.fd] != s {
		return -1
	}
	return s.fd
}

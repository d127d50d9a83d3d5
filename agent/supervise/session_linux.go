// This file serves an agent's requests.

package supervise

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// sendTimeout is how long an agent may take to read a message.
	sendTimeout = 10 * time.Second

	// maxConcurrentRequests limits the requests of one agent that run at a time.
	maxConcurrentRequests = 256
)

// session is the supervisor's end of the connection to one agent.
type session struct {
	s    *supervisor
	conn *net.UnixConn
	in   frameReader
	idle chan struct{} // closed when serve has stopped reading

	writeMu sync.Mutex // serializes frames; also guards pending
	pending map[uint64][]byte

	execs  map[uint64]*execProc // by the agent's exec ID; guarded by supervisor.mu
	inputs map[uint64]inputPipe // guarded by supervisor.mu
	frozen map[string]bool      // the tasks that this agent has frozen; guarded by supervisor.mu
	closed bool                 // the agent has disconnected, so no exec may start; guarded by supervisor.mu
}

// openSession takes ownership of the socket fd.
func openSession(s *supervisor, fd int, rest []byte) (*session, error) {
	f := os.NewFile(uintptr(fd), "agent")
	defer f.Close()
	c, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("open connection to agent: %w", err)
	}
	conn, ok := c.(*net.UnixConn)
	if !ok {
		c.Close()
		return nil, errors.New("open connection to agent: not a unix socket")
	}
	return newSession(s, conn, rest), nil
}

// newSession returns a session that has not started. rest was already read from conn.
func newSession(s *supervisor, conn *net.UnixConn, rest []byte) *session {
	return &session{
		s:       s,
		conn:    conn,
		in:      frameReader{from: conn, rest: rest},
		pending: map[uint64][]byte{},
		execs:   map[uint64]*execProc{},
		frozen:  map[string]bool{},
		inputs:  map[uint64]inputPipe{},
	}
}

// start starts serving. replay holds the unanswered requests from before a re-exec.
func (sess *session) start(replay [][]byte) {
	sess.idle = make(chan struct{})
	sess.s.goTracked(func() { sess.serve(replay) })
}

// serve reads and handles requests until the connection closes or suspend is called.
func (sess *session) serve(replay [][]byte) {
	defer close(sess.idle)
	slots := make(chan struct{}, maxConcurrentRequests)
	handle := func(body []byte) error {
		var q request
		if err := json.Unmarshal(body, &q); err != nil {
			return fmt.Errorf("decode request: %w", err)
		}
		if q.Verb == verbExec { // never replay an exec command: without its spec, the replay fails
			body, _ = json.Marshal(request{ID: q.ID, Verb: q.Verb})
		}
		sess.writeMu.Lock()
		sess.pending[q.ID] = body
		sess.writeMu.Unlock()
		slots <- struct{}{}
		sess.s.goTracked(func() {
			r := sess.handle(q)
			r.ID = q.ID
			<-slots
			if r.Error != nil && errors.Is(r.Error, errStopping) {
				return // a reply would fail the task; without one, the next agent repeats the start
			}
			sess.send(r)
			if q.Verb == verbHello {
				sess.s.attach(sess)
			}
		})
		return nil
	}
	for _, body := range replay {
		if err := handle(body); err != nil {
			sess.s.log.Error("lost a request that was received before the supervisor's upgrade", "err", err)
		}
	}
	for {
		body, err := sess.in.next()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return // suspended
		}
		if err == nil {
			err = handle(body)
		}
		if err != nil {
			sess.s.log.Debug("connection to agent closed", "err", err)
			sess.conn.Close()
			sess.s.cancelAllExecs(sess)
			sess.s.abandonInputs(sess)
			sess.s.thawAll(sess)
			return
		}
	}
}

func (sess *session) handle(q request) (r reply) {
	var err error
	switch s := sess.s; q.Verb {
	case verbHello:
		r.Hello = &hello{Dir: s.config.Dir, PID: os.Getpid(), Mode: s.mode, Mounts: true, Networks: true, Boxes: true, Guards: true, MountFlags: true,
			AppArmor: true, Streams: true, StopPolicies: s.config.Standing, Holds: !s.config.Standing}
	case verbReady:
		s.markAgentReady()
	case verbStart:
		if q.Spec == nil {
			err = errors.New("start task: the request has no spec")
			break
		}
		var st Status
		st, err = s.startTask(*q.Spec, q.Files)
		r.Status = &st
	case verbSignal:
		err = s.signal(q.Task, q.Signal)
	case verbFreeze:
		err = s.freezeFor(sess, q.Task, q.Frozen)
	case verbStopPolicy:
		err = s.setStopPolicy(q.Task, q.Stop)
	case verbKill:
		err = s.kill(q.Task)
	case verbList:
		r.List = s.list()
	case verbForget:
		err = s.forget(q.Task)
	case verbStats:
		var st Stats
		st, err = s.stats(q.Task)
		r.Stats = &st
	case verbExec:
		err = s.startExec(sess, q)
	case verbCancelExec:
		err = s.cancelExec(sess, q.ExecID)
	case verbHoldInput:
		err = s.holdInput(sess, q)
	case verbEndInput, verbReleaseInput:
		s.endInput(sess, q)
	case verbFence:
		if q.Guard == nil {
			err = errors.New("fence allocations: the request has no allocations")
			break
		}
		r.Expired, err = s.fence.apply(*q.Guard, boottime())
	case verbWatchdog:
		if q.Watchdog == nil {
			err = errors.New("update watchdog: the request has no update")
			break
		}
		r.ResetAfter, err = s.watchdog.apply(*q.Watchdog, boottime())
	case verbHold:
		if q.Held == nil {
			err = errors.New("hold sockets: the request has no sockets")
			break
		}
		err = s.holdSockets(*q.Held)
	default:
		err = fmt.Errorf("this supervisor does not support the request %q: upgrade it", q.Verb)
	}
	r.Error = toWireError(err)
	return r
}

// send writes one message. An agent that does not read in time is disconnected, which makes it
// exit.
func (sess *session) send(r reply) {
	frame, err := encodeFrame(r)
	if err != nil {
		sess.s.log.Error("respond to agent", "err", err)
		sess.conn.Close()
		return
	}
	sess.writeMu.Lock()
	defer sess.writeMu.Unlock()
	sess.conn.SetWriteDeadline(time.Now().Add(sendTimeout))
	if _, err := sess.conn.Write(frame); err != nil {
		sess.conn.Close()
	}
	if r.ID != 0 {
		delete(sess.pending, r.ID)
	}
}

// suspend stops reading, possibly in the middle of a frame. Reading continues with resume or after
// a re-exec.
func (sess *session) suspend() {
	sess.conn.SetReadDeadline(time.Unix(1, 0))
	<-sess.idle
}

func (sess *session) resume() {
	sess.conn.SetReadDeadline(time.Time{})
	sess.start(nil)
}

// attach makes the session the receiver of exits, and sends those that have not been forgotten.
func (s *supervisor) attach(sess *session) {
	s.mu.Lock()
	s.session = sess
	var ended []Status
	for _, t := range s.tasks {
		if t.rec.Final {
			ended = append(ended, t.rec.status())
		}
	}
	s.mu.Unlock()
	for i := range ended {
		sess.send(reply{Status: &ended[i]})
	}
}

// Inherited connects an agent to the supervisor that started it. It waits up to 10 s for a previous
// agent in the same directory to exit, so that two never run at once. It returns ErrNoSupervisor in
// a process without one, and may be called only once.
func Inherited() (*Client, error) {
	value := os.Getenv(envSocket)
	if value == "" {
		return nil, ErrNoSupervisor
	}
	os.Unsetenv(envSocket)
	fd, ok := parseUint32(value)
	if !ok || fd < 3 {
		return nil, fmt.Errorf("connect to supervisor: %s=%q is not a file descriptor", envSocket, value)
	}
	f := os.NewFile(uintptr(fd), "supervisor")
	unix.CloseOnExec(int(fd))
	conn, err := net.FileConn(f)
	f.Close()
	if err != nil {
		return nil, fmt.Errorf("connect to supervisor: %w", err)
	}
	return connect(conn)
}

// This file implements a reliable byte stream over a WebSocket, for image builds.

package wsrelay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// A stream's window is counted in bytes, so that small writes do not wait for round trips.
const (
	streamMaxData  = 128 << 10 // in one message
	streamWindow   = 4 << 20   // written, but not yet acknowledged
	streamAckEvery = 512 << 10 // each msgAck stands for this much
)

// errPeerClosed is the cancellation cause after the other end's msgEOF.
var errPeerClosed = fmt.Errorf("the other end has closed the connection: %w", io.ErrClosedPipe)

// Stream is one end of a byte stream without half-close. Its methods are safe for concurrent use.
type Stream struct {
	ws     *websocket.Conn
	ctx    context.Context
	cancel context.CancelCauseFunc
	loops  sync.WaitGroup

	writeMu sync.Mutex // held during a Write, so that msgEOF follows its data
	message []byte

	mu       sync.Mutex
	changed  sync.Cond
	received bytes.Buffer
	consumed int // read, but not yet acknowledged
	inFlight int
	closed   bool
}

// NewStream starts a stream, which owns ws. It ends when either end closes it, the connection fails
// or is silent for a minute, or ctx is done. The caller must call Close.
func NewStream(ctx context.Context, ws *websocket.Conn) *Stream {
	s := &Stream{ws: ws}
	s.changed.L = &s.mu
	s.ctx, s.cancel = context.WithCancelCause(ctx)
	ws.SetReadLimit(1 + streamMaxData)
	s.loops.Go(func() {
		s.cancel(s.receive())
		s.update(func() {})
		ws.CloseNow()
	})
	s.loops.Go(func() {
		for heartbeat := time.Tick(heartbeatInterval); s.ctx.Err() == nil; {
			select {
			case <-heartbeat:
				s.send(msgHeartbeat)
			case <-s.ctx.Done():
			}
		}
	})
	return s
}

// Context returns a context that is done when the stream has ended. Received data may still be
// unread then.
func (s *Stream) Context() context.Context { return s.ctx }

// update changes the state under the lock, and wakes Read and Write.
func (s *Stream) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.changed.Broadcast()
}

// send writes a message. A failure ends the stream.
func (s *Stream) send(message ...byte) error {
	if err := s.ws.Write(s.ctx, websocket.MessageBinary, message); err != nil {
		s.cancel(lost(err))
		return context.Cause(s.ctx)
	}
	return nil
}

// lost does not wrap its cause, which may be io.EOF: only Close ends a stream cleanly.
func lost(cause error) error { return errors.New("the connection was lost: " + cause.Error()) }

// receive reads messages until the stream ends. It blocks on nothing else.
func (s *Stream) receive() error {
	idle := time.AfterFunc(idleTimeout, func() { s.cancel(lost(errors.New("it timed out"))) })
	defer idle.Stop()
	var buffer bytes.Buffer
	for {
		buffer.Reset()
		_, r, err := s.ws.Reader(s.ctx)
		if err == nil {
			_, err = buffer.ReadFrom(r)
		}
		if err != nil {
			return lost(err)
		}
		idle.Reset(idleTimeout)
		switch kind, empty := buffer.ReadByte(); {
		case empty != nil:
		case kind == msgEOF:
			return errPeerClosed
		case kind == msgAck:
			s.update(func() { s.inFlight = max(0, s.inFlight-streamAckEvery) })
		case kind == msgData:
			exceeded := false
			s.update(func() {
				if exceeded = s.received.Len()+buffer.Len() > streamWindow; !exceeded {
					s.received.Write(buffer.Bytes())
				}
			})
			if exceeded {
				return errors.New("the other end has exceeded the window")
			}
		}
	}
}

// Read returns all received data before it reports the end of the stream. The error is io.EOF only
// if the other end has called Close.
func (s *Stream) Read(p []byte) (n int, err error) {
	s.mu.Lock()
	for s.received.Len() == 0 && !s.closed && s.ctx.Err() == nil {
		s.changed.Wait()
	}
	switch {
	case s.closed:
		err = net.ErrClosed
	case s.received.Len() > 0:
		n, _ = s.received.Read(p)
	case errors.Is(context.Cause(s.ctx), errPeerClosed):
		err = io.EOF
	default:
		err = context.Cause(s.ctx)
	}
	acks := (s.consumed + n) / streamAckEvery
	s.consumed = (s.consumed + n) % streamAckEvery
	s.mu.Unlock()
	for range acks {
		s.send(msgAck) // a later Read reports a failure
	}
	return n, err
}

// Write blocks while the other end has a window of unread data.
func (s *Stream) Write(p []byte) (n int, err error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	for n < len(p) {
		size := min(len(p)-n, streamMaxData)
		if err := s.reserve(size); err != nil {
			return n, err
		}
		s.message = append(append(s.message[:0], msgData), p[n:n+size]...)
		if err := s.send(s.message...); err != nil {
			return n, err
		}
		n += size
	}
	return n, nil
}

// reserve waits until the window has space for size bytes, and takes it.
func (s *Stream) reserve(size int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.inFlight+size > streamWindow && !s.closed && s.ctx.Err() == nil {
		s.changed.Wait()
	}
	if s.closed {
		return net.ErrClosed
	}
	s.inFlight += size
	return context.Cause(s.ctx)
}

// Close interrupts Read and Write. It returns when the other end has received, but not necessarily
// read, all written data, or the stream has failed. It always returns nil.
func (s *Stream) Close() error {
	s.update(func() { s.closed = true })
	giveUp := time.AfterFunc(idleTimeout, func() { s.cancel(net.ErrClosed) })
	defer giveUp.Stop()
	s.writeMu.Lock()
	if s.ctx.Err() == nil {
		s.send(msgEOF) // the other end confirms it by closing the WebSocket
	}
	s.writeMu.Unlock()
	s.loops.Wait()
	return nil
}

// Package wsrelay carries one TCP connection over a WebSocket, for port forwarding, or a byte
// stream, for image builds. Both ends run the same code.
//
// Each binary message starts with its type. Half-close is a message, because the proxies on the way
// close both directions together. A window limits the unacknowledged data, so each end always reads
// its WebSocket: an application that stops reading does not make the links between agents time out.
package wsrelay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coder/websocket"
)

// The message types.
const (
	msgData      = iota
	msgEOF       // the sender has no more data
	msgAck       // the sender has delivered another ackEvery data messages
	msgDone      // the sender has delivered all data and the EOF
	msgReset     // the sender's TCP connection has failed; it follows all data
	msgHeartbeat // has no effect
)

const (
	maxData  = 32 << 10 // bytes in one message
	window   = 32       // unacknowledged data messages
	ackEvery = 8
	// An end that has received nothing for idleTimeout gives up.
	heartbeatInterval, idleTimeout = 15 * time.Second, time.Minute
)

// ErrReset means that one of the TCP connections was reset, which applications often do when they
// are finished.
var ErrReset = errors.New("connection reset")

// relay is one end of a forwarded connection.
type relay struct {
	ws     *websocket.Conn
	conn   net.Conn
	cancel context.CancelCauseFunc

	queue    chan []byte   // received messages of the types msgData, msgEOF and msgReset
	inFlight chan struct{} // has an element for each unacknowledged data message
	sent     chan struct{} // closed when conn has no more data to send
	writing  chan struct{} // has an element during a write to conn

	sentEOF, delivered, peerDone, sentReset, writeReset atomic.Bool
}

// errFinished is the cancellation cause after both directions have ended.
var errFinished = errors.New("finished")

// Run copies data between conn and the other end until both directions have ended, either fails, or
// ctx is done. It closes ws and conn. If the data from the other end is incomplete, conn is reset,
// so that its peer does not mistake that for the end.
func Run(ctx context.Context, ws *websocket.Conn, conn net.Conn) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	r := &relay{ws: ws, conn: conn, cancel: cancel, queue: make(chan []byte, window+3), inFlight: make(chan struct{}, window), sent: make(chan struct{})}
	r.writing = make(chan struct{}, 1)
	r.setLinger(0) // the kernel then also resets conn if this process is killed
	ws.SetReadLimit(1 + maxData)
	var loops sync.WaitGroup
	loops.Go(func() { cancel(r.receive(ctx)) })
	loops.Go(func() { r.send(ctx) })
	loops.Go(func() { r.deliver(ctx, &loops) })
	for heartbeat := time.Tick(heartbeatInterval); ctx.Err() == nil; {
		select {
		case <-heartbeat:
			r.write(ctx, msgHeartbeat)
		case <-ctx.Done():
		}
	}
	conn.Close()
	ws.CloseNow()
	loops.Wait()
	switch {
	case r.sentReset.Load():
		return ErrReset
	case r.sentEOF.Load() && r.delivered.Load():
		return nil
	}
	return context.Cause(ctx)
}

func (r *relay) setLinger(seconds int) {
	if tcp, ok := r.conn.(*net.TCPConn); ok {
		tcp.SetLinger(seconds)
	}
}

// writeSawReset reports whether a write to conn got a reset. The kernel reports that only once, so
// the next read looks like a clean end.
func (r *relay) writeSawReset() bool {
	select {
	case r.writing <- struct{}{}:
		<-r.writing
	case <-time.After(time.Second): // a reset would have ended the write
	}
	return r.writeReset.Load()
}

// write sends a message. A failure ends the relay.
func (r *relay) write(ctx context.Context, message ...byte) {
	if err := r.ws.Write(ctx, websocket.MessageBinary, message); err != nil {
		r.cancel(fmt.Errorf("the connection was lost: %w", err))
	}
}

// receive reads messages until the WebSocket fails. It blocks on nothing else.
func (r *relay) receive(ctx context.Context) error {
	idle := time.AfterFunc(idleTimeout, func() { r.cancel(errors.New("the connection was lost: it timed out")) })
	defer idle.Stop()
	for {
		_, message, err := r.ws.Read(ctx)
		if err != nil {
			return fmt.Errorf("the connection was lost: %w", err)
		}
		idle.Reset(idleTimeout)
		if len(message) == 0 {
			continue
		}
		switch message[0] {
		case msgData, msgEOF, msgReset:
			select {
			case r.queue <- message:
			default:
				return errors.New("the other end has exceeded the window")
			}
		case msgAck:
			for range min(ackEvery, len(r.inFlight)) {
				<-r.inFlight
			}
		case msgDone:
			if r.peerDone.Store(true); r.delivered.Load() {
				return errFinished
			}
		}
	}
}

// send forwards the data from conn until it ends.
func (r *relay) send(ctx context.Context) {
	defer close(r.sent)
	buffer := make([]byte, 1+maxData) // starts with msgData
	for {
		n, err := r.conn.Read(buffer[1:])
		if n > 0 {
			select {
			case r.inFlight <- struct{}{}:
				r.write(ctx, buffer[:1+n]...)
			case <-ctx.Done():
			}
		}
		switch {
		case ctx.Err() != nil:
			return
		case err == io.EOF && !r.writeSawReset():
			r.sentEOF.Store(true)
			r.write(ctx, msgEOF)
			return
		case err != nil:
			r.reset(ctx)
			return
		}
	}
}

// reset tells the other end that conn has failed. That end closes the WebSocket once it has
// delivered the data before.
func (r *relay) reset(ctx context.Context) {
	if !r.sentReset.Swap(true) {
		r.write(ctx, msgReset)
	}
}

// deliver writes the received data to conn. After a failure it discards the data, because conn may
// still have a response to forward.
func (r *relay) deliver(ctx context.Context, loops *sync.WaitGroup) {
	for count, broken := 0, false; ; {
		var message []byte
		select {
		case message = <-r.queue:
		case <-ctx.Done():
			return
		}
		switch message[0] {
		case msgReset:
			r.cancel(ErrReset)
		case msgEOF:
			r.setLinger(-1)
			if half, ok := r.conn.(interface{ CloseWrite() error }); ok {
				half.CloseWrite() // the next read reports a failure
			}
			r.delivered.Store(true)
			if r.write(ctx, msgDone); r.peerDone.Load() {
				r.cancel(errFinished)
			}
		case msgData:
			if !broken {
				r.writing <- struct{}{}
				_, err := r.conn.Write(message[1:])
				r.writeReset.Store(errors.Is(err, syscall.ECONNRESET))
				<-r.writing
				if broken = err != nil; broken && ctx.Err() == nil {
					loops.Go(func() { <-r.sent; r.reset(ctx) })
				}
			}
			if count++; count%ackEvery == 0 {
				r.write(ctx, msgAck)
			}
		}
	}
}

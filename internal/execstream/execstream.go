// Package execstream carries the standard streams of a command in a task over a WebSocket. It has
// both ends: [Run] is the client, and [Serve] is the node.
//
// The messages are Nomad's. If both ends agree on [Subprotocol], a window also limits the
// unacknowledged data. Each end then always reads its WebSocket, so a stalled reader does not look
// like a dead peer, either to the other end or to the agents and proxies between them.
package execstream

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
)

// Subprotocol is the WebSocket subprotocol that adds flow control.
const Subprotocol = "exec.v2.cluster"

const (
	maxData  = 32 << 10 // bytes of a stream in one message
	window   = 64       // unacknowledged data messages
	ackEvery = 16
	// An end that has received nothing for idleTimeout gives up.
	heartbeatInterval, idleTimeout = 10 * time.Second, time.Minute
)

var errIdle = errors.New("it timed out")

// control is a message without data. Its zero value is a heartbeat.
type control struct {
	// Ack is the number of data messages that were delivered since the last acknowledgement.
	Ack int `json:"ack,omitempty"`
}

// endpoint is what both ends have in common: sending, and the window.
type endpoint struct {
	ws        *websocket.Conn
	windowed  bool
	inFlight  chan struct{} // has an element for each unacknowledged data message
	delivered int           // received data messages; only the delivering goroutine uses it
}

func newEndpoint(ws *websocket.Conn) *endpoint {
	return &endpoint{ws: ws, windowed: ws.Subprotocol() == Subprotocol, inFlight: make(chan struct{}, window)}
}

// queueSize is how many received messages can wait for delivery. With a window that is all of them,
// including those that end the streams.
func (e *endpoint) queueSize() int {
	if e.windowed {
		return window + 4
	}
	return 0
}

func (e *endpoint) send(ctx context.Context, message any) error {
	text, err := json.Marshal(message)
	if err = errors.Join(err, ctx.Err()); err != nil {
		return err
	}
	return e.ws.Write(ctx, websocket.MessageText, text)
}

// sendData sends a data message once the window allows it.
func (e *endpoint) sendData(ctx context.Context, message any) error {
	if e.windowed {
		select {
		case e.inFlight <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return e.send(ctx, message)
}

// openWindow applies a received acknowledgement.
func (e *endpoint) openWindow(c control) {
	for range min(c.Ack, len(e.inFlight)) {
		<-e.inFlight
	}
}

// acknowledge counts a delivered data message.
func (e *endpoint) acknowledge(ctx context.Context) {
	if e.delivered++; e.windowed && e.delivered%ackEvery == 0 {
		e.send(ctx, control{Ack: ackEvery}) // the receiving goroutine reports a lost connection
	}
}

func hasData(b *cluster.ExecBytes) bool { return b != nil && len(b.Data) > 0 }

// This file implements the node's end of an exec stream.

package execstream

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/cluster/cluster/cluster"
)

const (
	// maxInputMessage is the size limit of a message from a client without a window, in bytes.
	maxInputMessage = 4 << 20
	// terminalSizeTimeout is how long to wait for the terminal size before starting a command,
	// which may query it immediately.
	terminalSizeTimeout = 200 * time.Millisecond
	// pingInterval exceeds heartbeatInterval, so that a client with heartbeats is not pinged. Its
	// pong could time out behind its own input.
	pingInterval = 15 * time.Second
)

// Command runs a command and returns its exit status. ctx is canceled if the client is lost. Stdin
// then blocks until it is closed, so that incomplete input does not look complete.
type Command func(ctx context.Context, s Streams) (status int, err error)

// session connects a client to a command.
type session struct {
	*endpoint
	cancel  context.CancelFunc
	idle    *time.Timer // calls cancel; stopped while stalled
	heard   atomic.Bool // a message has arrived since the last check
	stalled atomic.Bool // the WebSocket is not read, because the command does not read its input
}

// Serve accepts a WebSocket and runs the command until it exits or the client is lost. The caller
// must have authorized the request and checked its origin.
func Serve(w http.ResponseWriter, r *http.Request, terminal bool, command Command) {
	ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true, Subprotocols: []string{Subprotocol}})
	if err != nil {
		return // Accept has written the response
	}
	var loops sync.WaitGroup
	defer loops.Wait()
	defer ws.CloseNow()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	s := &session{endpoint: newEndpoint(ws), cancel: cancel, idle: time.AfterFunc(idleTimeout, cancel)}
	defer s.idle.Stop()
	if ws.SetReadLimit(maxInputMessage); s.windowed {
		ws.SetReadLimit(2 * maxData) // base64 in JSON
	}
	stdin, stdinWriter := io.Pipe()
	defer stdin.Close()
	queue := make(chan *cluster.ExecBytes, s.queueSize())
	sizes, sized := make(chan cluster.TerminalSize, 1), make(chan struct{})
	loops.Go(func() { s.receive(ctx, queue, sizes, sync.OnceFunc(func() { close(sized) })) })
	loops.Go(func() { s.deliver(ctx, queue, stdinWriter) })
	loops.Go(func() { s.keepAlive(ctx) })
	streams := Streams{Stdin: stdin, Stdout: &outputWriter{s, ctx, false}, Stderr: &outputWriter{s, ctx, true}}
	if terminal {
		streams.Terminal = sizes
		select {
		case <-sized:
		case <-time.After(terminalSizeTimeout):
		case <-ctx.Done():
		}
	}
	status, err := command(ctx, streams)
	stdin.Close()
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.sendError(ctx, err)
	default:
		s.sendExit(ctx, status)
	}
}

// receive reads messages until the connection closes. Only the newest terminal size is kept.
func (s *session) receive(ctx context.Context, queue chan<- *cluster.ExecBytes, sizes chan cluster.TerminalSize, sized func()) {
	defer close(queue)
	defer s.cancel()
	for {
		_, text, err := s.ws.Read(context.WithoutCancel(ctx)) // closing the connection ends the read
		if err != nil {
			return
		}
		var in struct {
			cluster.ExecInput
			control
		}
		if err := json.Unmarshal(text, &in); err != nil {
			s.ws.Close(websocket.StatusInvalidFramePayloadData, "invalid exec message")
			return
		}
		s.openWindow(in.control)
		if in.TTYSize != nil {
			select {
			case <-sizes:
			default:
			}
			sizes <- *in.TTYSize
			sized()
		}
		if in.Stdin != nil {
			s.idle.Stop()
			s.stalled.Store(true)
			queue <- in.Stdin
		}
		s.heard.Store(true)
		s.stalled.Store(false)
		s.idle.Reset(idleTimeout)
	}
}

// deliver passes the input on to the command. Once that has exited, input is discarded.
func (s *session) deliver(ctx context.Context, queue <-chan *cluster.ExecBytes, stdin *io.PipeWriter) {
	for in := range queue {
		if hasData(in) {
			if _, err := stdin.Write(in.Data); err == nil {
				s.acknowledge(ctx)
			}
		}
		if in.Close {
			stdin.Close()
		}
	}
}

// keepAlive sends heartbeats, and pings clients that send none, such as browsers. While the session
// is stalled, only a failed write can reveal that the client is gone.
func (s *session) keepAlive(ctx context.Context) {
	defer s.cancel()
	for tick := time.Tick(pingInterval); ; {
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
		switch {
		case s.windowed || s.stalled.Load():
			if s.send(ctx, control{}) != nil {
				return
			}
		case !s.heard.Swap(false):
			limited, cancel := context.WithTimeout(ctx, idleTimeout)
			if s.ws.Ping(limited) == nil && !s.stalled.Load() {
				s.idle.Reset(idleTimeout)
			}
			cancel()
		}
	}
}

func (s *session) sendExit(ctx context.Context, status int) {
	s.send(ctx, cluster.ExecOutput{Stdout: &cluster.ExecBytes{Close: true}})
	s.send(ctx, cluster.ExecOutput{Stderr: &cluster.ExecBytes{Close: true}})
	s.send(ctx, cluster.ExecOutput{Exited: true, Result: &cluster.ExecResult{ExitCode: status}})
	s.close(ctx, websocket.StatusNormalClosure, "")
}

func (s *session) sendError(ctx context.Context, err error) {
	code, status, reason := cluster.CodeOf(err), websocket.StatusPolicyViolation, err.Error()
	if code == cluster.CodeInternal {
		status = websocket.StatusInternalError
	}
	s.send(ctx, cluster.ExecOutput{Error: &cluster.ExecError{Code: code, Text: reason}})
	const limit = 123 // WebSocket limit for a close reason, in bytes
	s.close(ctx, status, strings.ToValidUTF8(reason[:min(len(reason), limit)], ""))
}

// close closes the WebSocket once the client has read everything. The close handshake gives up
// after a few seconds, which would discard output that is still in socket buffers.
func (s *session) close(ctx context.Context, status websocket.StatusCode, reason string) {
	if s.windowed {
		<-ctx.Done() // the client disconnects
		return
	}
	s.ws.Ping(ctx) // it fails if the client has disconnected
	s.ws.Close(status, reason)
}

// outputWriter sends a command's stdout or stderr to the client. A failure ends the session.
type outputWriter struct {
	session *session
	ctx     context.Context
	stderr  bool
}

// Write implements io.Writer.
func (w *outputWriter) Write(p []byte) (n int, err error) {
	for chunk := range slices.Chunk(p, maxData) {
		out := cluster.ExecOutput{Stdout: &cluster.ExecBytes{Data: chunk}}
		if w.stderr {
			out = cluster.ExecOutput{Stderr: out.Stdout}
		}
		if err := w.session.sendData(w.ctx, out); err != nil {
			w.session.cancel()
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}

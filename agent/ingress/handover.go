package ingress

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// This file implements the handover between processes, for restarts without downtime. The new
// process requests a handover on the control socket, and receives the listening sockets and the
// last configuration. From then on it accepts connections, and forwards each configuration update
// to the old process, which drains its remaining clients.

const (
	handoverTimeout = 10 * time.Second // for each process to receive the other's next message
	// idleDrainTimeout is how long idle connections stay open after a handover, so that their next
	// response can tell the client to reconnect.
	idleDrainTimeout = 5 * time.Second
	// drainTimeout is how long a replaced process keeps serving open requests and connections.
	drainTimeout = 10 * time.Minute
)

// handoverState is the state that a process sends to its successor. The sockets accompany it in the
// order of Sockets.
type handoverState struct {
	Feed    RoutingConfig
	Sockets []string // the socketKey of each listener
}

// handoverPeer is the connection to the other process of a handover, either the old or the new one.
type handoverPeer struct {
	conn *net.UnixConn
	in   *bufio.Reader
}

const (
	msgTaken    = "taken\n" // sent by the new process once it is serving
	msgReplaced = "none\n"  // sent by the old process if it has already been replaced
)

// socketKey identifies the listener's socket across processes.
func (l *portListener) socketKey() string {
	return fmt.Sprintf("%s %s %s", l.Name, l.Protocol, l.address)
}

// handOver passes the sockets and configuration to the new process, and returns once that process
// is serving. After an error, this process continues as before.
func (p *process) handOver(conn *net.UnixConn, in *bufio.Reader) error {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	if p.replaced.Load() {
		conn.Write([]byte(msgReplaced))
		return errors.New("another process has already taken over")
	}
	state := handoverState{Feed: p.lastConfig}
	var sockets []socket
	for _, e := range p.listeners {
		e.mu.Lock()
		if e.socket != nil {
			state.Sockets, sockets = append(state.Sockets, e.socketKey()), append(sockets, e.socket)
		}
		e.mu.Unlock()
	}
	text, err := json.Marshal(state)
	if err != nil {
		return err
	}
	conn.SetDeadline(time.Now().Add(handoverTimeout))
	if err := sendSockets(conn, append(text, '\n'), sockets); err != nil {
		return err
	}
	if reply, err := in.ReadString('\n'); reply != msgTaken {
		return fmt.Errorf("the new process did not accept the handover: %q: %w", reply, err)
	}
	conn.SetDeadline(time.Time{})
	p.replaced.Store(true)
	for _, e := range p.listeners {
		e.stopAccepting()
	}
	p.newProcess = &handoverPeer{conn, in}
	close(p.handedOver)
	return nil
}

// applyForwardedConfigs applies the configurations that the new process forwards, for the clients
// that are still connected here.
func (p *process) applyForwardedConfigs() {
	decoder := json.NewDecoder(p.newProcess.in)
	for {
		var f RoutingConfig
		if decoder.Decode(&f) != nil {
			return
		}
		p.applyConfig(f)
	}
}

// drain waits for open requests and connections to finish, for at most drainTimeout.
func (p *process) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	var forwarder sync.WaitGroup
	defer forwarder.Wait()
	forwarder.Go(p.applyForwardedConfigs)
	defer p.newProcess.conn.Close()
	if !p.waitIdle(ctx, idleDrainTimeout, p.activeClients) {
		p.server.Shutdown(ctx) // closes idle connections and waits for the others
		p.waitIdle(ctx, drainTimeout, p.open.Load)
	}
}

// activeClients returns the number of clients, including UDP sessions.
func (p *process) activeClients() (n int64) {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	for _, e := range p.listeners {
		n += e.open.Load()
	}
	return max(n, p.open.Load())
}

// waitIdle waits until open returns 0, and reports whether that happened before the timeout.
func (p *process) waitIdle(ctx context.Context, timeout time.Duration, open func() int64) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ticker := time.NewTicker(50 * time.Millisecond)
	defer ticker.Stop()
	for open() > 0 {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// takeOver takes the sockets and configuration from the process that serves in Config.Dir. It does
// nothing if no process is running.
func (p *process) takeOver(ctx context.Context) error {
	conn, err := dialControl(ctx, p.Dir)
	if err != nil {
		return nil
	}
	old := &handoverPeer{conn.(*net.UnixConn), nil}
	conn.SetDeadline(time.Now().Add(handoverTimeout))
	fmt.Fprint(conn, "POST /succeed HTTP/1.1\r\nHost: ingress\r\n\r\n")
	text, sockets, err := receiveSockets(old.conn)
	if err != nil || string(text) == msgReplaced {
		conn.Close()
		if err == nil {
			err = errors.New("another handover is in progress")
		}
		return fmt.Errorf("take over from the running ingress: %w", err)
	}
	var state handoverState
	if err := json.Unmarshal(text, &state); err != nil || len(sockets) != len(state.Sockets) {
		conn.Close()
		return fmt.Errorf("take over from the running ingress: %d sockets for %d ports: %w", len(sockets), len(state.Sockets), err)
	}
	p.inherited = map[string]socket{}
	for i, key := range state.Sockets {
		p.inherited[key] = sockets[i]
	}
	p.oldProcess = old
	p.applyInheritedConfig(state.Feed)
	return nil
}

// confirmTakeover tells the old process that this one is serving.
func (h *handoverPeer) confirmTakeover() error {
	_, err := h.conn.Write([]byte(msgTaken))
	h.conn.SetDeadline(time.Time{})
	return err
}

// forwardConfig sends a configuration to the old process. If that process has exited or is not
// reading, the connection is closed and nothing more is sent.
func (h *handoverPeer) forwardConfig(f RoutingConfig) {
	if h == nil || h.conn == nil {
		return
	}
	h.conn.SetWriteDeadline(time.Now().Add(time.Second))
	if json.NewEncoder(h.conn).Encode(f) != nil {
		h.close()
	}
}

func (h *handoverPeer) close() {
	if h != nil && h.conn != nil {
		h.conn.Close()
		h.conn = nil
	}
}

// handleHandover handles a handover request from a new process.
func (p *process) handleHandover(w http.ResponseWriter, r *http.Request) {
	conn, in, err := http.NewResponseController(w).Hijack()
	if err != nil {
		writeError(w, http.StatusInternalServerError, err.Error())
		return
	}
	if err := p.handOver(conn.(*net.UnixConn), in.Reader); err != nil {
		conn.Close()
		p.Log.Warn("handover to a new process failed; this process keeps serving", "err", err)
	}
}

// stopAccepting stops accepting clients, because another process now has the same socket.
func (l *portListener) stopAccepting() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if packets, ok := l.socket.(*net.UDPConn); ok && l.Protocol == route.UDP {
		packets.SetReadDeadline(time.Now()) // keep the socket open for sending replies
		return
	}
	if l.socket != nil {
		l.socket.Close()
		l.socket = nil
	}
}

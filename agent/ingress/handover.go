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

// A new process asks the one that serves for its place, on the socket at which agents ask. It gets the listening sockets and the last feed. From then on
// it accepts, and passes each feed on to the old one, which answers what is open until all clients have gone.

const (
	handoverTimeout = 10 * time.Second // of each for the other's next word
	// idleDrainTimeout is how long clients without a request may find out by themselves that their connection is about to end: with their next one.
	idleDrainTimeout = 5 * time.Second
	// drainTimeout is how long requests and connections may go on at a process that has been replaced.
	drainTimeout = 10 * time.Minute
)

// handoverState is what a process leaves to the next one. The sockets come with it, in the same order.
type handoverState struct {
	Feed    Feed
	Sockets []string // keys of entries
}

// handoverPeer is the process that takes the place of this one, or the one whose place this one has taken.
type handoverPeer struct {
	conn *net.UnixConn
	in   *bufio.Reader
}

const (
	msgTaken    = "taken\n" // says the new process when it serves
	msgReplaced = "none\n"  // says the old one if it has been replaced already
)

// socketKey tells an entry's socket from others.
func (l *portListener) socketKey() string {
	return fmt.Sprintf("%s %s %s", l.Name, l.Protocol, l.address)
}

// handOver gives this process's place to the one that asks. It returns once that serves, or with an error: then this one goes on as before.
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

// applyForwardedConfigs serves the feeds that the new process passes on, for the clients that are still here.
func (p *process) applyForwardedConfigs() {
	feeds := json.NewDecoder(p.newProcess.in)
	for {
		var f Feed
		if feeds.Decode(&f) != nil {
			return
		}
		p.applyConfig(f)
	}
}

// drain finishes what is open, within bounds.
func (p *process) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(p.applyForwardedConfigs)
	defer p.newProcess.conn.Close()
	if !p.waitIdle(ctx, idleDrainTimeout, p.activeClients) {
		p.server.Shutdown(ctx) // ends connections without a request, and waits for the others
		p.waitIdle(ctx, drainTimeout, p.open.Load)
	}
}

// activeClients is how many clients there are, those of UDP included.
func (p *process) activeClients() (n int64) {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	for _, e := range p.listeners {
		n += e.open.Load()
	}
	return max(n, p.open.Load())
}

// waitIdle waits until nothing is open, and reports whether that is so.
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

// takeOver takes the place of the process that serves in the folder. Without one there is nothing to take.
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

// confirmTakeover tells the old process that this one serves.
func (h *handoverPeer) confirmTakeover() error {
	_, err := h.conn.Write([]byte(msgTaken))
	h.conn.SetDeadline(time.Time{})
	return err
}

// forwardConfig tells the old process what is served now. One that does not listen, or has gone, hears nothing more.
func (h *handoverPeer) forwardConfig(f Feed) {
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

// handleHandover answers a new process that wants the place of this one.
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

// stopAccepting has nobody else come here: another process has the same socket.
func (l *portListener) stopAccepting() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if packets, ok := l.socket.(*net.UDPConn); ok && l.Protocol == route.UDP {
		packets.SetReadDeadline(time.Now()) // answers still leave by it
		return
	}
	if l.socket != nil {
		l.socket.Close()
		l.socket = nil
	}
}

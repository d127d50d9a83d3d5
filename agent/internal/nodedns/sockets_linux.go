package nodedns

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/agent/supervise"
)

// Sockets has the sockets on which names are answered outlive the agent: while one ends and the next begins, who asks waits, and is not refused. A nil one holds nothing.
type Sockets struct {
	hold   func(context.Context, []supervise.Held) error
	logger *slog.Logger

	telling sync.Mutex // held while the supervisor is told, so that the newest comes last

	mu      sync.Mutex // held for moments alone: servers take sockets while they hold locks of their own
	left    supervise.Sockets
	servers []*dns.Server
}

// holdPatience is how long the supervisor may take to take copies of sockets.
const holdPatience = 10 * time.Second

// InheritSockets is for a process whose supervisor holds sockets.
func InheritSockets(client *supervise.Client, logger *slog.Logger) *Sockets {
	return &Sockets{hold: client.Hold, logger: logger, left: supervise.LeftSockets()}
}

// CloseUnused closes what nobody wants any more, as the configuration has changed. It comes after the agent's start, however long that takes: until the
// supervisor is told of others, it keeps these, and nobody can open them anew.
func (h *Sockets) CloseUnused() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.left.Close()
}

// Reset forgets all sockets: they are closed, and are to be opened once more by this process.
func (h *Sockets) Reset(ctx context.Context) error {
	h.telling.Lock()
	defer h.telling.Unlock()
	h.mu.Lock()
	h.servers = nil
	h.left.Close()
	h.mu.Unlock()
	return h.hold(ctx, nil)
}

// Take gives what the agent before has left on an address.
func (h *Sockets) Take(address string) (net.Listener, []net.PacketConn) {
	if h == nil {
		return nil, nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.left.Listener("tcp " + address), h.left.Packets("udp " + address)
}

// Add has a server's sockets held from now on.
func (h *Sockets) Add(s *dns.Server) {
	if h == nil {
		return
	}
	h.mu.Lock()
	h.servers = append(h.servers, s)
	h.mu.Unlock()
	h.Sync()
}

// Sync tells the supervisor which sockets there are.
func (h *Sockets) Sync() {
	if h == nil {
		return
	}
	h.telling.Lock()
	defer h.telling.Unlock()
	h.mu.Lock()
	servers := slices.Clone(h.servers)
	h.mu.Unlock()
	if len(servers) == 0 {
		return
	}
	var all []supervise.Held
	for _, s := range servers {
		for address, sockets := range s.Sockets() {
			for i, socket := range sockets {
				name := "udp " + address
				if i == 0 {
					name = "tcp " + address
				}
				if raw, err := socket.SyscallConn(); err == nil {
					_ = raw.Control(func(fd uintptr) { all = append(all, supervise.Held{Name: name, FD: int(fd)}) }) // else it is closed
				}
			}
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), holdPatience)
	defer cancel()
	if err := h.hold(ctx, all); err != nil {
		h.logger.Debug("DNS will be unavailable while the agent restarts", "err", err)
	}
}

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

	syncMu sync.Mutex // held while the supervisor is told, so that the newest comes last

	mu        sync.Mutex // held for moments alone: servers take sockets while they hold locks of their own
	inherited supervise.Sockets
	servers   []*dns.Server
}

// holdTimeout is how long the supervisor may take to take copies of sockets.
const holdTimeout = 10 * time.Second

// InheritSockets is for a process whose supervisor holds sockets.
func InheritSockets(client *supervise.Client, logger *slog.Logger) *Sockets {
	return &Sockets{hold: client.Hold, logger: logger, inherited: supervise.LeftSockets()}
}

// CloseUnused closes what nobody wants any more, as the configuration has changed. It comes after the agent's start, however long that takes: until the
// supervisor is told of others, it keeps these, and nobody can open them anew.
func (held *Sockets) CloseUnused() {
	held.mu.Lock()
	defer held.mu.Unlock()
	held.inherited.Close()
}

// Reset forgets all sockets: they are closed, and are to be opened once more by this process.
func (held *Sockets) Reset(ctx context.Context) error {
	held.syncMu.Lock()
	defer held.syncMu.Unlock()
	held.mu.Lock()
	held.servers = nil
	held.inherited.Close()
	held.mu.Unlock()
	return held.hold(ctx, nil)
}

// Take gives what the agent before has left on an address.
func (held *Sockets) Take(address string) (net.Listener, []net.PacketConn) {
	if held == nil {
		return nil, nil
	}
	held.mu.Lock()
	defer held.mu.Unlock()
	return held.inherited.Listener("tcp " + address), held.inherited.Packets("udp " + address)
}

// Add has a server's sockets held from now on.
func (held *Sockets) Add(server *dns.Server) {
	if held == nil {
		return
	}
	held.mu.Lock()
	held.servers = append(held.servers, server)
	held.mu.Unlock()
	held.Sync()
}

// Sync tells the supervisor which sockets there are.
func (held *Sockets) Sync() {
	if held == nil {
		return
	}
	held.syncMu.Lock()
	defer held.syncMu.Unlock()
	held.mu.Lock()
	servers := slices.Clone(held.servers)
	held.mu.Unlock()
	if len(servers) == 0 {
		return
	}
	var all []supervise.Held
	for _, server := range servers {
		for address, sockets := range server.Sockets() {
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
	ctx, cancel := context.WithTimeout(context.Background(), holdTimeout)
	defer cancel()
	if err := held.hold(ctx, all); err != nil {
		held.logger.Debug("DNS will be unavailable while the agent restarts", "err", err)
	}
}

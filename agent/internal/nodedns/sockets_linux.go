// This file keeps DNS sockets open across agent restarts.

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

// Sockets has the supervisor hold the DNS sockets across agent restarts, so that queries wait
// instead of being refused. Inherited, Take, Add and Sync do nothing on a nil *Sockets.
type Sockets struct {
	hold   func(context.Context, []supervise.InheritedSocket) error
	logger *slog.Logger

	syncMu sync.Mutex // held while updating the supervisor, so that the newest list arrives last

	mu        sync.Mutex // held only briefly: servers call Take while holding their own locks
	inherited supervise.Sockets
	servers   []*dns.Server
}

// holdTimeout limits how long the supervisor may take to duplicate the sockets.
const holdTimeout = 10 * time.Second

// InheritSockets takes over the sockets that the supervisor held for the previous agent.
func InheritSockets(client *supervise.Client, logger *slog.Logger) *Sockets {
	return &Sockets{hold: client.Hold, logger: logger, inherited: supervise.InheritedSockets()}
}

// CloseUnused closes the inherited sockets that the current configuration did not take. Call it
// only after start-up, however long that takes: the supervisor holds these sockets until it gets a
// new list, so their addresses cannot be bound again.
func (held *Sockets) CloseUnused() {
	held.mu.Lock()
	defer held.mu.Unlock()
	held.inherited.Close()
}

// Reset closes the inherited sockets and has the supervisor release its copies, so that this
// process can bind the addresses again.
func (held *Sockets) Reset(ctx context.Context) error {
	held.syncMu.Lock()
	defer held.syncMu.Unlock()
	held.mu.Lock()
	held.servers = nil
	held.inherited.Close()
	held.mu.Unlock()
	return held.hold(ctx, nil)
}

// Inherited reports whether Take would return sockets for the address.
func (held *Sockets) Inherited(address string) bool {
	if held == nil {
		return false
	}
	held.mu.Lock()
	defer held.mu.Unlock()
	return len(held.inherited["tcp "+address]) > 0
}

// Take returns the inherited sockets for an address, if there are any.
func (held *Sockets) Take(address string) (net.Listener, []net.PacketConn) {
	if held == nil {
		return nil, nil
	}
	held.mu.Lock()
	defer held.mu.Unlock()
	return held.inherited.Listener("tcp " + address), held.inherited.Packets("udp " + address)
}

// Add has the supervisor hold the sockets of a server from now on.
func (held *Sockets) Add(server *dns.Server) {
	if held == nil {
		return
	}
	held.mu.Lock()
	held.servers = append(held.servers, server)
	held.mu.Unlock()
	held.Sync()
}

// Sync sends the current list of sockets to the supervisor.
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
	var all []supervise.InheritedSocket
	for _, server := range servers {
		for address, sockets := range server.Sockets() {
			for i, socket := range sockets {
				name := "udp " + address
				if i == 0 {
					name = "tcp " + address
				}
				if raw, err := socket.SyscallConn(); err == nil {
					_ = raw.Control(func(fd uintptr) { all = append(all, supervise.InheritedSocket{Name: name, FD: int(fd)}) }) // fails if the socket is closed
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

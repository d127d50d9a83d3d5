// This file detects NAT and keeps reverse connections to the servers.

package reachability

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/link"
)

// reconnectBackoff is the delay after a reverse connection fails.
var reconnectBackoff = timeutil.Backoff{Min: 500 * time.Millisecond, Max: 30 * time.Second}

// WatchNAT detects whether this node is behind NAT that blocks inbound connections. If so, it
// publishes that and keeps reverse connections open to all servers. It runs until ctx is done.
func (m *Monitor) WatchNAT(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	cancels := map[cluster.ID]context.CancelFunc{}
	for {
		changed := m.cfg.Directory.Changed()
		m.detectNAT()
		if m.publicAddr.Load() != nil {
			wanted := map[cluster.ID]bool{}
			for _, id := range m.cfg.Directory.OtherServers() {
				wanted[id] = true
				if cancels[id] == nil {
					serverCtx, cancel := context.WithCancel(ctx)
					cancels[id] = cancel
					for range link.IdleReverseConns {
						wg.Go(func() { m.keepReverseConn(serverCtx, id, &wg) })
					}
				}
			}
			for id, cancel := range cancels {
				if !wanted[id] {
					cancel()
					delete(cancels, id)
				}
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// natState is persisted so that the first gossip record after a restart already reports NAT.
// Otherwise other nodes would consider this one directly reachable.
type natState struct {
	Own    netip.Addr // the advertised gossip address
	Behind netip.Addr
}

// loadNATState restores the persisted state. If that fails, NAT is detected again.
func (m *Monitor) loadNATState() {
	var state natState
	if text, err := os.ReadFile(m.cfg.NATFile); err == nil && json.Unmarshal(text, &state) == nil && state.Behind.IsValid() && state.Own == m.cfg.Gossip.Address().Addr() {
		m.publicAddr.Store(&state.Behind)
	}
}

// detectNAT updates the public address from what other nodes observe. The state never reverts,
// because the node may be reachable only through its reverse connections.
func (m *Monitor) detectNAT() {
	before := m.publicAddr.Load()
	seen, behindNAT := m.cfg.Gossip.BehindNAT()
	address := seen.Addr()
	if !behindNAT || before != nil && *before == address {
		return
	}
	m.publicAddr.Store(&address)
	if text, err := json.Marshal(natState{m.cfg.Gossip.Address().Addr(), address}); err == nil {
		if err := atomicfile.WriteConcurrent(m.cfg.NATFile, text, atomicfile.SyncFile); err != nil {
			m.cfg.Logger.Debug("cannot save this node's public address", "err", err)
		}
	}
	m.cfg.Logger.Info(fmt.Sprintf("this node is behind NAT, with the public address %s; other nodes reach it through the servers", address))
	wakeup.Send(m.cfg.Changed)
}

// keepReverseConn keeps one idle reverse connection open to a server until ctx is done.
func (m *Monitor) keepReverseConn(ctx context.Context, server cluster.ID, wg *sync.WaitGroup) {
	delay := reconnectBackoff.Min
	for ctx.Err() == nil {
		start := time.Now()
		err := m.cfg.Dialer.HoldReverseConn(ctx, server, func(conn net.Conn) {
			wg.Go(func() { m.cfg.Port.Serve(ctx, conn) })
		})
		if err == nil {
			delay = reconnectBackoff.Min
			continue
		}
		if time.Since(start) > reconnectBackoff.Max {
			delay = reconnectBackoff.Min
		}
		m.cfg.Logger.Debug("keep reverse connection to server", "peer", server, "err", err)
		timeutil.Sleep(ctx, delay/2+rand.N(delay))
		delay = reconnectBackoff.Next(delay)
	}
}

// PublicAddr returns the node's public address if it is behind NAT, and otherwise the zero Addr.
func (m *Monitor) PublicAddr() netip.Addr {
	if address := m.publicAddr.Load(); address != nil {
		return *address
	}
	return netip.Addr{}
}

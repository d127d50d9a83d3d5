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
	"github.com/cluster/cluster/server/link"
)

const (
	// minReconnectDelay and maxReconnectDelay are between two tries to wait at a server that does not let this node wait.
	minReconnectDelay = 500 * time.Millisecond
	maxReconnectDelay = 30 * time.Second
)

// WatchNAT finds out whether this node is hidden, behind a router that gives its packets another address and lets nobody connect to it. As soon as it is, it tells the others, and
// waits at all servers for what they want of it.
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
					for range link.Waiting {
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

// natState is what is remembered of it, so that the first word of the next agent has it: else the others would take the node for one that all reach.
type natState struct {
	Own    netip.Addr // of this node, as it says
	Behind netip.Addr
}

// loadNATState reads it. What it cannot read is found out again.
func (m *Monitor) loadNATState() {
	var state natState
	if text, err := os.ReadFile(m.cfg.NATFile); err == nil && json.Unmarshal(text, &state) == nil && state.Behind.IsValid() && state.Own == m.cfg.Gossip.Address().Addr() {
		m.publicAddr.Store(&state.Behind)
	}
}

// detectNAT takes in what others see of this node. Once it is hidden it stays so: that it is reached then may be because it waits.
func (m *Monitor) detectNAT() {
	before := m.publicAddr.Load()
	seen, behindNAT := m.cfg.Gossip.Hidden()
	address := seen.Addr()
	if !behindNAT || before != nil && *before == address {
		return
	}
	m.publicAddr.Store(&address)
	if text, err := json.Marshal(natState{m.cfg.Gossip.Address().Addr(), address}); err == nil {
		if err := link.WriteFile(m.cfg.NATFile, text); err != nil {
			m.cfg.Logger.Debug("cannot save this node's public address", "err", err)
		}
	}
	m.cfg.Logger.Info(fmt.Sprintf("this node is behind NAT, with the public address %s; other nodes reach it through the servers", address))
	select {
	case m.cfg.Changed <- struct{}{}:
	default:
	}
}

// keepReverseConn has one connection wait at the server, for as long as ctx lasts.
func (m *Monitor) keepReverseConn(ctx context.Context, server cluster.ID, wg *sync.WaitGroup) {
	delay := minReconnectDelay
	for ctx.Err() == nil {
		start := time.Now()
		err := m.cfg.Dialer.Await(ctx, server, func(conn net.Conn) {
			wg.Go(func() { m.cfg.Port.Serve(ctx, conn) })
		})
		if err == nil {
			delay = minReconnectDelay
			continue
		}
		if time.Since(start) > maxReconnectDelay {
			delay = minReconnectDelay
		}
		m.cfg.Logger.Debug("keep reverse connection to server", "peer", server, "err", err)
		select {
		case <-time.After(delay/2 + rand.N(delay)):
		case <-ctx.Done():
		}
		delay = min(2*delay, maxReconnectDelay)
	}
}

// PublicAddr is what others are told of it; invalid: they connect to this node.
func (m *Monitor) PublicAddr() netip.Addr {
	if address := m.publicAddr.Load(); address != nil {
		return *address
	}
	return netip.Addr{}
}

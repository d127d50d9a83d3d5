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
	// shortestHiddenPause and longestHiddenPause are between two tries to wait at a server that does not let this node wait.
	shortestHiddenPause = 500 * time.Millisecond
	longestHiddenPause  = 30 * time.Second
)

// WatchNAT finds out whether this node is hidden, behind a router that gives its packets another address and lets nobody connect to it. As soon as it is, it tells the others, and
// waits at all servers for what they want of it.
func (m *Monitor) WatchNAT(ctx context.Context) error {
	var waiting sync.WaitGroup
	defer waiting.Wait()
	at := map[cluster.ID]context.CancelFunc{}
	for {
		changed := m.cfg.Directory.Changed()
		m.judgeHidden()
		if m.hidden.Load() != nil {
			wanted := map[cluster.ID]bool{}
			for _, id := range m.cfg.Directory.OtherServers() {
				wanted[id] = true
				if at[id] == nil {
					within, cancel := context.WithCancel(ctx)
					at[id] = cancel
					for range link.Waiting {
						waiting.Go(func() { m.awaitServer(within, id, &waiting) })
					}
				}
			}
			for id, cancel := range at {
				if !wanted[id] {
					cancel()
					delete(at, id)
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

// hiddenPlace is what is remembered of it, so that the first word of the next agent has it: else the others would take the node for one that all reach.
type hiddenPlace struct {
	Own    netip.Addr // of this node, as it says
	Behind netip.Addr
}

// recallHidden reads it. What it cannot read is found out again.
func (m *Monitor) recallHidden() {
	var place hiddenPlace
	if text, err := os.ReadFile(m.cfg.NATFile); err == nil && json.Unmarshal(text, &place) == nil && place.Behind.IsValid() && place.Own == m.cfg.Gossip.Address().Addr() {
		m.hidden.Store(&place.Behind)
	}
}

// judgeHidden takes in what others see of this node. Once it is hidden it stays so: that it is reached then may be because it waits.
func (m *Monitor) judgeHidden() {
	before := m.hidden.Load()
	seen, hidden := m.cfg.Gossip.Hidden()
	address := seen.Addr()
	if !hidden || before != nil && *before == address {
		return
	}
	m.hidden.Store(&address)
	if text, err := json.Marshal(hiddenPlace{m.cfg.Gossip.Address().Addr(), address}); err == nil {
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

// awaitServer has one connection wait at the server, for as long as ctx lasts.
func (m *Monitor) awaitServer(ctx context.Context, server cluster.ID, serving *sync.WaitGroup) {
	pause := shortestHiddenPause
	for ctx.Err() == nil {
		began := time.Now()
		err := m.cfg.Dialer.Await(ctx, server, func(conn net.Conn) {
			serving.Go(func() { m.cfg.Port.Serve(ctx, conn) })
		})
		if err == nil {
			pause = shortestHiddenPause
			continue
		}
		if time.Since(began) > longestHiddenPause {
			pause = shortestHiddenPause
		}
		m.cfg.Logger.Debug("keep reverse connection to server", "peer", server, "err", err)
		select {
		case <-time.After(pause/2 + rand.N(pause)):
		case <-ctx.Done():
		}
		pause = min(2*pause, longestHiddenPause)
	}
}

// PublicAddr is what others are told of it; invalid: they connect to this node.
func (m *Monitor) PublicAddr() netip.Addr {
	if address := m.hidden.Load(); address != nil {
		return *address
	}
	return netip.Addr{}
}

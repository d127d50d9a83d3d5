package agent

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

// watchHidden finds out whether this node is hidden, behind a router that gives its packets another address and lets nobody connect to it. As soon as it is, it tells the others, and
// waits at all servers for what they want of it.
func (r *running) watchHidden(ctx context.Context) error {
	var waiting sync.WaitGroup
	defer waiting.Wait()
	at := map[cluster.ID]context.CancelFunc{}
	for {
		changed := r.directory.Changed()
		r.judgeHidden()
		if r.hidden.Load() != nil {
			wanted := map[cluster.ID]bool{}
			for _, id := range r.directory.OtherServers() {
				wanted[id] = true
				if at[id] == nil {
					within, cancel := context.WithCancel(ctx)
					at[id] = cancel
					for range link.Waiting {
						waiting.Go(func() { r.awaitServer(within, id, &waiting) })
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
func (r *running) recallHidden() {
	var place hiddenPlace
	if text, err := os.ReadFile(r.dir.NATState()); err == nil && json.Unmarshal(text, &place) == nil && place.Behind.IsValid() && place.Own == r.gossip.Address().Addr() {
		r.hidden.Store(&place.Behind)
	}
}

// judgeHidden takes in what others see of this node. Once it is hidden it stays so: that it is reached then may be because it waits.
func (r *running) judgeHidden() {
	before := r.hidden.Load()
	seen, hidden := r.gossip.Hidden()
	address := seen.Addr()
	if !hidden || before != nil && *before == address {
		return
	}
	r.hidden.Store(&address)
	if text, err := json.Marshal(hiddenPlace{r.gossip.Address().Addr(), address}); err == nil {
		if err := link.WriteFile(r.dir.NATState(), text); err != nil {
			r.logger.Debug("cannot save this node's public address", "err", err)
		}
	}
	r.logger.Info(fmt.Sprintf("this node is behind NAT, with the public address %s; other nodes reach it through the servers", address))
	select {
	case r.reachNews <- struct{}{}:
	default:
	}
}

// awaitServer has one connection wait at the server, for as long as ctx lasts.
func (r *running) awaitServer(ctx context.Context, server cluster.ID, serving *sync.WaitGroup) {
	pause := shortestHiddenPause
	for ctx.Err() == nil {
		began := time.Now()
		err := r.dialer.Await(ctx, server, func(conn net.Conn) {
			serving.Go(func() { r.port.Serve(ctx, conn) })
		})
		if err == nil {
			pause = shortestHiddenPause
			continue
		}
		if time.Since(began) > longestHiddenPause {
			pause = shortestHiddenPause
		}
		r.logger.Debug("keep reverse connection to server", "peer", server, "err", err)
		select {
		case <-time.After(pause/2 + rand.N(pause)):
		case <-ctx.Done():
		}
		pause = min(2*pause, longestHiddenPause)
	}
}

// behind is what others are told of it; invalid: they connect to this node.
func (r *running) behind() netip.Addr {
	if address := r.hidden.Load(); address != nil {
		return *address
	}
	return netip.Addr{}
}

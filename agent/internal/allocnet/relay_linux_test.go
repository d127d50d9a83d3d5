package allocnet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
)

// restarted has f meet a node whose agent began a moment ago and has heard of nobody. Another allocation has a network there since before.
func restarted(t *testing.T, f func(*Manager)) {
	t.Helper()
	dir, log := datadir.Dir(t.TempDir()), slog.New(slog.NewTextHandler(t.Output(), nil))
	err := agenttest.InNetns(t, func() error {
		directory, err := peers.Open(peers.Config{File: dir.Nodes(), Logger: log})
		if err != nil {
			return err
		}
		var n *Manager
		text, err := json.Marshal(cluster.Subnet{AddressRange: cluster.AddressRange{IPv4: netip.MustParsePrefix("10.64.3.0/24"), IPv6: netip.MustParsePrefix("fd64:0:0:3::/64")}})
		if err := errors.Join(err, os.WriteFile(dir.Subnet(), text, 0o600)); err != nil {
			return err
		}
		for range 2 {
			if n, err = Open(Config{Self: cluster.ID{1}, Dir: dir, Directory: directory, Endpoints: func() []cluster.Endpoint { return nil }, Logger: log}); err != nil {
				return err
			}
			defer n.Networks.Known(func(cluster.ID) bool { return false })
			n.guard.once.Do(func() { close(n.guard.known) })
			if _, err = n.Networks.Join(t.Context(), network.Spec{Alloc: cluster.ID{7}}); err != nil {
				return err
			}
		}
		f(n)
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// untilJoined calls f with a context that ends when an allocation of the node has got a network, or none got one for long.
func untilJoined(t *testing.T, n *Manager, f func(context.Context)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() {
		defer cancel()
		select {
		case <-n.joined:
		case <-ctx.Done():
			t.Error("no allocation gets a network")
		}
	})
	f(ctx)
}

// TestAnIngressGetsItsNetworkAfterARestart, at which another allocation has one and it has none. With -dev nothing is left of it.
func TestAnIngressGetsItsNetworkAfterARestart(t *testing.T) {
	for _, dev := range []bool{false, true} {
		t.Run(fmt.Sprintf("dev=%t", dev), func(t *testing.T) {
			restarted(t, func(n *Manager) {
				close(n.served)
				o := &Overlay{networks: n, cfg: OverlayConfig{
					IngressNeedsOverlay: func() bool { return true },
					RemoveOnExit:        func() bool { return dev },
				}}
				untilJoined(t, n, o.RunRelay)
				left := false
				n.Networks.Known(func(id cluster.ID) bool {
					left = left || id == relayAlloc(n.self)
					return true
				})
				if left == dev {
					t.Errorf("its network is there afterwards: %t", left)
				}
			})
		})
	}
}

// TestAStartLeavesServicesAsTheyWere until the agent has heard of the other nodes again: a table without them would cut off who calls them.
func TestAStartLeavesServicesAsTheyWere(t *testing.T) {
	restarted(t, func(n *Manager) {
		caller := network.Spec{Alloc: cluster.ID{8}, Upstreams: []network.Upstream{
			{LocalService: cluster.LocalService{ServiceName: cluster.ServiceName{Namespace: "default", Service: "db"}, At: netip.MustParseAddrPort("127.0.0.1:5432")}}}}
		untilJoined(t, n, func(ctx context.Context) {
			if _, err := n.Join(ctx, caller); !errors.Is(err, context.Canceled) || n.virtual.Load() != nil {
				t.Errorf("it starts with %v, and the kernel was told of %v", err, n.virtual.Load())
			}
		})
		n.tell()
		if _, err := n.Join(t.Context(), caller); err != nil || len(*n.virtual.Load()) != 1 {
			t.Errorf("then it starts with %v, and the kernel was told of %v", err, n.virtual.Load())
		}
	})
}

func TestWhoBecomesARelay(t *testing.T) {
	member := func(number byte, tunnel, hidden bool) cluster.Member {
		m := cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{number}, Client: true}}
		if tunnel {
			m.Tunnel = new(cluster.Tunnel)
		}
		if hidden {
			m.Behind = netip.MustParseAddr("203.0.113.1")
		}
		return m
	}
	homes := []cluster.Member{member(8, true, true), member(9, true, true)}
	free := []cluster.Member{member(1, false, false), member(2, false, false), member(3, false, false)}
	for _, c := range []struct {
		what    string
		members []cluster.Member
		waited  time.Duration
		want    []byte
	}{
		{"nobody hidden", free, time.Hour, nil},
		{"one hidden", append(free, homes[0]), time.Hour, nil},
		{"two hidden", append(free, homes...), 0, []byte{1, 2}},
		{"two hidden, and the first ones cannot", append(free, homes...), relayPatience, []byte{1, 2, 3}},
		{"two hidden, and one relay", append([]cluster.Member{member(4, true, false)}, append(free, homes...)...), 0, []byte{1}},
		{"two hidden, and two relays", append([]cluster.Member{member(4, true, false), member(5, true, false)}, append(free, homes...)...), time.Hour, nil},
	} {
		var got []byte
		for _, m := range free {
			if volunteers(m.Node, c.members, c.waited) {
				got = append(got, m.Node[0])
			}
		}
		if string(got) != string(c.want) {
			t.Errorf("%s: %v become relays, want %v", c.what, got, c.want)
		}
		if volunteers(homes[0].Node, c.members, time.Hour) {
			t.Errorf("%s: a hidden node becomes a relay", c.what)
		}
	}
}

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
	"github.com/cluster/cluster/agent/internal/jobservices"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/cluster"
)

// withRestartedManager calls f with the manager of a restarted agent that knows no peers yet. One
// allocation has a network from before the restart.
func withRestartedManager(t *testing.T, f func(*Manager)) {
	t.Helper()
	dir, log := datadir.Dir(t.TempDir()), slog.New(slog.NewTextHandler(t.Output(), nil))
	err := agenttest.InNetns(t, func() error {
		directory, err := peers.Open(peers.Config{File: dir.Nodes(), Logger: log})
		if err != nil {
			return err
		}
		var m *Manager
		text, err := json.Marshal(cluster.Subnet{AddressRange: cluster.AddressRange{IPv4: netip.MustParsePrefix("10.64.3.0/24"), IPv6: netip.MustParsePrefix("fd64:0:0:3::/64")}})
		if err := errors.Join(err, os.WriteFile(dir.Subnet(), text, 0o600)); err != nil {
			return err
		}
		for range 2 {
			if m, err = Open(Config{Self: cluster.ID{1}, Dir: dir, Directory: directory, Endpoints: func() []cluster.Endpoint { return nil }, Logger: log}); err != nil {
				return err
			}
			defer m.Networks.Known(func(cluster.ID) bool { return false })
			m.SetDeclared(jobservices.New(jobservices.Config{File: dir.DeclaredServices(), Logger: log}))
			m.policy.once.Do(func() { close(m.policy.loaded) })
			if _, err = m.Networks.Join(t.Context(), network.Spec{Alloc: cluster.ID{7}}); err != nil {
				return err
			}
		}
		f(m)
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// untilJoined calls f with a context that is canceled when an allocation joins a network, or after
// a minute.
func untilJoined(t *testing.T, m *Manager, f func(context.Context)) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() {
		defer cancel()
		select {
		case <-m.joined:
		case <-ctx.Done():
			t.Error("timed out waiting for an allocation network")
		}
	})
	f(ctx)
}

// At the restart, only another allocation has a network. With -dev, the ingress's network is
// removed on exit.
func TestIngressRejoinsOverlayAfterRestart(t *testing.T) {
	for _, dev := range []bool{false, true} {
		t.Run(fmt.Sprintf("dev=%t", dev), func(t *testing.T) {
			withRestartedManager(t, func(m *Manager) {
				close(m.servicesReady)
				o := &Overlay{networks: m, cfg: OverlayConfig{
					IngressNeedsOverlay: func() bool { return true },
					RemoveOnExit:        func() bool { return dev },
				}}
				untilJoined(t, m, o.RunRelay)
				left := false
				m.Networks.Known(func(id cluster.ID) bool {
					left = left || id == relayAllocID(m.self)
					return true
				})
				if left == dev {
					t.Errorf("network exists after shutdown = %t, want %t", left, !dev)
				}
			})
		})
	}
}

// A service table that lacks the other nodes would cut off their callers.
func TestRestartKeepsServicesUntilPeersAreKnown(t *testing.T) {
	withRestartedManager(t, func(m *Manager) {
		caller := network.Spec{Alloc: cluster.ID{8}, Upstreams: []network.Upstream{
			{LocalService: cluster.LocalService{ServiceName: cluster.ServiceName{Namespace: "default", Service: "db"}, At: netip.MustParseAddrPort("127.0.0.1:5432")}}}}
		untilJoined(t, m, func(ctx context.Context) {
			if _, err := m.Join(ctx, caller); !errors.Is(err, context.Canceled) || m.virtual.Load() != nil {
				t.Errorf("Join = %v with virtual IPs %v; want context.Canceled and none", err, m.virtual.Load())
			}
		})
		m.syncServices()
		if _, err := m.Join(t.Context(), caller); err != nil || len(*m.virtual.Load()) != 1 {
			t.Errorf("second Join = %v with virtual IPs %v; want nil and 1 entry", err, m.virtual.Load())
		}
	})
}

func TestRelayElection(t *testing.T) {
	member := func(number byte, tunnel, behindNAT bool) cluster.Member {
		m := cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{number}, Client: true}}
		if tunnel {
			m.Tunnel = new(cluster.Tunnel)
		}
		if behindNAT {
			m.Behind = netip.MustParseAddr("203.0.113.1")
		}
		return m
	}
	natted := []cluster.Member{member(8, true, true), member(9, true, true)}
	free := []cluster.Member{member(1, false, false), member(2, false, false), member(3, false, false)}
	for _, c := range []struct {
		what    string
		members []cluster.Member
		waited  time.Duration
		want    []byte
	}{
		{"none behind NAT", free, time.Hour, nil},
		{"one behind NAT", append(free, natted[0]), time.Hour, nil},
		{"two behind NAT", append(free, natted...), 0, []byte{1, 2}},
		{"two behind NAT, first candidates cannot relay", append(free, natted...), relayTurnTimeout, []byte{1, 2, 3}},
		{"two behind NAT, one relay", append([]cluster.Member{member(4, true, false)}, append(free, natted...)...), 0, []byte{1}},
		{"two behind NAT, two relays", append([]cluster.Member{member(4, true, false), member(5, true, false)}, append(free, natted...)...), time.Hour, nil},
	} {
		var got []byte
		for _, m := range free {
			if shouldRelay(m.Node, c.members, c.waited) {
				got = append(got, m.Node[0])
			}
		}
		if string(got) != string(c.want) {
			t.Errorf("%s: %v become relays, want %v", c.what, got, c.want)
		}
		if shouldRelay(natted[0].Node, c.members, time.Hour) {
			t.Errorf("%s: a node behind NAT became a relay", c.what)
		}
	}
}

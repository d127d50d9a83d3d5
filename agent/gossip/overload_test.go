package gossip

import (
	"io"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/cluster/cluster/agent/gossip/gossiptest"
	"github.com/cluster/cluster/cluster"
)

func TestExtensionFollowsOverload(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	revived := func(n int) (o overload) {
		for range n {
			o = o.withRevival(now)
		}
		return o
	}
	for name, c := range map[string]struct {
		state overload
		after time.Duration
		want  time.Duration
	}{
		"no evidence":           {overload{}, 0, 0},
		"usual lateness":        {overload{}.withLag(toleratedLag, now), 0, 0},
		"late timer":            {overload{}.withLag(120*time.Millisecond, now), 0, 2 * time.Second},
		"then a punctual one":   {overload{}.withLag(120*time.Millisecond, now).withLag(0, now), 0, 2 * time.Second},
		"one half-life later":   {overload{}.withLag(120*time.Millisecond, now), overloadHalfLife, time.Second},
		"suspended host":        {overload{}.withLag(time.Hour, now), 0, maxExtension},
		"long after suspension": {overload{}.withLag(time.Hour, now), 35 * time.Second, 0},
		"small partition":       {revived(toleratedRevivals), 0, 0},
		"many revivals":         {revived(toleratedRevivals + 5), 0, time.Second},
		"long after a storm":    {revived(100_000), 15 * time.Second, 0},
	} {
		if got := c.state.extension(now.Add(c.after)); got != c.want {
			t.Errorf("%s: the extension is %v, want %v", name, got, c.want)
		}
	}
}

// openUnsigned returns a member that is alone on its network, and accepts every signature.
func openUnsigned(t *testing.T, id cluster.ID) *Gossip {
	g, err := Open(Config{
		ID: id, Cluster: "test", Keys: [][]byte{make([]byte, keySize)}, Transport: gossiptest.New(1).Open(localAddr),
		Sign:        func([]byte) ([]byte, error) { return []byte("signature"), nil },
		Verify:      func(cluster.ID, []byte, []byte, []byte) error { return nil },
		Certificate: func() []byte { return []byte("certificate") },
	})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestOverloadedNodeRelaysUpdatesButNoFirstRecords(t *testing.T) {
	for _, overloaded := range []bool{false, true} {
		gossiptest.Bubble(t, func(t *testing.T) {
			relay, origin := openUnsigned(t, cluster.ID{1}), openUnsigned(t, cluster.ID{2})
			defer relay.shutdown()
			defer origin.shutdown()
			if overloaded {
				relay.alive.Store(100)
				relay.transport.load.state = overload{packets: 1000, at: time.Now()}.withLag(time.Second, time.Now())
			}
			for i, want := range []bool{!overloaded, true} {
				if err := origin.Publish([][]byte{{byte(i)}}); err != nil {
					t.Fatal(err)
				}
				relay.queue.Reset()
				for _, part := range origin.members[origin.config.ID].rec.partsSince(version{}) {
					relay.handleMessage(encodePart(part))
				}
				if got := relay.queue.NumQueued() > 0; got != want {
					t.Errorf("overloaded=%t: publication %d is relayed: %t, want %t", overloaded, i+1, got, want)
				}
			}
		})
	}
}

func TestOnlyMembersThatHaveNotRestartedCountAsRevived(t *testing.T) {
	for _, restarted := range []bool{false, true} {
		gossiptest.Bubble(t, func(t *testing.T) {
			g := openUnsigned(t, cluster.ID{1})
			defer g.shutdown()
			for i := range byte(2 * toleratedRevivals) {
				name, run := nameOf(cluster.ID{2, i}, remoteAddr), version{1, 1}
				g.handleNodeEvent(name, run.encodeMeta(""), true)
				if g.handleNodeEvent(name, run.encodeMeta(""), false); restarted {
					run.edition++
				}
				g.handleNodeEvent(name, run.encodeMeta(""), true)
			}
			if got := g.transport.load.extension(); (got == 0) != restarted {
				t.Errorf("restarted=%t: the extension is %v", restarted, got)
			}
		})
	}
}

// overloadedShim returns a transport with an extension of two seconds, or none.
func overloadedShim(t *testing.T, n *gossiptest.Network, at netip.AddrPort, overloaded bool) *transportShim {
	nat, inner := newTestNATRoutes(t), n.Open(at)
	nat.send = inner.WriteTo
	shim := newTransportShim(inner, nat)
	shim.start(func() {})
	if overloaded {
		shim.load.state = overload{}.withLag(120*time.Millisecond, time.Now())
		shim.load.state.packets = 10 * burstPackets
	}
	return shim
}

func TestOverloadExtendsStreamDeadlines(t *testing.T) {
	for overloaded, want := range map[bool]time.Duration{false: time.Second, true: 3 * time.Second} {
		gossiptest.Bubble(t, func(t *testing.T) {
			n := gossiptest.New(1)
			shim, silent := overloadedShim(t, n, localAddr, overloaded), overloadedShim(t, n, remoteAddr, false)
			defer silent.Shutdown()
			defer shim.Shutdown()
			start := time.Now()
			conn, err := shim.DialTimeout(remoteAddr.String(), time.Second)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Read(make([]byte, 1)); err == nil || time.Since(start).Round(time.Second) != want {
				t.Errorf("overloaded=%t: the read ended after %v with %v, want a timeout after %v", overloaded, time.Since(start), err, want)
			}
		})
	}
}

// pausingTransport counts the packets of a memberlist, and those after which it had to wait.
type pausingTransport struct {
	*transportShim
	packets, paused atomic.Int64
}

func (p *pausingTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	start := time.Now()
	sent, err := p.transportShim.WriteToAddress(b, a)
	if p.packets.Add(1); time.Since(start) > 0 {
		p.paused.Add(1)
	}
	return sent, err
}

// The packets come from memberlist itself, so this also notices a change of its format.
func TestOverloadPacesOnlyBroadcasts(t *testing.T) {
	for name, c := range map[string]struct {
		overloaded, wantPaused bool
		probe, gossip          time.Duration // 0 turns it off
	}{
		"broadcasts":                   {true, true, 0, gossipInterval},
		"broadcasts of a healthy node": {false, false, 0, gossipInterval},
		"probes that carry broadcasts": {true, false, probeInterval, 0},
	} {
		gossiptest.Bubble(t, func(t *testing.T) {
			n := gossiptest.New(1)
			defer func() { <-time.After(time.Minute) }() // Shutdown does not wait for probes and their timers
			var last *pausingTransport
			for _, at := range []netip.AddrPort{remoteAddr, localAddr} {
				last = &pausingTransport{transportShim: overloadedShim(t, n, at, c.overloaded)}
				config := memberlist.DefaultLANConfig()
				config.Name, config.Label, config.Keyring, config.Transport, config.LogOutput = at.String(), "label", last.nat.keyring, last, io.Discard
				config.ProbeInterval, config.GossipInterval, config.EnableCompression = c.probe, c.gossip, false
				list, err := memberlist.Create(config)
				if err == nil && at == localAddr {
					_, err = list.Join([]string{remoteAddr.String()})
				}
				if err != nil {
					t.Fatal(err)
				}
				defer list.Shutdown()
			}
			<-time.After(5 * time.Second)
			packets, paused := last.packets.Load(), last.paused.Load()
			if packets == 0 || c.wantPaused && paused != packets || !c.wantPaused && paused > 0 {
				t.Errorf("%s: %d of %d packets were followed by a pause", name, paused, packets)
			}
		})
	}
}

func TestSmallClusterDoesNotPaceBroadcasts(t *testing.T) {
	for members, want := range map[int64]time.Duration{3: 0, smallCluster: 0, smallCluster + 1: maxPace} {
		gossiptest.Bubble(t, func(t *testing.T) {
			g := openUnsigned(t, cluster.ID{1})
			defer g.shutdown()
			g.alive.Store(members)
			g.transport.load.state = overload{packets: 1000, at: time.Now()}.withLag(time.Second, time.Now())
			if got := g.transport.pace(); got != want {
				t.Errorf("%d members: the pace is %v, want %v", members, got, want)
			}
		})
	}
}

func TestBurstOnAContendedHostIsPaced(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	first := cpuTimes{ran: time.Second, waited: time.Minute}
	waited := func(ratio time.Duration) cpuTimes {
		return cpuTimes{first.ran + time.Millisecond, first.waited + ratio*time.Millisecond}
	}
	for name, c := range map[string]struct {
		packets  int
		from, to cpuTimes
		after    time.Duration
		want     time.Duration
	}{
		"burst on a contended host":     {200, first, waited(contendedRatio), 0, maxPace},
		"burst on a host with free CPU": {200, first, waited(1), 0, 0},
		"only probes":                   {29, first, waited(100), 0, 0},
		"after the burst":               {60, first, waited(100), overloadHalfLife, 0},
		"after the contention":          {10_000, first, waited(100), contendedFor, 0},
		"first reading":                 {200, cpuTimes{}, waited(100), 0, 0},
		"a thread has exited":           {200, waited(100), first, 0, 0},
		"system without CPU times":      {200, cpuTimes{}, cpuTimes{}, 0, 0},
	} {
		var o overload
		for range c.packets {
			o = o.withPacket(now)
		}
		if got := o.withCPUTimes(c.from, c.to, now).pace(now.Add(c.after)); got != c.want {
			t.Errorf("%s: the pace is %v, want %v", name, got, c.want)
		}
	}
}

func TestMonitorReadsCPUTimesOnlyInABurst(t *testing.T) {
	gossiptest.Bubble(t, func(t *testing.T) {
		var m overloadMonitor
		var readings atomic.Int64
		go m.run(t.Context(), func() cpuTimes {
			n := time.Duration(readings.Add(1))
			return cpuTimes{n * time.Millisecond, n * time.Second}
		})
		if <-time.After(time.Minute); readings.Load() > 0 || m.pace() > 0 {
			t.Errorf("an idle node has read the times %d times, and has a pace of %v", readings.Load(), m.pace())
		}
		for range 10 * burstPackets {
			m.notePacket()
		}
		if <-time.After(5 * time.Second); readings.Load() != 2 || m.pace() != maxPace {
			t.Errorf("after %d readings the pace is %v, want 2 and %v", readings.Load(), m.pace(), maxPace)
		}
	})
}

func TestMergedRequestGoesToTheLargestSource(t *testing.T) {
	a, b, c := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
	source, items := mergeRequests(map[cluster.ID][]fetchItem{a: {{node: a}}, b: {{node: b}, {node: cluster.ID{4}}}, c: {{node: c}}})
	if source != b || len(items) != 4 {
		t.Errorf("%v from %s, want four items from %s", items, source, b)
	}
}

func TestOneStallIsNotAnOverload(t *testing.T) {
	gossiptest.Bubble(t, func(t *testing.T) {
		for _, c := range []struct {
			members int64
			packets float64
			want    bool
		}{{100, 29, false}, {smallCluster, 1000, false}, {100, 1000, true}} {
			g := &Gossip{transport: new(transportShim)}
			g.alive.Store(c.members)
			g.transport.load.state = overload{packets: c.packets, at: time.Now()}.withLag(time.Second, time.Now())
			if g.Overloaded() != c.want {
				t.Errorf("%+v: overloaded is %t", c, !c.want)
			}
		}
	})
}

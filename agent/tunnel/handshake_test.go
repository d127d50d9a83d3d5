package tunnel

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestHandshakeWatchdogResets(t *testing.T) {
	const between = 15 * time.Second // time between reconciles
	at := netip.MustParseAddrPort("192.0.2.2:4649")
	once := func(time.Duration) time.Time { return now }
	for _, c := range []struct {
		what  string
		peer  peer
		heard func(after time.Duration) time.Time // last handshake reported by the device
		want  []time.Duration
	}{
		{"never heard", peer{endpoint: at, alive: true}, func(time.Duration) time.Time { return time.Time{} }, []time.Duration{0, between, 2 * between}},
		{"no handshake yet, and the peer initiates", peer{alive: true}, func(time.Duration) time.Time { return time.Time{} }, nil},
		{"rekeyed in time", peer{endpoint: at, alive: true}, func(d time.Duration) time.Time { return now.Add(d.Truncate(165 * time.Second)) }, nil},
		{"rekeyed while the local clock steps back", peer{endpoint: at, alive: true}, func(d time.Duration) time.Time { return now.Add(-30 * d.Truncate(2*time.Minute)) }, nil},
		{"not rekeyed", peer{endpoint: at, alive: true}, once, []time.Duration{sessionLifetime}},
		{"not rekeyed, and the peer initiates", peer{alive: true}, once, []time.Duration{sessionLifetime}},
		{"not rekeyed, and no gossip", peer{endpoint: at}, once, nil},
	} {
		g := handshakeWatchdog{}
		var got []time.Duration
		for after := time.Duration(0); after <= sessionLifetime; after += between {
			have := deviceState{peers: map[cluster.TunnelKey]peerStatus{c.peer.key: {endpoint: at, lastHandshake: c.heard(after)}}}
			changes := g.resets(have, []peer{c.peer}, sessionLifetime, now.Add(after))
			if len(changes) == 0 {
				continue
			}
			if got = append(got, after); len(changes) != 2 || !changes[0].remove || changes[1].endpoint != at {
				t.Errorf("%s: changes = %+v, want the peer removed and added again", c.what, changes)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: after %v, want %v", c.what, got, c.want)
		}
	}
}

package floating

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"
)

// TestWhoHasTheAddress plays looks of one node, a letter each: what it sees and what it does.
func TestWhoHasTheAddress(t *testing.T) {
	low, own, high := hardware{1}, hardware{2}, hardware{3}
	for _, c := range []struct {
		name       string
		begin      keeper
		rank       int
		see, wants string
	}{
		// . silence, < and > somebody with a lower or higher hardware address, x the node does not serve, z it slept before this look
		{"nobody answers", keeper{}, 0, "..........", "-----Tttt-"},
		{"the next one waits longer", keeper{}, 2, "..........", "-------Ttt"},
		{"somebody has it", keeper{}, 0, "...>..>...", "----------"},
		{"it does not serve", keeper{}, 0, "xxxxxxxxxx", "----------"},
		{"it serves no more", keeper{holds: true}, 0, "..xx.", "---L-"},
		{"it stumbles", keeper{holds: true}, 0, "..x..", "-----"},
		{"two parts of a network meet: the lower one keeps it", keeper{holds: true}, 0, ".<", "-L"},
		{"… and says so to the higher one", keeper{holds: true}, 0, ".>....", "-t----"},
		{"somebody does not listen", keeper{holds: true}, 0, ">>>>>>", "tttL--"},
		{"it slept, and another has taken it", keeper{holds: true}, 0, ".z>...", "--L---"},
		{"it slept, and nobody has", keeper{holds: true}, 0, ".z......", "----t---"},
		// d a drained node answers, D this node is drained and hears a higher address, E both are drained, n a drained node answers and this one does not serve
		{"it takes over from a drained node", keeper{}, 0, "<ddd....", "-Tttttt-"},
		{"the next one leaves that to the first", keeper{}, 1, "dd<<ddddd", "--------T"},
		{"it does not take over unless it serves", keeper{}, 0, "nnnn", "----"},
		{"a drained node gives way", keeper{holds: true}, 0, ".D", "-L"},
		{"a drained node does not take over from another", keeper{}, 0, "EEEE", "----"},
		{"another agent began with it", resume(), 0, "......", "---t--"},
	} {
		k, now, did := c.begin, time.Unix(1000, 0), ""
		for _, what := range c.see {
			now = now.Add(step)
			l := look{ready: what != 'x' && what != 'n', rank: c.rank, own: own}
			switch what {
			case '<':
				l.other = low
			case '>':
				l.other = high
			case 'd', 'n', 'E':
				l.other, l.otherDrained, l.drained = low, true, what == 'E'
			case 'D':
				l.other, l.drained = high, true
			case 'z':
				now = now.Add(time.Minute)
			}
			l.now = now
			did += map[move]string{stay: "-", take: "T", tell: "t", leave: "L"}[k.next(l)]
		}
		if did != c.wants {
			t.Errorf("%s: %s, want %s", c.name, did, c.wants)
		}
	}
}

// TestTheLastTurnComesInTime: whichever node is left takes the address within three seconds.
func TestTheLastTurnComesInTime(t *testing.T) {
	var k keeper
	for looks := 1; ; looks++ {
		if k.next(look{now: time.Unix(1000, 0).Add(time.Duration(looks) * step), ready: true, rank: lastTurn, own: hardware{2}}) == take {
			if took := time.Duration(looks) * step; took > 3*time.Second-step {
				t.Errorf("it takes %s", took)
			}
			return
		}
	}
}

// TestOneHolderInTheEnd lets nodes lose and hear each other, sleep and stop serving at random. Once all is well for a while one has the address, and it stays there.
func TestOneHolderInTheEnd(t *testing.T) {
	for seed := range uint64(300) {
		dice := rand.New(rand.NewPCG(seed, 1))
		n := 2 + dice.IntN(4)
		nodes := make([]keeper, n)
		part, ready, sleeps := make([]int, n), make([]bool, n), make([]int, n)
		now := time.Unix(1000, 0)
		round := func() (holders []int) {
			now = now.Add(step)
			had := make([]bool, n)
			for i := range nodes {
				had[i] = nodes[i].holds
			}
			for i := range nodes {
				if sleeps[i] > 0 { // its kernel answers nobody
					sleeps[i]--
					continue
				}
				l := look{now: now, ready: ready[i], rank: i, own: hardware{byte(i + 1)}}
				for j := range nodes {
					if j != i && had[j] && part[i] == part[j] && sleeps[j] == 0 && l.other == (hardware{}) {
						l.other = hardware{byte(j + 1)}
					}
				}
				nodes[i].next(l)
			}
			for i := range nodes {
				if nodes[i].holds {
					holders = append(holders, i)
				}
			}
			return holders
		}
		for range 200 {
			switch i := dice.IntN(n); dice.IntN(12) {
			case 0:
				part[i] = dice.IntN(2)
			case 1:
				ready[i] = dice.IntN(3) > 0
			case 2:
				sleeps[i] = dice.IntN(30)
			}
			round()
		}
		for i := range nodes {
			part[i], ready[i], sleeps[i] = 0, true, 0
		}
		for range int(3 * time.Second / step) {
			round()
		}
		first := fmt.Sprint(round())
		for range 100 {
			if holders := round(); len(holders) != 1 || fmt.Sprint(holders) != first {
				t.Fatalf("seed %d: holders are %v, were %s", seed, holders, first)
			}
		}
	}
}

// FuzzClaims reads any frame; those made here are understood.
func FuzzClaims(f *testing.F) {
	v4, v6, own := netip.MustParseAddr("192.0.2.9"), netip.MustParseAddr("2001:db8::9"), hardware{2, 1, 1, 1, 1, 1}
	for _, address := range []netip.Addr{v4, v6} {
		if got := claims(announce(address, own), address); got != own {
			f.Errorf("%s is announced by %v", address, got)
		}
		if got := claims(ask(address, own, hardware{}), address); got != (hardware{}) {
			f.Errorf("who asks for %s has it: %v", address, got)
		}
		f.Add(announce(address, own))
		f.Add(ask(address, own, hardware{}))
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		claims(frame, v4)
		claims(frame, v6)
	})
}

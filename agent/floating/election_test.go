package floating

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"
)

// TestElectionActions replays one node's ticks, with one character per observation and per action.
func TestElectionActions(t *testing.T) {
	low, own, high := macAddr{1}, macAddr{2}, macAddr{3}
	for _, c := range []struct {
		name       string
		begin      election
		rank       int
		see, wants string
	}{
		// . silence, < and > a claim from a lower or higher MAC address, x not ready, z suspended
		// before this tick
		{"nobody answers", election{}, 0, "..........", "-----Tttt-"},
		{"a higher rank waits longer", election{}, 2, "..........", "-------Ttt"},
		{"another node holds the address", election{}, 0, "...>..>...", "----------"},
		{"not serving", election{}, 0, "xxxxxxxxxx", "----------"},
		{"stops serving", election{holds: true}, 0, "..xx.", "---L-"},
		{"it stumbles", election{holds: true}, 0, "..x..", "-----"},
		{"two parts of a network meet: the lower one keeps it", election{holds: true}, 0, ".<", "-L"},
		{"… and says so to the higher one", election{holds: true}, 0, ".>....", "-t----"},
		{"another holder ignores the claim", election{holds: true}, 0, ">>>>>>", "tttL--"},
		{"resumed after another node took over", election{holds: true}, 0, ".z>...", "--L---"},
		{"resumed without a new holder", election{holds: true}, 0, ".z......", "----t---"},
		// d a drained node claims, D this node is drained and sees a higher address, E both are
		// drained, n a drained node claims and this one is not ready
		{"takes over from a drained node", election{}, 0, "<ddd....", "-Tttttt-"},
		{"a higher rank leaves the takeover to the lowest", election{}, 1, "dd<<ddddd", "--------T"},
		{"no takeover unless serving", election{}, 0, "nnnn", "----"},
		{"a drained node releases the address", election{holds: true}, 0, ".D", "-L"},
		{"a drained node does not take over from another", election{}, 0, "EEEE", "----"},
		{"address acquired by a previous agent", resumedElection(), 0, "......", "---t--"},
	} {
		k, now, action := c.begin, time.Unix(1000, 0), ""
		for _, what := range c.see {
			now = now.Add(tickInterval)
			l := observation{ready: what != 'x' && what != 'n', rank: c.rank, ownMAC: own}
			switch what {
			case '<':
				l.otherMAC = low
			case '>':
				l.otherMAC = high
			case 'd', 'n', 'E':
				l.otherMAC, l.otherDrained, l.drained = low, true, what == 'E'
			case 'D':
				l.otherMAC, l.drained = high, true
			case 'z':
				now = now.Add(time.Minute)
			}
			l.now = now
			action += map[vipAction]string{actionNone: "-", actionAcquire: "T", actionAnnounce: "t", actionRelease: "L"}[k.next(l)]
		}
		if action != c.wants {
			t.Errorf("%s: %s, want %s", c.name, action, c.wants)
		}
	}
}

// Whichever node remains takes the address within three seconds.
func TestLowestRankAcquiresWithinThreeSeconds(t *testing.T) {
	var k election
	for ticks := 1; ; ticks++ {
		if k.next(observation{now: time.Unix(1000, 0).Add(time.Duration(ticks) * tickInterval), ready: true, rank: maxRank, ownMAC: macAddr{2}}) == actionAcquire {
			if took := time.Duration(ticks) * tickInterval; took > 3*time.Second-tickInterval {
				t.Errorf("acquiring the address took %s, want under 3s", took)
			}
			return
		}
	}
}

// Nodes are partitioned, suspended and made unready at random. Once the faults stop, exactly one
// node holds the address and keeps it.
func TestElectionConvergesToOneHolder(t *testing.T) {
	for seed := range uint64(300) {
		rng := rand.New(rand.NewPCG(seed, 1))
		n := 2 + rng.IntN(4)
		nodes := make([]election, n)
		part, ready, sleeps := make([]int, n), make([]bool, n), make([]int, n)
		now := time.Unix(1000, 0)
		round := func() (holders []int) {
			now = now.Add(tickInterval)
			had := make([]bool, n)
			for i := range nodes {
				had[i] = nodes[i].holds
			}
			for i := range nodes {
				if sleeps[i] > 0 { // a suspended kernel does not respond
					sleeps[i]--
					continue
				}
				l := observation{now: now, ready: ready[i], rank: i, ownMAC: macAddr{byte(i + 1)}}
				for j := range nodes {
					if j != i && had[j] && part[i] == part[j] && sleeps[j] == 0 && l.otherMAC == (macAddr{}) {
						l.otherMAC = macAddr{byte(j + 1)}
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
			switch i := rng.IntN(n); rng.IntN(12) {
			case 0:
				part[i] = rng.IntN(2)
			case 1:
				ready[i] = rng.IntN(3) > 0
			case 2:
				sleeps[i] = rng.IntN(30)
			}
			round()
		}
		for i := range nodes {
			part[i], ready[i], sleeps[i] = 0, true, 0
		}
		for range int(3 * time.Second / tickInterval) {
			round()
		}
		first := fmt.Sprint(round())
		for range 100 {
			if holders := round(); len(holders) != 1 || fmt.Sprint(holders) != first {
				t.Fatalf("seed %d: holders = %v, want the single holder %s", seed, holders, first)
			}
		}
	}
}

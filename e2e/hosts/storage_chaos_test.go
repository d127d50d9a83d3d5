//go:build linux

package hosts

import (
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/timeutil"
)

var (
	chaosSeed   = flag.Uint64("chaos.seed", 1, "the seed of TestStorageChaos")
	chaosFaults = flag.Int("chaos.faults", 6, "the number of faults in TestStorageChaos")
)

// chaosFault is one step of a chaos run.
type chaosFault struct {
	kind string
	// role is the victim at the start of the round: 0 is the primary, 1 the secondary and 2 the third node.
	role int
	// pause is the time until the next fault, or the end of the round.
	pause time.Duration
}

// chaosRound is faults that overlap, and then end together.
type chaosRound struct {
	faults []chaosFault
	// recovery is the time until the next round. If it is 0, that waits for a complete recovery.
	recovery time.Duration
}

// planChaos returns rounds with that many faults in all. Each kind occurs before any is repeated.
func planChaos(seed uint64, count int) (rounds []chaosRound) {
	random := rand.New(rand.NewPCG(seed, 0))
	upTo := func(limit time.Duration) time.Duration {
		return time.Duration(1+random.Int64N(limit.Milliseconds())) * time.Millisecond
	}
	var kinds []string
	for count > 0 {
		var round chaosRound
		for range min(1+random.IntN(3), count) {
			if len(kinds) == 0 {
				kinds = slices.Sorted(maps.Keys(faults))
				random.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
			}
			round.faults = append(round.faults, chaosFault{kinds[0], []int{0, 0, 0, 0, 1, 1, 1, 2}[random.IntN(8)], upTo(8 * time.Second)})
			kinds, count = kinds[1:], count-1
		}
		round.faults[len(round.faults)-1].pause = upTo(20 * time.Second) // a failover takes about half of that
		if count > 0 && random.IntN(3) == 0 {
			round.recovery = upTo(8 * time.Second)
		}
		rounds = append(rounds, round)
	}
	return rounds
}

// TestStorageChaos injects random faults, also during failovers, resynchronizations and rebuilds. The
// seed determines the faults and their times, but not how the hosts' processes interleave.
func TestStorageChaos(t *testing.T) {
	t.Parallel()
	w := newStorageCluster(t, vm.System(*guestSystem), 3).startWorkload("-capacity 64MiB -rebuild-after 15s")
	t.Logf("to repeat this run: make storage-chaos SEED=%d FAULTS=%d", *chaosSeed, *chaosFaults)
	w.awaitPair()
	injected := 0
	for _, round := range planChaos(*chaosSeed, *chaosFaults) {
		roles := w.guestsByRole()
		for _, f := range round.faults {
			w.inject(f.kind, victimFor(f, roles))
			injected++
			timeutil.Sleep(t.Context(), f.pause)
		}
		if round.recovery == 0 {
			w.checkRecovery()
			w.logf("recovered from %d faults", injected)
		} else {
			w.heal()
			timeutil.Sleep(t.Context(), round.recovery)
		}
	}
}

// guestsByRole returns the primary, the secondary and the third guest.
func (w *workload) guestsByRole() []*guest {
	r := w.awaitReplication("the record", func(*cluster.Replication) bool { return true })
	role := map[cluster.ID]int{r.Primary: -2, r.Secondary().NodeID: -1}
	return slices.SortedStableFunc(slices.Values(w.guests), func(a, b *guest) int { return role[a.id] - role[b.id] })
}

// victimFor passes over guests that an earlier fault of the round has made unable to run commands.
func victimFor(f chaosFault, roles []*guest) *guest {
	for i := f.role; ; i++ { // a round has no more faults than there are guests
		if g := roles[i%len(roles)]; g.On() && g.guestFaults == (guestFaults{}) {
			return g
		}
	}
}

package agent

import (
	"fmt"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/pki"
)

// injectRandomEvent applies a random job change or fault. There is one partition at a time, and
// only a partition can break the quorum.
func (f *fleet) injectRandomEvent() {
	id := fmt.Sprintf("job-%d", f.rng.IntN(fleetJobs))
	n := f.nodes[f.rng.IntN(len(f.nodes))]
	switch what := f.rng.IntN(20); {
	case what < 5:
		f.register(id)
	case what < 6:
		if f.jobs[id] != nil {
			f.stop(id)
		}
	case what < 8:
		n.fakeDriver.crashRandomTask(f.rng)
	case what < 12:
		f.healAll()
		f.partitionRandomly()
	case what < 13:
		f.healAll()
	case what < 14:
		f.randomizeNetwork()
	case what < 16 && f.canLose(n):
		wholeHost := f.rng.IntN(2) == 0
		f.logEvent("crash %s, its machine %t", n.name, wholeHost)
		n.crash(wholeHost)
	case what < 18 && n.agent != nil:
		f.restart(n)
	default:
		f.startStopped()
	}
}

// healAll ends the current partition.
func (f *fleet) healAll() {
	if len(f.cut) == 0 {
		return
	}
	f.logEvent("healed")
	f.heal()
	for _, n := range f.nodes {
		if n.partitioned {
			n.partitioned = false
			if n.agent != nil {
				f.disturb(false, n)
			}
		}
	}
}

// markPartitioned records that the partition affects these nodes.
func (f *fleet) markPartitioned(nodes ...*fleetNode) {
	f.disturb(true, nodes...)
	for _, n := range nodes {
		n.partitioned = true
	}
}

// partitionRandomly cuts off a node or a group, in one or both directions, or cuts a single link.
func (f *fleet) partitionRandomly() {
	order := f.rng.Perm(len(f.nodes))
	how := f.rng.IntN(4)
	if how == 3 {
		a, b := f.nodes[order[0]], f.nodes[order[1]]
		f.logEvent("cut the link from %s to %s", a.name, b.name)
		f.cutLinks(fleetLink{a.host, b.host})
		if f.rng.IntN(2) == 0 {
			f.cutLinks(fleetLink{b.host, a.host})
			f.logEvent("and back")
		}
		f.markPartitioned(a, b) // if a third node fails, no other node can vouch for either
		return
	}
	size := 1
	if f.rng.IntN(2) == 0 {
		size += f.rng.IntN(len(f.nodes) - 1)
	}
	var group, others []*fleetNode
	for i, at := range order {
		if i < size {
			group = append(group, f.nodes[at])
		} else {
			others = append(others, f.nodes[at])
		}
	}
	f.logEvent("cut %s off from the others, how %d", nodeNames(group), how)
	if f.canElect(others) {
		f.markPartitioned(group...)
	} else {
		f.markPartitioned(f.nodes...)
	}
	for _, a := range group {
		for _, b := range others {
			if how != 1 {
				f.cutLinks(fleetLink{a.host, b.host})
			}
			if how != 2 {
				f.cutLinks(fleetLink{b.host, a.host})
			}
		}
	}
}

func nodeNames(nodes []*fleetNode) (all []string) {
	for _, n := range nodes {
		all = append(all, n.name)
	}
	return all
}

// canElect reports whether the running servers among the nodes are a quorum.
func (f *fleet) canElect(nodes []*fleetNode) bool {
	servers, running := 0, 0
	for _, n := range f.nodes {
		if n.role == pki.RoleServer {
			servers++
		}
	}
	for _, n := range nodes {
		if n.role == pki.RoleServer && n.agent != nil {
			running++
		}
	}
	return running > servers/2
}

// canLose reports whether the node may be crashed.
func (f *fleet) canLose(n *fleetNode) bool {
	var others []*fleetNode
	away := 0
	for _, other := range f.nodes {
		if other != n && other.agent != nil {
			others = append(others, other)
		}
		if other.agent == nil {
			away++
		}
	}
	return n.agent != nil && away < len(f.nodes)/3 && f.canElect(others)
}

// restart stops the agent gracefully and starts it again.
func (f *fleet) restart(n *fleetNode) {
	f.logEvent("restart %s", n.name)
	f.disturb(true, n)
	n.stop()
	f.advance(f.randomDuration(20 * time.Second))
	n.start()
	if !n.partitioned {
		f.disturb(false, n)
	}
}

// startStopped starts all agents that are not running.
func (f *fleet) startStopped() {
	for _, n := range f.nodes {
		if n.agent == nil {
			f.logEvent("%s comes back", n.name)
			n.recoverNode()
			if n.partitioned {
				f.disturb(true, n)
			}
		}
	}
}

// randomizeNetwork makes the network healthy, slow or lossy.
func (f *fleet) randomizeNetwork() {
	loss, delay := 0.0, time.Duration(0)
	switch f.rng.IntN(4) {
	case 1:
		loss = f.rng.Float64() * 0.1
	case 2:
		delay = f.randomDuration(50 * time.Millisecond)
	case 3:
		loss, delay = f.rng.Float64()*0.05, f.randomDuration(20*time.Millisecond)
	}
	f.logEvent("of all packets %.3f are lost, and they take %s", loss, delay)
	f.network.setLoss(loss)
	f.network.setDelay(delay)
}

// randomFaults returns a scenario that injects random events for the given duration.
func randomFaults(duration time.Duration) func(*fleet) {
	return func(f *fleet) {
		f.advance(30 * time.Second)
		for start := time.Now(); time.Since(start) < duration; f.advance(f.randomDuration(40 * time.Second)) {
			f.injectRandomEvent()
		}
	}
}

// fleetSize is the number of nodes in a fleet and its default simulated duration.
type fleetSize struct {
	servers, clients int
	duration         time.Duration
}

var (
	smallFleet = fleetSize{3, 1, 15 * time.Minute}
	largeFleet = fleetSize{5, 10, 5 * time.Minute}
)

// regressionSeeds are seeds that found bugs. A seed reproduces the faults and their times, but
// goroutine scheduling varies, so runs differ slightly.
var regressionSeeds = []struct {
	seed uint64
	fleetSize
	why string
}{
	{2, smallFleet, "heartbeats waited with a lock for a confirmation of leadership; Raft's connections outlived it"},
	{10, largeFleet, "with -fleet.hours=1: a node was marked down on the basis of outdated state"},
}

// TestFleetSurvivesRandomFaults injects partitions, crashes, restarts, packet loss and job changes.
// Use -fleet.seed to try other seeds.
func TestFleetSurvivesRandomFaults(t *testing.T) {
	testhost.Slow(t)
	fleets := append(regressionSeeds, regressionSeeds[:0:0]...)
	sizes := []fleetSize{smallFleet, largeFleet}
	if testing.Short() && *fleetSeed == 0 { // `make test-all` runs the others
		fleets, sizes = fleets[:1], nil
	}
	for _, size := range sizes {
		fleets = append(fleets, regressionSeeds[0])
		last := &fleets[len(fleets)-1]
		last.seed, last.fleetSize = 7, size
	}
	if *fleetSeed != 0 {
		fleets = fleets[len(fleets)-2:]
	}
	for _, fleet := range fleets {
		seed, duration := fleet.seed, fleet.duration
		if *fleetSeed != 0 {
			seed = *fleetSeed
		}
		if *fleetHours != 0 {
			duration = time.Duration(*fleetHours * float64(time.Hour))
		}
		t.Run(fmt.Sprintf("%d servers and %d clients, seed %d", fleet.servers, fleet.clients, seed), func(t *testing.T) {
			runFleet(t, seed, fleet.servers, fleet.clients, randomFaults(duration))
		})
	}
}

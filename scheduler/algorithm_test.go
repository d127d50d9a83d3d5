package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// nominalGroup reserves what a Compose service without reservations does.
const nominalGroup = "app cpu=50 memory=64 driver=docker"

func newSpreadSim(nodes ...string) *clusterSim {
	c := newClusterSim()
	c.config.SchedulerAlgorithm = cluster.AlgorithmSpread
	for _, node := range nodes {
		c.addNode(strings.Fields(node))
	}
	return c
}

// addNominal adds one allocation of another job for each letter of nodes.
func (c *clusterSim) addNominal(nodes string) {
	for _, node := range nodes {
		c.addOther([]string{fmt.Sprint("other", len(c.others)), string(node), "50", "cpu=50", "memory=64"})
	}
}

// chosenNodes returns the names of the nodes on which the input's job is placed.
func chosenNodes(in Input) (names string) {
	for _, place := range Schedule(in).Places {
		names += in.node(place.NodeID).Name
	}
	return names
}

func TestSpreadPlacesNominalServicesByNodeSize(t *testing.T) {
	for want, nodes := range map[string][]string{
		"abcabcabcabc":    {"a", "b", "c"},
		"bbbbabbbbabbbba": {"a memory=4000 cpu=4000", "b memory=16001 cpu=16001"},
		"babbabbabbababb": {"a memory=4000", "b memory=16000"}, // the CPUs are equal
	} {
		c, got := newSpreadSim(nodes...), ""
		c.setJob("service / " + nominalGroup)
		for range want {
			node := chosenNodes(c.input(c.newEval()))
			c.addNominal(node)
			got += node
		}
		if got != want {
			t.Errorf("nodes %q are chosen in the order %s, want %s", nodes, got, want)
		}
	}
}

func TestUpdateStaysOnItsNodeWithSpread(t *testing.T) {
	for name, test := range map[string]struct{ before, after, lowOnMemory, want string }{
		"static port":               {before: "static=http:80", want: "a"},
		"surge":                     {before: "service=web", want: "a"},
		"surge with a spread":       {before: "service=web spread=node.unique.name", want: "a"},
		"canary":                    {before: "service=web canary=1", want: "a"},
		"new affinity":              {before: "static=http:80", after: "affinity=node.unique.name|=|b|50", want: "b"},
		"replicas on one node":      {before: "service=web count=2", want: "b"},
		"low on memory":             {before: "static=http:80", lowOnMemory: "a", want: "a"},
		"low on memory for a surge": {before: "service=web", lowOnMemory: "a", want: "b"},
	} {
		c := newSpreadSim("a")
		c.setJob("service / " + nominalGroup + " " + test.before)
		c.plan(c.newEval())
		c.runAgents()
		c.runAgents()
		c.watch()
		c.addNode([]string{"b"})
		c.addNominal("aaa")
		c.setJob("service / " + nominalGroup + " command=v1 " + test.before + " " + test.after)
		if got := chosenNodes(withLowMemory(c, test.lowOnMemory, -1)); got != test.want {
			t.Errorf("%s: the update goes to node %q, want %s", name, got, test.want)
		}
	}
}

// withLowMemory returns an input in which the job has that memory_hard_limit, and the nodes whose names
// are letters of low are low on memory.
func withLowMemory(c *clusterSim, low string, limit int) Input {
	c.job.TaskGroups[0].Tasks[0].Config["memory_hard_limit"] = limit
	in := c.input(c.newEval())
	for i := range in.Nodes {
		in.Nodes[i].LowOnMemory = strings.Contains(low, in.Nodes[i].Name)
	}
	return in
}

func TestUnreservedMemoryAvoidsNodesThatAreLowOnIt(t *testing.T) {
	for _, algorithm := range []string{cluster.AlgorithmBinpack, cluster.AlgorithmSpread} {
		for _, test := range []struct {
			low   string
			limit int
			want  string
		}{{"", -1, "ab"}, {"a", -1, "bb"}, {"a", 512, "bb"}, {"a", 0, "ab"}, {"ab", -1, "ab"}} {
			c := newSpreadSim("a", "b")
			c.config.SchedulerAlgorithm = algorithm
			c.setJob("service / " + nominalGroup + " count=2")
			if got := chosenNodes(withLowMemory(c, test.low, test.limit)); got != test.want {
				t.Errorf("%s, %+v: placed on %q", algorithm, test, got)
			}
		}
	}
}

func TestRebalanceWithSpreadMovesNominalServices(t *testing.T) {
	for _, test := range []struct {
		algorithm, others, lowOnMemory string
		moves                          int
	}{
		{cluster.AlgorithmSpread, "a", "", 1},
		{cluster.AlgorithmSpread, "aaaabbb", "", 1},
		{cluster.AlgorithmSpread, "", "", 0},
		{cluster.AlgorithmSpread, "aaabbb", "", 0},
		{cluster.AlgorithmSpread, "aaa", "b", 0},
		{cluster.AlgorithmBinpack, "aaa", "", 0},
	} {
		c := newSpreadSim("a")
		c.config.SchedulerAlgorithm = test.algorithm
		c.setJob("service / " + nominalGroup)
		c.plan(c.newEval())
		c.runAgents()
		c.runAgents()
		c.watch()
		c.addNode([]string{"b", "memory=4010"})
		c.addNominal(test.others)
		if moves, stays := Moves(withLowMemory(c, test.lowOnMemory, -1)); len(moves) != test.moves || len(stays) > 0 {
			t.Errorf("%+v: moves = %+v, stays = %v", test, moves, stays)
		}
	}
}

func TestSpreadVolumeFollowsMemoryNotFreeSpace(t *testing.T) {
	for want, nodes := range map[string][]string{
		"bacbac":     {"a", "b disk=900000", "c"},
		"bbbbabbbba": {"a disk=900000", "b memory=16001"},
		"bbb":        {"a disk=900 unique.storage.bytestotal=100000000000", "b"},
	} {
		c, got := newSpreadSim(nodes...), ""
		for _, n := range c.nodes {
			n.Attributes[cluster.AttributeDynamicVolumes] = "1"
		}
		for i := range want {
			v := &cluster.Volume{Name: fmt.Sprint("data", i)}
			n, err := SpreadVolume(v, slices.Clone(c.nodes), c.volumes)
			if err != nil {
				t.Fatal(err)
			}
			v.NodeID, c.volumes, got = n.ID, append(c.volumes, v), got+n.Name
		}
		if got != want {
			t.Errorf("nodes %q are chosen in the order %s, want %s", nodes, got, want)
		}
	}
}

package arbiter

import (
	"flag"
	"fmt"
	"slices"
	"testing"

	"github.com/cluster/cluster/cluster"
)

var deepFaults = flag.Int("faults", 0, "run the slow explorations with this many faults; 3 needs about 2 GB")

var hostNames = map[int]string{-1: "servers", 0: "A", 1: "B", 2: "C"}

// search visits every world that is reachable with a limited number of faults, fewest first.
type search struct {
	*model
	worlds  []world
	parents []int32
	numbers map[world]int32
}

// explore returns the search, and the first violation with the events that lead to it, or "".
func explore(m *model, faults int) (s *search, violation string) {
	s = &search{model: m, numbers: map[world]int32{}}
	s.add(new(m.start()), -1)
	expand := func(i int, fault bool) {
		m.successors(new(s.worlds[i]), func(e event, next *world) {
			if e.violation != "" {
				violation = fmt.Sprintf("%s:\n%s%s: %s", e.violation, s.trace(i), hostNames[e.host], e.name)
			} else if e.fault == fault {
				s.add(next, i)
			}
		})
	}
	for first := 0; violation == "" && first < len(s.worlds); faults-- {
		end := first
		for ; end < len(s.worlds) && violation == ""; end++ {
			expand(end, false)
		}
		for i := first; i < end && faults > 0 && violation == ""; i++ {
			expand(i, true)
		}
		first = end
	}
	return s, violation
}

func (s *search) add(w *world, parent int) {
	if _, known := s.numbers[*w]; !known {
		s.numbers[*w] = int32(len(s.worlds))
		s.worlds, s.parents = append(s.worlds, *w), append(s.parents, int32(parent))
	}
}

func (s *search) trace(i int) string {
	parent, line := int(s.parents[i]), ""
	if parent < 0 {
		return ""
	}
	s.successors(new(s.worlds[parent]), func(e event, next *world) {
		if *next == s.worlds[i] && e.name != "decides" {
			line = hostNames[e.host] + ": " + e.name + "\n"
		}
	})
	return s.trace(parent) + line
}

// stuck returns the first world that cannot become healthy once the faults stop, or -1. A world in
// which a replica has lost its storage needs a rebuild, and does not count.
func (s *search) stuck() int {
	sources, heals := make([][]int32, len(s.worlds)), make([]bool, len(s.worlds))
	var queue []int32
	for i := range s.worlds {
		s.successors(&s.worlds[i], func(e event, next *world) {
			if !e.fault {
				j := s.numbers[*next]
				sources[j] = append(sources[j], int32(i))
			}
		})
		if heals[i] = s.healthy(&s.worlds[i]) || s.lacksStorage(&s.worlds[i]); heals[i] {
			queue = append(queue, int32(i))
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		for _, i := range sources[queue[0]] {
			if !heals[i] {
				heals[i], queue = true, append(queue, i)
			}
		}
	}
	return slices.Index(heals, false)
}

func (m *model) healthy(w *world) bool {
	r := m.records[w.record]
	i := int(r.Primary[0] - 1)
	_, local := m.view(w, i)
	peer := w.hosts.linked(&w.hosts[i])
	return r.Redundant() && Usable(r, idOf(i), local) && local.Disk == cluster.DiskUpToDate && peer != nil && peer.disk == upToDate
}

func (m *model) lacksStorage(w *world) bool {
	return slices.ContainsFunc(m.records[w.record].Replicas, func(replica cluster.Replica) bool {
		return replica.State != cluster.ReplicaNew && w.hosts[replica.ID[0]-1].metadata == unknown
	})
}

func checkModel(t *testing.T, m *model, faults int) {
	t.Helper()
	s, violation := explore(m, faults)
	if violation != "" {
		t.Fatal(violation)
	}
	t.Logf("%d states", len(s.worlds))
	if i := s.stuck(); i >= 0 {
		t.Fatalf("the volume never becomes healthy after:\n%s%+v\n%+v", s.trace(i), s.worlds[i], s.records[s.worlds[i].record])
	}
}

func TestExplore(t *testing.T) {
	t.Run("creation", func(t *testing.T) { checkModel(t, &model{creation: true}, 1) })
	t.Run("pair", func(t *testing.T) { checkModel(t, &model{}, 2) })
	t.Run("rebuilds and restores", func(t *testing.T) { checkModel(t, &model{rebuilds: true, restores: true}, 1) })
}

func TestExploreDeeply(t *testing.T) {
	if *deepFaults == 0 {
		t.Skip("needs -faults")
	}
	checkModel(t, &model{creation: true}, *deepFaults)
	checkModel(t, &model{}, *deepFaults+1)
	checkModel(t, &model{rebuilds: true, restores: true}, *deepFaults)
}

package scheduler

import "github.com/cluster/cluster/cluster"

// affinity scores nodes for a group: the sum of the weights of the matching affinities, divided by
// the sum of all weights.
type affinity struct {
	rules       []affinityRule
	totalWeight float64            // sum of the absolute weights
	classes     map[string]float64 // sum of the non-unique matching weights, by computed class
}

// affinityRule is one compiled affinity.
type affinityRule struct {
	weight float64
	unique bool // the result can differ within a node class
	meets  func(*cluster.Node) bool
}

// newAffinity collects the affinities of the job, group and tasks. It returns nil if there are
// none.
func newAffinity(j *cluster.Job, g *cluster.TaskGroup) *affinity {
	a := &affinity{classes: map[string]float64{}}
	add := func(all []cluster.Affinity) {
		for _, one := range all {
			c := cluster.Constraint{LTarget: one.LTarget, RTarget: one.RTarget, Operand: one.Operand}
			a.rules = append(a.rules, affinityRule{float64(one.Weight), c.Unique(), c.Matcher()})
			a.totalWeight += max(float64(one.Weight), -float64(one.Weight))
		}
	}
	add(j.Affinities)
	add(g.Affinities)
	for i := range g.Tasks {
		add(g.Tasks[i].Affinities)
	}
	if a.totalWeight == 0 {
		return nil
	}
	return a
}

// score returns a value from -1 to 1, where 0 is neutral.
func (a *affinity) score(n *cluster.Node) float64 {
	shared, known := a.classes[n.ComputedClass]
	if !known || n.ComputedClass == "" {
		shared = a.sum(n, false)
		if n.ComputedClass != "" {
			a.classes[n.ComputedClass] = shared
		}
	}
	return (shared + a.sum(n, true)) / a.totalWeight
}

func (a *affinity) sum(n *cluster.Node, unique bool) (total float64) {
	for i := range a.rules {
		if w := &a.rules[i]; w.unique == unique && w.meets(n) {
			total += w.weight
		}
	}
	return total
}

package cluster

import "cmp"

// How the scheduler chooses among nodes that fit.
const (
	AlgorithmBinpack = "binpack" // the fullest first, so that others stay free for what needs much
	AlgorithmSpread  = "spread"  // the emptiest first
)

// SchedulerConfig is how jobs are placed, in the whole cluster. The zero value is that of a cluster in which nobody has said anything.
type SchedulerConfig struct {
	SchedulerAlgorithm            string // AlgorithmBinpack if it is empty
	MemoryOversubscriptionEnabled bool   // whether memory_max has an effect
	CreateIndex                   uint64
	ModifyIndex                   uint64
}

// PoolSchedulerConfig is what a node pool has its jobs placed by, where it is not as in the whole cluster.
type PoolSchedulerConfig struct {
	// SchedulerAlgorithm is binpack (the fullest node first) or spread (the emptiest).
	SchedulerAlgorithm string `hcl:"scheduler_algorithm"`
	// MemoryOversubscriptionEnabled says whether memory_max has an effect.
	MemoryOversubscriptionEnabled *bool `hcl:"memory_oversubscription_enabled"`
}

// Empty reports whether all is as in the whole cluster.
func (c *PoolSchedulerConfig) Empty() bool { return c == nil || *c == PoolSchedulerConfig{} }

// In is how jobs of a node pool are placed. pool may be nil.
func (c SchedulerConfig) In(pool *NodePool) SchedulerConfig {
	if pool == nil || pool.SchedulerConfiguration == nil {
		return c
	}
	own := pool.SchedulerConfiguration
	c.SchedulerAlgorithm = cmp.Or(own.SchedulerAlgorithm, c.SchedulerAlgorithm)
	if own.MemoryOversubscriptionEnabled != nil {
		c.MemoryOversubscriptionEnabled = *own.MemoryOversubscriptionEnabled
	}
	return c
}

// CheckAlgorithm refuses what is no way of choosing among nodes. The empty text is the usual one.
func CheckAlgorithm(name string) error {
	switch name {
	case "", AlgorithmBinpack, AlgorithmSpread:
		return nil
	}
	return Errorf(CodeInvalid, "unknown scheduler algorithm %s: expected %q (fullest node first) or %q (emptiest node first)", quote(name), AlgorithmBinpack, AlgorithmSpread)
}

package cluster

import "cmp"

// Scheduler algorithms, which choose among feasible nodes.
const (
	AlgorithmBinpack = "binpack" // bin packing: the fullest node first, keeping others free for large allocations
	AlgorithmSpread  = "spread"  // the emptiest node first
)

// SchedulerConfig is the cluster-wide scheduler configuration. The zero value is that of a cluster
// that was bootstrapped by 0.4.0 or earlier; a newer one stores AlgorithmSpread.
type SchedulerConfig struct {
	SchedulerAlgorithm            string           // empty means AlgorithmBinpack
	MemoryOversubscriptionEnabled bool             // whether memory_max has an effect
	PauseEvalBroker               bool             `json:",omitempty"` // no evaluation is scheduled
	PreemptionConfig              PreemptionConfig `json:",omitzero"`
	CreateIndex                   uint64
	ModifyIndex                   uint64
}

// BrokerPausedAdvice ends the messages about work that waits because of PauseEvalBroker.
const BrokerPausedAdvice = "the eval broker is paused: resume it with `cluster operator scheduler set-config -pause-eval-broker=false`"

// PoolSchedulerConfig overrides the cluster's scheduler configuration for a node pool.
type PoolSchedulerConfig struct {
	// SchedulerAlgorithm is binpack (the fullest node first) or spread (the emptiest).
	SchedulerAlgorithm string `hcl:"scheduler_algorithm"`
	// MemoryOversubscriptionEnabled specifies whether memory_max has an effect.
	MemoryOversubscriptionEnabled *bool `hcl:"memory_oversubscription_enabled"`
}

// Empty reports whether the configuration overrides nothing.
func (c *PoolSchedulerConfig) Empty() bool { return c == nil || *c == PoolSchedulerConfig{} }

// In returns the effective configuration for a node pool, which can be nil.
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

// CheckAlgorithm returns an error for an unknown scheduler algorithm. "" selects the default.
func CheckAlgorithm(name string) error {
	switch name {
	case "", AlgorithmBinpack, AlgorithmSpread:
		return nil
	}
	return Errorf(CodeInvalid, "unknown scheduler algorithm %s: expected %q (fullest node first) or %q (emptiest node first)", quote(name), AlgorithmBinpack, AlgorithmSpread)
}

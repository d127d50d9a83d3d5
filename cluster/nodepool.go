package cluster

// NodePool is a set of nodes that jobs select by name. Each node's configuration names its pool.
// DefaultNodePool, AllNodePool and every pool that a node names always exist.
type NodePool struct {
	Name        string            `hcl:"name,label"` // 1 to 128 letters, digits, dashes and underscores
	Description string            `hcl:"description"`
	Meta        map[string]string `hcl:"meta"`
	// SchedulerConfiguration overrides the cluster's scheduler configuration. It can be nil.
	SchedulerConfiguration *PoolSchedulerConfig `hcl:"scheduler_config,block"`
	CreateIndex            uint64
	ModifyIndex            uint64
}

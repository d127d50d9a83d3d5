package state

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// metaNodePool is the key of a fact that holds what people wrote about a node pool, with its name.
const metaNodePool = "node_pool/"

// NodePools goes through what people wrote about node pools, by name. Pools that only nodes name are not there.
func (sn *Snapshot) NodePools() ([]*cluster.NodePool, error) {
	var all []*cluster.NodePool
	for key := range sn.Metas(metaNodePool) {
		pool, index, err := readMeta[cluster.NodePool](&sn.stateData, key)
		if err != nil {
			return nil, err
		}
		if pool.ModifyIndex = index; pool.CreateIndex == 0 {
			pool.CreateIndex = index
		}
		pool.Name = strings.TrimPrefix(key, metaNodePool)
		all = append(all, pool)
	}
	return all, nil
}

// PutNodePool is the change that stores what people write about a node pool.
func (sn *Snapshot) PutNodePool(pool *cluster.NodePool) (MetaSwap, error) {
	text, err := json.Marshal(pool)
	return MetaSwap{Key: metaNodePool + pool.Name, Old: sn.Meta(metaNodePool + pool.Name), New: text}, err
}

// DropNodePool is the change that forgets it.
func (sn *Snapshot) DropNodePool(name string) MetaSwap {
	return MetaSwap{Key: metaNodePool + name, Old: sn.Meta(metaNodePool + name)}
}

// metaScheduler is the key of a fact that holds how jobs are placed.
const metaScheduler = "scheduler"

// SchedulerConfig is how jobs are placed in the whole cluster, zero but for its indexes if nobody has said.
func (sn *Snapshot) SchedulerConfig() (cluster.SchedulerConfig, error) {
	config, index, err := readMeta[cluster.SchedulerConfig](&sn.stateData, metaScheduler)
	if config == nil || err != nil {
		return cluster.SchedulerConfig{}, err
	}
	config.CreateIndex, config.ModifyIndex = cmp.Or(config.CreateIndex, index), index
	return *config, nil
}

// SchedulerConfigOf is how the jobs of a node pool are placed. Settings that a newer server wrote, and that cannot be read here, are as if there were none.
func (sn *Snapshot) SchedulerConfigOf(pool string) cluster.SchedulerConfig {
	config, _ := sn.SchedulerConfig()
	own, _, _ := readMeta[cluster.NodePool](&sn.stateData, metaNodePool+pool)
	return config.In(own)
}

// PutSchedulerConfig is the change that stores how jobs are placed.
func (sn *Snapshot) PutSchedulerConfig(config cluster.SchedulerConfig) (MetaSwap, error) {
	text, err := json.Marshal(config)
	return MetaSwap{Key: metaScheduler, Old: sn.Meta(metaScheduler), New: text}, err
}

// SchedulerConfigKey is what to wait for where the settings are told.
func SchedulerConfigKey() Key { return MetaKey(metaScheduler) }

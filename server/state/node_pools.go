// This file stores node pools and the scheduler configuration.

package state

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// NodePools returns the defined node pools, by name. Pools that are only named by nodes are not
// included.
func (sn *Snapshot) NodePools() ([]*cluster.NodePool, error) {
	var all []*cluster.NodePool
	for key := range sn.Metas(metakey.NodePoolPrefix) {
		pool, index, err := readMeta[cluster.NodePool](&sn.stateData, key)
		if err != nil {
			return nil, err
		}
		if pool.ModifyIndex = index; pool.CreateIndex == 0 {
			pool.CreateIndex = index
		}
		pool.Name = strings.TrimPrefix(key, metakey.NodePoolPrefix)
		all = append(all, pool)
	}
	return all, nil
}

// PutNodePool returns the change that stores a node pool definition.
func (sn *Snapshot) PutNodePool(pool *cluster.NodePool) (MetaSwap, error) {
	text, err := json.Marshal(pool)
	return MetaSwap{Key: metakey.NodePoolPrefix + pool.Name, Old: sn.Meta(metakey.NodePoolPrefix + pool.Name), New: text}, err
}

// DropNodePool returns the change that deletes a node pool definition.
func (sn *Snapshot) DropNodePool(name string) MetaSwap {
	return MetaSwap{Key: metakey.NodePoolPrefix + name, Old: sn.Meta(metakey.NodePoolPrefix + name)}
}

// SchedulerConfig returns the cluster-wide scheduler configuration, or the zero value if none was
// set.
func (sn *Snapshot) SchedulerConfig() (cluster.SchedulerConfig, error) {
	config, index, err := readMeta[cluster.SchedulerConfig](&sn.stateData, metakey.Scheduler)
	if config == nil || err != nil {
		return cluster.SchedulerConfig{}, err
	}
	config.CreateIndex, config.ModifyIndex = cmp.Or(config.CreateIndex, index), index
	return *config, nil
}

// SchedulerConfigOf returns the scheduler configuration of a node pool. Settings from a newer
// server that cannot be decoded count as unset.
func (sn *Snapshot) SchedulerConfigOf(pool string) cluster.SchedulerConfig {
	config, _ := sn.SchedulerConfig()
	own, _, _ := readMeta[cluster.NodePool](&sn.stateData, metakey.NodePoolPrefix+pool)
	return config.In(own)
}

// SpreadsVolumes reports whether the new volumes of a node pool follow the spread algorithm. "" stands
// for the default pool.
func (sn *Snapshot) SpreadsVolumes(pool string) bool {
	return sn.SchedulerConfigOf(cmp.Or(pool, cluster.DefaultNodePool)).SchedulerAlgorithm == cluster.AlgorithmSpread
}

// IsEvalBrokerPaused reports whether an operator has paused scheduling.
func (sn *Snapshot) IsEvalBrokerPaused() bool {
	config, _ := sn.SchedulerConfig()
	return config.PauseEvalBroker
}

// PutSchedulerConfig returns the change that stores the scheduler configuration.
func (sn *Snapshot) PutSchedulerConfig(config cluster.SchedulerConfig) (MetaSwap, error) {
	text, err := json.Marshal(config)
	return MetaSwap{Key: metakey.Scheduler, Old: sn.Meta(metakey.Scheduler), New: text}, err
}

// SchedulerConfigIndex returns the index of the last change of the scheduler configuration, or 0.
func (sn *Snapshot) SchedulerConfigIndex() uint64 { return sn.MetaIndex(metakey.Scheduler) }

// SchedulerConfigKey returns the watch key for the scheduler configuration.
func SchedulerConfigKey() Key { return MetaKey(metakey.Scheduler) }

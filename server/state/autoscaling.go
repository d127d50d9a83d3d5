package state

import (
	"cmp"
	"encoding/json"

	"github.com/cluster/cluster/cluster"
)

// metaAutoscaling is the key of a fact that holds whether the cluster changes counts by itself.
const metaAutoscaling = "autoscaling"

// Autoscaling is whether the cluster changes counts by itself, zero if nobody has said.
func (sn *Snapshot) Autoscaling() (cluster.AutoscalingConfig, error) {
	config, index, err := readMeta[cluster.AutoscalingConfig](&sn.stateData, metaAutoscaling)
	if config == nil || err != nil {
		return cluster.AutoscalingConfig{}, err
	}
	config.CreateIndex, config.ModifyIndex = cmp.Or(config.CreateIndex, index), index
	return *config, nil
}

// PutAutoscaling is the change that stores it.
func (sn *Snapshot) PutAutoscaling(config cluster.AutoscalingConfig) (MetaSwap, error) {
	text, err := json.Marshal(config)
	return MetaSwap{Key: metaAutoscaling, Old: sn.Meta(metaAutoscaling), New: text}, err
}

// AutoscalingKey is what to wait for where it is told.
func AutoscalingKey() Key { return MetaKey(metaAutoscaling) }

// This file stores the autoscaling configuration.

package state

import (
	"cmp"
	"encoding/json"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// Autoscaling returns the autoscaling configuration, or the zero value if none was set.
func (sn *Snapshot) Autoscaling() (cluster.AutoscalingConfig, error) {
	config, index, err := readMeta[cluster.AutoscalingConfig](&sn.stateData, metakey.Autoscaling)
	if config == nil || err != nil {
		return cluster.AutoscalingConfig{}, err
	}
	config.CreateIndex, config.ModifyIndex = cmp.Or(config.CreateIndex, index), index
	return *config, nil
}

// PutAutoscaling returns the change that stores the autoscaling configuration.
func (sn *Snapshot) PutAutoscaling(config cluster.AutoscalingConfig) (MetaSwap, error) {
	text, err := json.Marshal(config)
	return MetaSwap{Key: metakey.Autoscaling, Old: sn.Meta(metakey.Autoscaling), New: text}, err
}

// AutoscalingKey returns the watch key for the autoscaling configuration.
func AutoscalingKey() Key { return MetaKey(metakey.Autoscaling) }

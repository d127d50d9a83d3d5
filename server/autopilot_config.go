// This file stores the configuration of autopilot.

package server

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// MetaAutopilot is the meta key of the autopilot configuration, an api.AutopilotConfig.
const MetaAutopilot = metakey.Autopilot

// maxStabilizationTime limits how long a cluster can be made to wait for a new voter.
const maxStabilizationTime = time.Hour

// minDeadClientTimeout is longer than a reboot takes.
const minDeadClientTimeout = 10 * time.Minute

// defaultAutopilotConfig applies until an operator changes it.
var defaultAutopilotConfig = api.AutopilotConfig{
	CleanupDeadServers: true, LastContactThreshold: api.TextDuration(raftTimeout), MaxTrailingLogs: 500,
}

// AutopilotConfig returns the configuration of autopilot.
func AutopilotConfig(sn *state.Snapshot) (api.AutopilotConfig, error) {
	config, _, err := readMeta[api.AutopilotConfig](sn, MetaAutopilot)
	if config == nil || err != nil {
		return defaultAutopilotConfig, err
	}
	config.ModifyIndex = sn.MetaIndex(MetaAutopilot)
	config.CreateIndex = cmp.Or(config.CreateIndex, config.ModifyIndex)
	return *config, nil
}

// PutAutopilotConfig validates the configuration and returns the change that stores it.
func PutAutopilotConfig(sn *state.Snapshot, config api.AutopilotConfig) (state.MetaSwap, error) {
	if problem := autopilotConfigProblem(config); problem != "" {
		return state.MetaSwap{}, cluster.Errorf(cluster.CodeInvalid, "configure autopilot: %s", problem)
	}
	old, err := AutopilotConfig(sn)
	if err != nil {
		return state.MetaSwap{}, err
	}
	config.CreateIndex, config.ModifyIndex = old.CreateIndex, 0
	text, err := json.Marshal(config)
	return state.MetaSwap{Key: MetaAutopilot, Old: sn.Meta(MetaAutopilot), New: text}, err
}

func autopilotConfigProblem(c api.AutopilotConfig) string {
	switch {
	case c.EnableRedundancyZones || c.DisableUpgradeMigration || c.EnableCustomUpgrades:
		return "redundancy zones and upgrade migrations are features of Nomad Enterprise: set EnableRedundancyZones, DisableUpgradeMigration and EnableCustomUpgrades to false"
	case c.LastContactThreshold <= 0:
		return "LastContactThreshold must be positive"
	case c.MaxTrailingLogs == 0:
		return "MaxTrailingLogs must be at least 1"
	case c.ServerStabilizationTime < 0 || time.Duration(c.ServerStabilizationTime) > maxStabilizationTime:
		return "ServerStabilizationTime must be between 0s and 1h"
	case c.DeadClientTimeout != 0 && time.Duration(c.DeadClientTimeout) < minDeadClientTimeout:
		return "DeadClientTimeout (-dead-client-timeout) must be at least 10m, so that a reboot does not remove a client, or 0s to keep all clients"
	case c.MinQuorum > maxVoters:
		return fmt.Sprintf("MinQuorum must be at most %d, the maximum number of voters", maxVoters)
	}
	return ""
}

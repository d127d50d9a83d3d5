// This file adds the attributes that follow from a driver's optional interfaces to its fingerprint.

package work

import (
	"maps"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// withCapabilities adds the attributes that tell the scheduler whether the driver can mount volumes
// and join allocation networks.
func withCapabilities(state cluster.DriverState, d driver.Driver) cluster.DriverState {
	if !state.Detected {
		return state
	}
	attributes := map[string]string{}
	if m, ok := d.(driver.VolumeMounter); ok && m.Attaches() == nil {
		attributes[cluster.AttributeVolumes] = "1"
	}
	if j, ok := d.(driver.NetworkJoiner); !ok || j.Networks() != nil {
		attributes[cluster.AttributeJoinsNetworks] = "false"
	}
	maps.Copy(attributes, state.Attributes)
	state.Attributes = attributes
	return state
}

// aliasState returns the fingerprint for another name of the primary driver. It refers to that
// driver's attributes, and repeats only the one that constraints on volumes use.
func aliasState(state cluster.DriverState, primary string) cluster.DriverState {
	attributes := map[string]string{cluster.AttributeAliasOf: primary}
	if value := state.Attributes[cluster.AttributeVolumes]; value != "" {
		attributes[cluster.AttributeVolumes] = value
	}
	state.Attributes = attributes
	return state
}

// This file connects the node to host fingerprinting.

package work

import (
	"net/netip"

	"github.com/cluster/cluster/agent/work/internal/fingerprint"
)

// fingerprintConfig returns the settings that host fingerprinting needs.
func (c Config) fingerprintConfig() fingerprint.Config {
	return fingerprint.Config{
		Name: c.Name, Datacenter: c.Datacenter, NodePool: c.NodePool, NodeClass: c.NodeClass,
		Meta: c.Meta, Attributes: c.Attributes, HTTPAddr: c.HTTPAddr, TLSEnabled: c.TLSEnabled, AllocDir: c.AllocDir,
		Total: c.Total, MemoryLimit: c.MemoryLimit, Reserved: c.Reserved, ReservedCores: c.ReservedCores,
		Address: c.Address, ReservedPorts: c.ReservedPorts, MinDynamicPort: c.MinDynamicPort, MaxDynamicPort: c.MaxDynamicPort,
		HostNetworks: c.HostNetworks, Routes: c.Routes, Interfaces: c.interfaces, BridgeNetworks: c.Networks != nil,
		Volumes: c.Volumes, DynamicVolumes: c.VolumeDir != "",
	}
}

// CoreMHz returns the MHz that one core counts for: its maximum frequency or, if total is not 0,
// its share of that configured total. A host that reports no frequency is assumed to have 1 GHz.
func CoreMHz(total int) int { return fingerprint.CoreMHz(total) }

// RouteAddress returns the source address of the host's default route, or 127.0.0.1 if there is
// none.
func RouteAddress() string { return fingerprint.RouteAddress() }

// SourceAddress returns the source address that the host would use to reach to, or the zero Addr if
// there is no route. It sends no packets.
func SourceAddress(to netip.Addr) netip.Addr { return fingerprint.SourceAddress(to) }

package network

import (
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// Able is the former name of [CheckSupport].
//
// Deprecated: Use [CheckSupport].
func Able() error {
	return CheckSupport()
}

// Made is the former name of [Network].
//
// Deprecated: Use [Network].
type Made = Network

// Virtual is the former name of [ServiceVIP].
//
// Deprecated: Use [ServiceVIP].
type Virtual = ServiceVIP

// Lose is the former name of [Networks.FlushConntrack].
//
// Deprecated: Use [Networks.FlushConntrack].
func (n *Networks) Lose(addresses []netip.Prefix) error {
	return n.FlushConntrack(addresses)
}

// Guard is the former name of [Networks.SetPolicy].
//
// Deprecated: Use [Networks.SetPolicy].
func (n *Networks) Guard(policy *cluster.NetworkPolicy) {
	n.SetPolicy(policy)
}

// Serve is the former name of [Networks.SetServices].
//
// Deprecated: Use [Networks.SetServices].
func (n *Networks) Serve(services []ServiceVIP) {
	n.SetServices(services)
}

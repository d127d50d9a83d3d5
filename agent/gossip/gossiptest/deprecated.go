package gossiptest

import "net/netip"

// Lose is the former name of [Network.SetLoss].
//
// Deprecated: Use [Network.SetLoss].
func (n *Network) Lose(share float64) {
	n.SetLoss(share)
}

// Mute is the former name of [Network.BlockUDP].
//
// Deprecated: Use [Network.BlockUDP].
func (n *Network) Mute(a netip.AddrPort) {
	n.BlockUDP(a)
}

// Hide is the former name of [Network.PutBehindNAT].
//
// Deprecated: Use [Network.PutBehindNAT].
func (n *Network) Hide(a, seen netip.AddrPort) {
	n.PutBehindNAT(a, seen)
}

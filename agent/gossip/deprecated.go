package gossip

import "net/netip"

// Hidden is the former name of [Gossip.BehindNAT].
//
// Deprecated: Use [Gossip.BehindNAT].
func (g *Gossip) Hidden() (at netip.AddrPort, behindNAT bool) {
	return g.BehindNAT()
}

// Unheard is the former name of [Gossip.UDPBlocked].
//
// Deprecated: Use [Gossip.UDPBlocked].
func (g *Gossip) Unheard() bool {
	return g.UDPBlocked()
}

// Twins is the former name of [Gossip.DuplicateHints].
//
// Deprecated: Use [Gossip.DuplicateHints].
func (g *Gossip) Twins() []string {
	return g.DuplicateHints()
}

// Answer is the former name of [Gossip.HandleFetch].
//
// Deprecated: Use [Gossip.HandleFetch].
func (g *Gossip) Answer(request []byte) ([]byte, error) {
	return g.HandleFetch(request)
}

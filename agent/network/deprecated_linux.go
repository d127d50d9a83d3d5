package network

import "net/netip"

// Inside is the former name of [InNamespace].
//
// Deprecated: Use [InNamespace].
func Inside(namespace string, f func() error) error {
	return InNamespace(namespace, f)
}

// Rehearse is the former name of [DryRun].
//
// Deprecated: Use [DryRun].
func Rehearse(dir string, own netip.Addr, f func(*Networks) error) (err error) {
	return DryRun(dir, own, f)
}

// Lacks is the former name of [Networks.NftablesError].
//
// Deprecated: Use [Networks.NftablesError].
func (n *Networks) Lacks() error {
	return n.NftablesError()
}

// Obstacles is the former name of [Networks.FirewallProblems].
//
// Deprecated: Use [Networks.FirewallProblems].
func (n *Networks) Obstacles() (all []string, err error) {
	return n.FirewallProblems()
}

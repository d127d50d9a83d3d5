// This file records on the node that a firewall blocks its bridge networks.

package fingerprint

import (
	"maps"

	"github.com/cluster/cluster/cluster"
)

// WithFirewallWarning returns the node with the warning, or without one if it is "", and whether
// that is a change.
func WithFirewallWarning(n *cluster.Node, warning string) (*cluster.Node, bool) {
	if n.Attributes[cluster.AttributeFirewallWarning] == warning {
		return n, false
	}
	next := *n
	next.Attributes = maps.Clone(n.Attributes)
	if next.Attributes[cluster.AttributeFirewallWarning] = warning; warning == "" {
		delete(next.Attributes, cluster.AttributeFirewallWarning)
	}
	return &next, true
}

// This file updates a single attribute of the node.

package fingerprint

import (
	"maps"

	"github.com/cluster/cluster/cluster"
)

// WithAttribute returns the node with the attribute, or without it if value is "", and whether that is a
// change.
func WithAttribute(n *cluster.Node, key, value string) (*cluster.Node, bool) {
	if n.Attributes[key] == value {
		return n, false
	}
	next := *n
	next.Attributes = maps.Clone(n.Attributes)
	if next.Attributes[key] = value; value == "" {
		delete(next.Attributes, key)
	}
	return &next, true
}

// Package datadir defines the layout of the agent's data directory. It stores the node ID, detects
// that the directory was copied or moved, and archives the state of a node that left its cluster.
package datadir

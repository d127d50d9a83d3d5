// Package advertise selects the addresses that a node advertises to other nodes, and detects when
// the host's address changes.
package advertise

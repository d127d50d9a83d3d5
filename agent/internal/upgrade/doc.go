// Package upgrade implements the node's side of `cluster upgrade`: it receives a new binary,
// replaces the running one, and rolls back if the node does not become healthy.
package upgrade

// Package fleet runs a cluster of real agents on the hosts of a lan.LAN, for tests and benchmarks.
//
// Each host has its own directory, with the agent's data directory in "data". The agent's API
// listens on the host's loopback address and on a Unix socket, which stays reachable during a
// partition.
package fleet

// Package reachability detects whether other nodes can connect to this one. It reports firewall
// problems, detects NAT, and keeps reverse connections to the servers for a node behind NAT.
package reachability

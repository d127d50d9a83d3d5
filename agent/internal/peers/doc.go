// Package peers tracks the other nodes of the cluster: their addresses, roles and services as
// gossip reports them, cached on disk. It also selects a server by latency and forwards requests to
// other nodes.
package peers

// Package nodedns runs the node's DNS server: it opens the sockets, keeps them open across agent
// restarts, and chooses the addresses at which containers query it.
package nodedns

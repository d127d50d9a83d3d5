// Package link implements RPC connections between nodes: node identities (certificate and key on
// disk), the multiplexed listener on port 4647, dialing by node ID, heartbeats and joining.
//
// All connections use mutual TLS 1.3 with certificates from the cluster's CA. Only a joining node
// has no such certificate. Addresses and host names prove nothing; the node ID in the certificate
// does.
package link

// The ALPN protocols of port 4647. A new version of a protocol gets a new name, and the old one
// stays.
const (
	ProtocolRaft  = "raft/1"   // Raft, between servers
	ProtocolHTTP1 = "http/1.1" // the API, for every node
	ProtocolBeat  = "beat/1"   // heartbeats from nodes to servers, one byte each way
	ProtocolBack  = "back/1"   // a reverse connection from a node behind NAT to a server
	ProtocolVia   = "via/1"    // to a server, which relays the connection to a node behind NAT
	ProtocolJoin  = "join/1"   // joining and certificate renewal, for peers without a valid certificate
)

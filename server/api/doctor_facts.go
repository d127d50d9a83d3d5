// This file implements the facts that `cluster doctor` gathers from each node.

package api

import (
	"context"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// NodeFactsRead measures a node's host and its connections to some other nodes. It works on every
// member, and leaves no changes behind.
var NodeFactsRead = Route{Method: "GET", Path: "/v1/client/facts", Needs: ReadNode, Kind: OnNode, Global: true}

// The probes of [NodeFactsRead] that a caller can skip, because they write to the disk or send
// packets.
const (
	ProbeFsync    = "fsync"
	ProbePeers    = "peers"
	ProbeResolver = "resolver"
)

// NodeFacts are a node's measurements, without a verdict.
type NodeFacts struct {
	Version        string
	Server, Client bool
	// Started and Finished are the node's clock before and after the measurements.
	Started, Finished time.Time

	Disks      []DiskFacts   // the file systems of the data directory and of writable volumes
	Fsync      time.Duration // the median of some small writes; 0 if skipped or failed
	FsyncError string        `json:",omitempty"`

	MissingCgroups []string `json:",omitempty"` // controllers
	ContainerError string   `json:",omitempty"` // why the docker driver cannot start containers
	Firewalls      []string `json:",omitempty"` // firewalls that drop allocation traffic, each with a remedy
	UsesBridge     bool     // allocations use bridge networks

	BlockedEntryPoints []BlockedEntryPoint `json:",omitempty"`

	// NeedrestartStopsTasks is true if needrestart may restart the supervisor's unit.
	NeedrestartStopsTasks bool `json:",omitempty"`

	Resolvers []ResolverFacts // nil if skipped, and empty if the host has none
	Ports     []PortFacts

	NodeCertificateExpires time.Time
	APICertificateExpires  time.Time `json:",omitzero"` // of tls.cert_file; zero without one

	// DiskFailure and VolumeFailures are as in cluster.Node.
	DiskFailure    *cluster.DiskFailure    `json:",omitempty"`
	VolumeFailures []cluster.VolumeFailure `json:",omitempty"`

	// ReplicationObstacle says why the node cannot hold replicas of volumes, and what to do.
	ReplicationObstacle string `json:",omitempty"`
	Replicas            int    `json:",omitempty"` // the number of replicas on its disks
	// KernelsWithoutDRBD describes the installed kernels on which the node could not use its replicas.
	KernelsWithoutDRBD []string `json:",omitempty"`
	// ReplicasUnreserved is true if its file system does not reserve the space of its replicas.
	ReplicasUnreserved bool `json:",omitempty"`
}

// BlockedEntryPoint is an entry point of the ingress that a host firewall blocks.
type BlockedEntryPoint struct {
	EntryPoint string
	Firewall   string // such as "ufw"
	Command    string // opens the port
	Partial    bool   // the firewall accepts some addresses or interfaces on all ports
}

// DiskFacts describes one file system.
type DiskFacts struct {
	Path                    string
	TotalBytes, FreeBytes   int64
	TotalInodes, FreeInodes int64 // 0 if the file system has no fixed number
}

// ResolverFacts is the result of a query to one of the host's DNS resolvers.
type ResolverFacts struct {
	Address string
	Error   string `json:",omitempty"`
}

// PortFacts is the result of a probe from the node to a port of another node.
type PortFacts struct {
	Node     cluster.ID
	Purpose  string // "RPC", "gossip" or "WireGuard"
	Protocol string // "TCP" or "UDP"
	Port     uint16
	Error    string `json:",omitempty"`
	// MTU is the size of the largest IP packet that arrived, if that is less than WantedMTU, the
	// size of the tunnel's packets. Otherwise both are 0.
	MTU, WantedMTU int `json:",omitempty"`
}

// NodeFacts has a node take its measurements, except the probes in skip. That takes some seconds if
// packets are dropped. Nodes and servers of version 0.2.0 return a not-found error.
func (c *Client) NodeFacts(ctx context.Context, node cluster.ID, skip ...string) (*NodeFacts, error) {
	q := Query{}.with("node_id", node.String())
	if len(skip) > 0 {
		q = q.with("skip", strings.Join(skip, ","))
	}
	out, _, err := read[*NodeFacts](ctx, c, NodeFactsRead.Path, q)
	return out, err
}

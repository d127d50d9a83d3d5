package api

import (
	"cmp"
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The routes for operating the servers.
var (
	RaftConfiguration = Route{Method: "GET", Path: "/v1/operator/raft/configuration", Needs: ReadAgent, Global: true}
	RaftPeerRemove    = Route{Method: "DELETE", Path: "/v1/operator/raft/peer", Needs: Trust, Kind: Write, Global: true}
	RaftTransfer      = Route{Method: "PUT", Path: "/v1/operator/raft/transfer-leadership", Needs: Trust, Kind: Write, Global: true}
	RecoverBegin      = Route{Method: "PUT", Path: "/v1/operator/recovery", Needs: Trust, Kind: Local, Global: true}
	AgentCluster      = Route{Method: "GET", Path: "/v1/agent/cluster", Needs: ReadAgent, Kind: Local, Global: true}
	AgentLeave        = Route{Method: "PUT", Path: "/v1/agent/leave", Needs: Trust, Kind: Local, Global: true}
)

func operatorRoutes() []Route {
	return []Route{RaftConfiguration, RaftPeerRemove, RaftTransfer, RecoverBegin, AgentCluster, AgentLeave}
}

// RaftServers is the Raft configuration.
type RaftServers struct {
	Servers []RaftServer
	Index   uint64 // of the last configuration change
}

// RaftServer is a Raft peer.
type RaftServer struct {
	ID           cluster.ID
	Node         string // its name
	Address      string
	Leader       bool
	Voter        bool
	RaftProtocol string
}

// TransferResponse names the old and the new leader.
type TransferResponse struct {
	From RaftTarget
	To   RaftTarget
	Noop bool // the target is already the leader
	Err  *string
}

// RaftTarget identifies a Raft peer.
type RaftTarget struct{ ID, Address string }

// ClusterView is one agent's view of the cluster, from gossip and from the servers that it reaches.
// It needs neither a leader nor a server.
type ClusterView struct {
	Node       cluster.ID // of the responding agent
	Name       string
	Server     bool // the agent is a server
	Leader     cluster.ID
	Epoch      uint64       // the newest that is known
	Servers    []ServerView // sorted by name
	Nodes      int          // known to gossip, except those that left
	NodesAlive int
	Conflicts  []string // messages about node IDs that two hosts claimed since the agent started
	Namesakes  []string // messages about live nodes with the same name
	Unreached  []string `json:",omitempty"` // messages about unreachable nodes and blocked packets
	Unfit      []string `json:",omitempty"` // messages about servers that cannot join or have lost required data
	// tasks of the agent's node that cannot start without a server, one sentence each
	Waiting   []string `json:",omitempty"`
	Authority []byte   `json:",omitempty"` // SHA-256 of the CA's public key, which identifies the cluster's servers
}

// ServerView is a server as an agent sees it.
type ServerView struct {
	ID       cluster.ID
	Name     string
	Address  string // the last known RPC address
	HTTPS    string `json:",omitempty"` // host:port of the API for remote callers, or ""
	Status   string // alive, failed or left; unknown if gossip has not seen it
	Since    time.Time
	Version  string
	Restarts bool  // it announced a restart
	Copy     *Copy // the status of its state; nil if it is unreachable
	Err      string
}

// Copy is the status of one server's replica of the state.
type Copy struct {
	Epoch     uint64
	LastIndex uint64    // of its last log entry
	LastTerm  uint64    // of that entry
	LastAt    time.Time // the time of that entry; zero if unknown
	Heard     time.Time // the last contact with a leader; zero if none since its start
	Leader    cluster.ID
	Voters    []cluster.ID
	Outdated  bool   // it knows of a newer epoch and rejects all requests
	Disk      string `json:",omitempty"` // why it cannot write its Raft log; "" if it can
	Rejoining bool   `json:",omitempty"` // it has lost its Raft data, and needs a leader to rejoin
}

// Compare orders replicas by recency. It is negative if c is older than o.
func (c *Copy) Compare(o *Copy) int {
	return cmp.Or(cmp.Compare(c.Epoch, o.Epoch), cmp.Compare(c.LastTerm, o.LastTerm), cmp.Compare(c.LastIndex, o.LastIndex))
}

// RecoverRequest recovers the cluster from one server's state.
type RecoverRequest struct {
	Server cluster.ID // becomes the only voter
	Older  bool       // proceed even if another server has newer state
}

// RecoverResponse identifies the started recovery.
type RecoverResponse struct {
	Server cluster.ID
	Epoch  uint64
}

// LeaveRequest asks an agent to leave the cluster permanently.
type LeaveRequest struct {
	Check bool // only check whether it may leave
	Force bool // even if it is the last server, has a volume's only current replica, or no server confirms it
}

// RaftConfiguration lists the Raft peers.
func (c *Client) RaftConfiguration(ctx context.Context, q Query) (*RaftServers, error) {
	out, _, err := read[*RaftServers](ctx, c, RaftConfiguration.Path, q)
	return out, err
}

// RemoveRaftPeer removes a server from the Raft configuration.
func (c *Client) RemoveRaftPeer(ctx context.Context, id cluster.ID) error {
	return c.remove(ctx, RaftPeerRemove.Path, Query{}.with("id", id.String()))
}

// TransferLeadership makes another server the leader. If id is "", the leader chooses.
func (c *Client) TransferLeadership(ctx context.Context, id string) (*TransferResponse, error) {
	q := Query{}
	if id != "" {
		q = q.with("id", id)
	}
	return put[TransferResponse](ctx, c, RaftTransfer.Path, q, nil)
}

// ClusterView returns the agent's view of the cluster. It needs no server.
func (c *Client) ClusterView(ctx context.Context) (*ClusterView, error) {
	out, _, err := read[*ClusterView](ctx, c, AgentCluster.Path, Query{})
	return out, err
}

// Recover recovers the cluster from one server's state. That server restarts after it responds.
func (c *Client) Recover(ctx context.Context, req RecoverRequest) (*RecoverResponse, error) {
	return put[RecoverResponse](ctx, c, RecoverBegin.Path, Query{}, req)
}

// Leave makes the agent leave the cluster permanently. It returns before the agent exits.
func (c *Client) Leave(ctx context.Context, req LeaveRequest) error {
	return c.write(ctx, AgentLeave.Path, Query{}, req)
}

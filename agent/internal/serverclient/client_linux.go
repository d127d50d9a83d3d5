// This file implements heartbeats and the client's other requests to the servers.

package serverclient

import (
	"context"
	"crypto/rand"
	"io"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// Config configures a [Client].
type Config struct {
	API     *api.Client // the API of this process, authenticated as this node
	Self    cluster.ID
	Servers func() []cluster.ID                    // all servers, including this node if it is one
	Beater  func(cluster.ID) *link.HeartbeatClient // creates the heartbeat connection to a server
	// LocalHeartbeat renews a lease with the server in this process. It is nil if there is none.
	LocalHeartbeat func(context.Context, cluster.ID) (link.HeartbeatReply, error)
	// OnIngress gets the cluster's ingress settings with each response about allocations. It may be nil.
	OnIngress func(api.IngressSettings)
}

// Client implements [work.ServerClient]. Requests for the leader go through this process's API, which
// forwards them. Heartbeats go to the leader every second, and to the followers less often so that
// a new leader knows the leases. While the leader does not respond, the followers are asked to
// relay them.
type Client struct {
	client         *api.Client
	self           cluster.ID
	localHeartbeat heartbeatFunc       // nil if this process has no server
	servers        func() []cluster.ID // includes this node if it is a server
	newBeater      func(cluster.ID) *link.HeartbeatClient
	onIngress      func(api.IngressSettings)

	process  string // see api.RequestOrder
	requests atomic.Uint64

	inFlight   sync.WaitGroup // heartbeats being sent
	ineligible atomic.Bool    // as in the latest response about allocations
	muted      atomic.Bool    // another host has this node's ID: report nothing

	mu     sync.Mutex // guards the fields below
	conns  map[cluster.ID]*heartbeatConn
	leader cluster.ID // the server that last responded as leader; zero if none
	status string     // the node status from the leader; empty while no server responds
}

// heartbeatFunc renews a lease with the server in this process.
type heartbeatFunc func(context.Context, cluster.ID) (link.HeartbeatReply, error)

// heartbeatConn is the heartbeat connection to one server.
type heartbeatConn struct {
	beater *link.HeartbeatClient
	busy   bool      // a heartbeat is in flight; guarded by Client.mu
	due    time.Time // of the next heartbeat to a follower; guarded by Client.mu
}

var _ work.ServerClient = (*Client)(nil)

const (
	// maxHeartbeatServers limits the servers that get heartbeats. It equals the maximum number of
	// voters.
	maxHeartbeatServers = 5
	// followerInterval is the time between heartbeats to a follower. A new leader consults gossip
	// and other nodes before it declares a node down whose last heartbeat is that old.
	followerInterval = 5 * time.Second
)

// New returns a client, which must be closed.
func New(c Config) *Client {
	return &Client{client: c.API, self: c.Self, localHeartbeat: c.LocalHeartbeat, servers: c.Servers, newBeater: c.Beater, onIngress: c.OnIngress, process: rand.Text()}
}

// API returns [Config.API].
func (c *Client) API() *api.Client { return c.client }

// Volumes returns the client for volume migration.
func (c *Client) Volumes() VolumeClient { return VolumeClient{c.client} }

// Mute makes all further calls of Report fail, because another host has this node's ID.
func (c *Client) Mute() { c.muted.Store(true) }

// Status returns the node status that the leader last reported, or "" while no server responds.
func (c *Client) Status() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status
}

// Leader returns the server that last responded directly as the leader, or zero.
func (c *Client) Leader() cluster.ID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader
}

// Eligibility returns the node's scheduling eligibility as the servers last reported it.
func (c *Client) Eligibility() string {
	if c.ineligible.Load() {
		return cluster.NodeIneligible
	}
	return cluster.NodeEligible
}

// Register registers the node with the servers.
func (c *Client) Register(ctx context.Context, node *cluster.Node) error {
	_, err := c.client.Put(ctx, api.SelfRegister.URL(node.ID.String()), api.Query{}, api.SelfRegisterRequest{Node: node, Order: c.nextOrder()}, nil)
	return err
}

func (c *Client) nextOrder() api.RequestOrder {
	return api.RequestOrder{Process: c.process, Number: c.requests.Add(1)}
}

// Allocations runs a blocking query for the allocations assigned to the node.
func (c *Client) Allocations(ctx context.Context, node cluster.ID, epoch, index uint64) (work.Assignments, error) {
	resp, err := c.client.OwnAllocations(ctx, node, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
	if err != nil {
		return work.Assignments{}, err
	}
	c.ineligible.Store(resp.Ineligible)
	if resp.Ingress != nil && c.onIngress != nil {
		c.onIngress(*resp.Ingress)
	}
	return work.Assignments{Epoch: resp.Epoch, Index: resp.Index, IDs: resp.IDs, Changed: resp.Changed, Standby: resp.Standby}, nil
}

// Lookups runs a blocking query for the data that the node's tasks look up.
func (c *Client) Lookups(ctx context.Context, node cluster.ID, epoch, index uint64, tasks []cluster.TaskLookups) (work.LookupResults, error) {
	resp, err := c.client.Lookups(ctx, node, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}}, tasks)
	if err != nil {
		return work.LookupResults{}, err
	}
	return work.LookupResults{Epoch: resp.Epoch, Index: resp.Index, Tasks: resp.Tasks}, nil
}

// Turn waits until it is the allocation's turn to restart. It passes what it is waiting for to
// onWait.
func (c *Client) Turn(ctx context.Context, node, alloc cluster.ID, onWait func(what string)) error {
	const pollInterval = 5 * time.Second // to check whether earlier allocations have been healthy long enough
	var index uint64
	for {
		resp, err := c.client.RestartSlot(ctx, node, alloc, api.Query{Index: index, Wait: pollInterval})
		if err != nil || resp.WaitsFor == "" {
			return err
		}
		onWait(resp.WaitsFor)
		index = resp.Index
	}
}

// Forebears returns the previous allocations that alloc replaces.
func (c *Client) Forebears(ctx context.Context, node, alloc cluster.ID, index uint64) ([]cluster.PreviousAlloc, uint64, error) {
	resp, err := c.client.PreviousAllocs(ctx, node, alloc, api.Query{Index: index, Wait: 5 * time.Second}) // node changes do not wake the query
	if err != nil {
		return nil, 0, err
	}
	return resp.Line, resp.Index, nil
}

// Heritage streams the data that a stopped allocation leaves to its replacement. A node up to 0.4.0
// ignores the request for holes and hard links, and sends plain files.
func (c *Client) Heritage(ctx context.Context, alloc cluster.ID) (io.ReadCloser, error) {
	return c.client.Stream(ctx, api.AllocSnapshot.URL(alloc.String()), api.Query{Params: url.Values{"exact": {"true"}}})
}

// Report sends allocation status updates to the servers.
func (c *Client) Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error {
	if c.muted.Load() {
		return cluster.Errorf(cluster.CodeUnavailable, "report allocations: another host has this node's ID and runs them")
	}
	_, err := c.client.Put(ctx, api.SelfReport.URL(node.String()), api.Query{}, api.SelfReportRequest{Allocs: updates, Order: c.nextOrder()}, nil)
	return err
}

// heartbeatResult is one server's response to a heartbeat.
type heartbeatResult struct {
	server   cluster.ID
	standing link.HeartbeatReply
	err      error
}

// Heartbeat renews the node's lease with the leader and with the followers that are due. If the
// leader did not respond last time, it contacts all servers and asks them to relay. It returns as
// soon as it has the leader's response, direct or relayed, or when all requests have finished.
func (c *Client) Heartbeat(ctx context.Context, node cluster.ID) (work.NodeStatus, error) {
	results, sent := c.sendHeartbeats(ctx, node)
	best, err := c.collectResults(ctx, results, sent)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
		c.leader, c.status = cluster.ID{}, ""
	case best.Leader:
		c.status = best.Status
	default:
		c.leader = cluster.ID{}
	}
	return best, err
}

// collectResults reads results until one comes from the leader.
func (c *Client) collectResults(ctx context.Context, results <-chan heartbeatResult, sent int) (best work.NodeStatus, err error) {
	err = cluster.Errorf(cluster.CodeUnavailable, "renew lease: no known servers")
	answered := false
	for range sent {
		select {
		case result := <-results:
			switch {
			case result.err != nil:
				if !answered {
					err = result.err
				}
			case result.standing.Leader:
				if result.standing.Unknown {
					return best, cluster.Errorf(cluster.CodeNotFound, "renew lease: this node is not registered with the servers")
				}
				return work.NodeStatus{Status: result.standing.Status, Leader: true}, nil
			default:
				best, answered, err = work.NodeStatus{Status: result.standing.Status}, true, nil
			}
		case <-ctx.Done():
			return best, ctx.Err()
		}
	}
	return best, err
}

// sendHeartbeats starts a heartbeat to each server that is due.
func (c *Client) sendHeartbeats(ctx context.Context, node cluster.ID) (results <-chan heartbeatResult, sent int) {
	servers := c.servers()
	servers = servers[:min(len(servers), maxHeartbeatServers)]
	out := make(chan heartbeatResult, len(servers))
	relay := c.isLeaderless()
	for _, id := range servers {
		conn := c.acquire(id, time.Now())
		if conn == nil {
			continue
		}
		sent++
		c.inFlight.Go(func() { // bounded by the heartbeat timeout; at most one is in flight per server
			standing, err := c.renew(context.WithoutCancel(ctx), heartbeatPath{id, conn, relay}, node)
			c.release(conn, id, err == nil && standing.Leader && !standing.Passed)
			out <- heartbeatResult{id, standing, err}
		})
	}
	c.prune(servers)
	return out, sent
}

// heartbeatPath is the route of one heartbeat.
type heartbeatPath struct {
	server cluster.ID
	conn   *heartbeatConn
	relay  bool // ask the server to relay it to the leader
}

func (c *Client) renew(ctx context.Context, to heartbeatPath, node cluster.ID) (link.HeartbeatReply, error) {
	if to.server != c.self {
		return to.conn.beater.Beat(ctx, to.relay)
	}
	if c.localHeartbeat == nil {
		return link.HeartbeatReply{}, cluster.Errorf(cluster.CodeUnavailable, "renew lease: this agent's server is not running")
	}
	return c.localHeartbeat(ctx, node)
}

// acquire reserves the connection to a server. It returns nil if a heartbeat is in flight or none
// is due.
func (c *Client) acquire(id cluster.ID, now time.Time) *heartbeatConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	conn := c.conns[id]
	if conn == nil {
		conn = &heartbeatConn{beater: c.newBeater(id)}
		if c.conns == nil {
			c.conns = map[cluster.ID]*heartbeatConn{}
		}
		c.conns[id] = conn
	}
	if conn.busy || !c.leader.IsZero() && c.leader != id && now.Before(conn.due) {
		return nil
	}
	conn.busy, conn.due = true, now.Add(followerInterval)
	return conn
}

// release frees the connection after a heartbeat. A leader is recorded even if it responded late,
// so that it gets the next heartbeat.
func (c *Client) release(conn *heartbeatConn, server cluster.ID, isLeader bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	conn.busy = false
	if isLeader {
		c.leader = server
	}
}

// isLeaderless reports whether the leader is unknown or did not respond last time.
func (c *Client) isLeaderless() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader.IsZero()
}

// prune closes the connections to nodes that are no longer servers.
func (c *Client) prune(servers []cluster.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, conn := range c.conns {
		if !conn.busy && !slices.Contains(servers, id) {
			conn.beater.Close()
			delete(c.conns, id)
		}
	}
}

// Close waits for heartbeats in flight and closes the connections. Heartbeat must not be called
// afterwards.
func (c *Client) Close() {
	c.inFlight.Wait()
	for _, conn := range c.conns {
		conn.beater.Close()
	}
}

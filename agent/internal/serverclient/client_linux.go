package serverclient

import (
	"context"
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
	Servers func() []cluster.ID           // all servers, including this node if it is one
	Beater  func(cluster.ID) *link.Beater // creates the heartbeat connection to a server
	// LocalHeartbeat renews a lease with the server in this process. It is nil if there is none.
	LocalHeartbeat func(context.Context, cluster.ID) (link.Standing, error)
}

// Client is the servers as the agent sees them. What needs the leader goes through this process's API, which knows the way.
// Leases are renewed with the leader every second, and with the others now and then, so that a new leader knows them. While the
// leader does not answer, the others are asked to pass it on.
type Client struct {
	client         *api.Client         // of this process
	self           cluster.ID          // this node
	localHeartbeat heartbeatFunc       // of the server in this process; nil if there is none
	servers        func() []cluster.ID // all of them, this node too if it is one
	newBeater      func(cluster.ID) *link.Beater

	inFlight sync.WaitGroup // of heartbeats on their way
	muted    atomic.Bool    // the node's ID is another's: nothing is reported

	mu     sync.Mutex // guards what follows
	conns  map[cluster.ID]*heartbeatConn
	leader cluster.ID // who said last that it leads; zero: nobody
	status string     // what the leader said last of the node's status; "" while no server answers
}

// heartbeatFunc renews a lease with the server in this process.
type heartbeatFunc func(context.Context, cluster.ID) (link.Standing, error)

// heartbeatConn is the way to one server for heartbeats.
type heartbeatConn struct {
	beater *link.Beater
	busy   bool      // a heartbeat is on its way; under control.mu
	due    time.Time // for one if the server does not lead; under control.mu
}

var _ work.Control = (*Client)(nil)

const (
	// maxHeartbeatServers is how many servers are told that the node lives: as many as vote.
	maxHeartbeatServers = 5
	// followerInterval is between two heartbeats to a server that does not lead. One that begins to lead asks gossip and other nodes
	// before it believes that a node which it heard of so long ago is gone.
	followerInterval = 5 * time.Second
)

// New returns a client, which must be closed.
func New(c Config) *Client {
	return &Client{client: c.API, self: c.Self, localHeartbeat: c.LocalHeartbeat, servers: c.Servers, newBeater: c.Beater}
}

// API returns [Config.API].
func (c *Client) API() *api.Client { return c.client }

// Volumes returns the client for volume migration.
func (c *Client) Volumes() VolumeClient { return VolumeClient{c.client} }

// Mute makes all further calls of Report fail, because another host has this node's ID.
func (c *Client) Mute() { c.muted.Store(true) }

// Status is what the servers said last of the node's status, "" while none answers.
func (c *Client) Status() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status
}

// Register says what the node is.
func (c *Client) Register(ctx context.Context, node *cluster.Node) error {
	_, err := c.client.RegisterSelf(ctx, node)
	return err
}

// Allocations waits for what the servers want of the node.
func (c *Client) Allocations(ctx context.Context, node cluster.ID, epoch, index uint64) (work.Assignments, error) {
	resp, err := c.client.OwnAllocations(ctx, node, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
	if err != nil {
		return work.Assignments{}, err
	}
	return work.Assignments{Epoch: resp.Epoch, Index: resp.Index, IDs: resp.IDs, Changed: resp.Changed, Standby: resp.Standby}, nil
}

// Lookups answers what the node's tasks look up.
func (c *Client) Lookups(ctx context.Context, node cluster.ID, epoch, index uint64, tasks []cluster.TaskLookups) (work.Findings, error) {
	resp, err := c.client.Lookups(ctx, node, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}}, tasks)
	if err != nil {
		return work.Findings{}, err
	}
	return work.Findings{Epoch: resp.Epoch, Index: resp.Index, Tasks: resp.Tasks}, nil
}

// Turn waits for the turn of an allocation to be started anew.
func (c *Client) Turn(ctx context.Context, node, alloc cluster.ID, onWait func(what string)) error {
	const pollInterval = 5 * time.Second // between two looks whether those before are well for long enough
	var index uint64
	for {
		resp, err := c.client.Turn(ctx, node, alloc, api.Query{Index: index, Wait: pollInterval})
		if err != nil || resp.WaitsFor == "" {
			return err
		}
		onWait(resp.WaitsFor)
		index = resp.Index
	}
}

// Forebears are the instances that one of the node replaces.
func (c *Client) Forebears(ctx context.Context, node, alloc cluster.ID, index uint64) ([]cluster.Forebear, uint64, error) {
	resp, err := c.client.Forebears(ctx, node, alloc, api.Query{Index: index, Wait: 5 * time.Second}) // nodes change too, without waking anybody
	if err != nil {
		return nil, 0, err
	}
	return resp.Line, resp.Index, nil
}

// Heritage is what an instance that has ended leaves.
func (c *Client) Heritage(ctx context.Context, alloc cluster.ID) (io.ReadCloser, error) {
	return c.client.Stream(ctx, api.AllocSnapshot.URL(alloc.String()), api.Query{})
}

// Report says what became of allocations.
func (c *Client) Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error {
	if c.muted.Load() {
		return cluster.Errorf(cluster.CodeUnavailable, "report allocations: another host has this node's ID and runs them")
	}
	return c.client.Report(ctx, node, updates)
}

// heartbeatResult is one server's answer to a heartbeat.
type heartbeatResult struct {
	server   cluster.ID
	standing link.Standing
	err      error
}

// Heartbeat renews the node's lease with the leader and with those others whose turn it is; with all, be it through one another, if
// the leader did not answer last. It returns with the leader's answer, whichever way that came, or when none is expected any more.
func (c *Client) Heartbeat(ctx context.Context, node cluster.ID) (work.Standing, error) {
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

// collectResults takes the answers until one is the leader's.
func (c *Client) collectResults(ctx context.Context, results <-chan heartbeatResult, sent int) (best work.Standing, err error) {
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
				return work.Standing{Status: result.standing.Status, Leader: true}, nil
			default:
				best, answered, err = work.Standing{Status: result.standing.Status}, true, nil
			}
		case <-ctx.Done():
			return best, ctx.Err()
		}
	}
	return best, err
}

// sendHeartbeats sends heartbeats to the servers whose turn it is.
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
		c.inFlight.Go(func() { // ends within the time that a heartbeat may take; meanwhile no other is sent to that server
			standing, err := c.renew(context.WithoutCancel(ctx), heartbeatPath{id, conn, relay}, node)
			c.release(conn, id, err == nil && standing.Leader && !standing.Passed)
			out <- heartbeatResult{id, standing, err}
		})
	}
	c.prune(servers)
	return out, sent
}

// heartbeatPath is how one heartbeat goes.
type heartbeatPath struct {
	server cluster.ID
	conn   *heartbeatConn
	relay  bool // the server is to pass it on to the leader
}

func (c *Client) renew(ctx context.Context, to heartbeatPath, node cluster.ID) (link.Standing, error) {
	if to.server != c.self {
		return to.conn.beater.Beat(ctx, to.relay)
	}
	if c.localHeartbeat == nil {
		return link.Standing{}, cluster.Errorf(cluster.CodeUnavailable, "renew lease: this agent's server is not running")
	}
	return c.localHeartbeat(ctx, node)
}

// acquire reserves the way to the server; nil if a heartbeat is on its way there, or it is not its turn.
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

// release ends a heartbeat. Who leads is noted also if it answers late: then it is asked again.
func (c *Client) release(conn *heartbeatConn, server cluster.ID, isLeader bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	conn.busy = false
	if isLeader {
		c.leader = server
	}
}

// isLeaderless reports whether the leader did not answer last, or nobody knows who it is.
func (c *Client) isLeaderless() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader.IsZero()
}

// prune forgets the ways to those who are no servers any more.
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

// Close waits for heartbeats on their way, and ends the connections. Heartbeat must not be called any more.
func (c *Client) Close() {
	c.inFlight.Wait()
	for _, conn := range c.conns {
		conn.beater.Close()
	}
}

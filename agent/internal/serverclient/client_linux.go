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
	client  *api.Client         // of this process
	self    cluster.ID          // this node
	own     renewal             // of the server in this process; nil if there is none
	servers func() []cluster.ID // all of them, this node too if it is one
	beater  func(cluster.ID) *link.Beater

	sending sync.WaitGroup // of heartbeats on their way
	muted   atomic.Bool    // the node's ID is another's: nothing is reported

	mu     sync.Mutex // guards what follows
	beats  map[cluster.ID]*beat
	leader cluster.ID // who said last that it leads; zero: nobody
	last   string     // what the leader said last of the node's status; "" while no server answers
}

// renewal renews a lease with the server in this process.
type renewal func(context.Context, cluster.ID) (link.Standing, error)

// beat is the way to one server for heartbeats.
type beat struct {
	beater *link.Beater
	busy   bool      // a heartbeat is on its way; under control.mu
	due    time.Time // for one if the server does not lead; under control.mu
}

var _ work.Control = (*Client)(nil)

const (
	// mostBeats is how many servers are told that the node lives: as many as vote.
	mostBeats = 5
	// followerBeat is between two heartbeats to a server that does not lead. One that begins to lead asks gossip and other nodes
	// before it believes that a node which it heard of so long ago is gone.
	followerBeat = 5 * time.Second
)

// New returns a client, which must be closed.
func New(c Config) *Client {
	return &Client{client: c.API, self: c.Self, own: c.LocalHeartbeat, servers: c.Servers, beater: c.Beater}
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
	return c.last
}

// Register says what the node is.
func (c *Client) Register(ctx context.Context, node *cluster.Node) error {
	_, err := c.client.RegisterSelf(ctx, node)
	return err
}

// Allocations waits for what the servers want of the node.
func (c *Client) Allocations(ctx context.Context, node cluster.ID, epoch, index uint64) (work.Assignments, error) {
	answer, err := c.client.OwnAllocations(ctx, node, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
	if err != nil {
		return work.Assignments{}, err
	}
	return work.Assignments{Epoch: answer.Epoch, Index: answer.Index, IDs: answer.IDs, Changed: answer.Changed, Standby: answer.Standby}, nil
}

// Lookups answers what the node's tasks look up.
func (c *Client) Lookups(ctx context.Context, node cluster.ID, epoch, index uint64, tasks []cluster.TaskLookups) (work.Findings, error) {
	answer, err := c.client.Lookups(ctx, node, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}}, tasks)
	if err != nil {
		return work.Findings{}, err
	}
	return work.Findings{Epoch: answer.Epoch, Index: answer.Index, Tasks: answer.Tasks}, nil
}

// Turn waits for the turn of an allocation to be started anew.
func (c *Client) Turn(ctx context.Context, node, alloc cluster.ID, waiting func(what string)) error {
	const look = 5 * time.Second // between two looks whether those before are well for long enough
	var index uint64
	for {
		answer, err := c.client.Turn(ctx, node, alloc, api.Query{Index: index, Wait: look})
		if err != nil || answer.WaitsFor == "" {
			return err
		}
		waiting(answer.WaitsFor)
		index = answer.Index
	}
}

// Forebears are the instances that one of the node replaces.
func (c *Client) Forebears(ctx context.Context, node, alloc cluster.ID, index uint64) ([]cluster.Forebear, uint64, error) {
	answer, err := c.client.Forebears(ctx, node, alloc, api.Query{Index: index, Wait: 5 * time.Second}) // nodes change too, without waking anybody
	if err != nil {
		return nil, 0, err
	}
	return answer.Line, answer.Index, nil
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

// heard is one server's answer to a heartbeat.
type heard struct {
	server   cluster.ID
	standing link.Standing
	err      error
}

// Heartbeat renews the node's lease with the leader and with those others whose turn it is; with all, be it through one another, if
// the leader did not answer last. It returns with the leader's answer, whichever way that came, or when none is expected any more.
func (c *Client) Heartbeat(ctx context.Context, node cluster.ID) (work.Standing, error) {
	answers, asked := c.send(ctx, node)
	best, err := c.gather(ctx, answers, asked)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
		c.leader, c.last = cluster.ID{}, ""
	case best.Leader:
		c.last = best.Status
	default:
		c.leader = cluster.ID{}
	}
	return best, err
}

// gather takes the answers until one is the leader's.
func (c *Client) gather(ctx context.Context, answers <-chan heard, asked int) (best work.Standing, err error) {
	err = cluster.Errorf(cluster.CodeUnavailable, "renew lease: no known servers")
	answered := false
	for range asked {
		select {
		case got := <-answers:
			switch {
			case got.err != nil:
				if !answered {
					err = got.err
				}
			case got.standing.Leader:
				if got.standing.Unknown {
					return best, cluster.Errorf(cluster.CodeNotFound, "renew lease: this node is not registered with the servers")
				}
				return work.Standing{Status: got.standing.Status, Leader: true}, nil
			default:
				best, answered, err = work.Standing{Status: got.standing.Status}, true, nil
			}
		case <-ctx.Done():
			return best, ctx.Err()
		}
	}
	return best, err
}

// send sends heartbeats to the servers whose turn it is.
func (c *Client) send(ctx context.Context, node cluster.ID) (answers <-chan heard, asked int) {
	servers := c.servers()
	servers = servers[:min(len(servers), mostBeats)]
	heards := make(chan heard, len(servers))
	pass := c.leaderless()
	for _, id := range servers {
		b := c.take(id, time.Now())
		if b == nil {
			continue
		}
		asked++
		c.sending.Go(func() { // ends within the time that a heartbeat may take; meanwhile no other is sent to that server
			standing, err := c.renew(context.WithoutCancel(ctx), way{id, b, pass}, node)
			c.release(b, id, err == nil && standing.Leader && !standing.Passed)
			heards <- heard{id, standing, err}
		})
	}
	c.prune(servers)
	return heards, asked
}

// way is how one heartbeat goes.
type way struct {
	server cluster.ID
	beat   *beat
	pass   bool // the server is to pass it on to the leader
}

func (c *Client) renew(ctx context.Context, to way, node cluster.ID) (link.Standing, error) {
	if to.server != c.self {
		return to.beat.beater.Beat(ctx, to.pass)
	}
	if c.own == nil {
		return link.Standing{}, cluster.Errorf(cluster.CodeUnavailable, "renew lease: this agent's server is not running")
	}
	return c.own(ctx, node)
}

// take reserves the way to the server; nil if a heartbeat is on its way there, or it is not its turn.
func (c *Client) take(id cluster.ID, now time.Time) *beat {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := c.beats[id]
	if b == nil {
		b = &beat{beater: c.beater(id)}
		if c.beats == nil {
			c.beats = map[cluster.ID]*beat{}
		}
		c.beats[id] = b
	}
	if b.busy || !c.leader.IsZero() && c.leader != id && now.Before(b.due) {
		return nil
	}
	b.busy, b.due = true, now.Add(followerBeat)
	return b
}

// release ends a heartbeat. Who leads is noted also if it answers late: then it is asked again.
func (c *Client) release(b *beat, server cluster.ID, leads bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b.busy = false
	if leads {
		c.leader = server
	}
}

// leaderless reports whether the leader did not answer last, or nobody knows who it is.
func (c *Client) leaderless() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader.IsZero()
}

// prune forgets the ways to those who are no servers any more.
func (c *Client) prune(servers []cluster.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, b := range c.beats {
		if !b.busy && !slices.Contains(servers, id) {
			b.beater.Close()
			delete(c.beats, id)
		}
	}
}

// Close waits for heartbeats on their way, and ends the connections. Heartbeat must not be called any more.
func (c *Client) Close() {
	c.sending.Wait()
	for _, b := range c.beats {
		b.beater.Close()
	}
}

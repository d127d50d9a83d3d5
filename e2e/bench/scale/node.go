// This file simulates a node. Its timings and its choice of server follow agent/work,
// agent/internal/serverclient and agent/internal/serverproxy.

package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

const (
	healthInterval   = time.Second            // between checks for allocations that have become healthy
	followerInterval = 5 * time.Second        // between heartbeats to a follower
	reportInterval   = 150 * time.Millisecond // minimum time between reports
	maxReportBatch   = 1000
	reconnectSpread  = 2 * time.Millisecond // per node of the cluster, after a blocking query has failed
)

// maxNodes is the number of loopback addresses that nodeAddress assigns.
const maxNodes = 250 * 250

// nodeAddress returns a node's own loopback address. Servers limit concurrent handshakes per host.
func nodeAddress(number int) net.IP { return net.IPv4(127, 1, byte(number/250), byte(number%250+1)) }

func nodeID(number int) cluster.ID {
	seed := sha256.Sum256([]byte(strconv.Itoa(number)))
	return cluster.IDFrom([16]byte(seed[:16]), 0)
}

// simulatedNode is a client that runs no tasks.
type simulatedNode struct {
	id          cluster.ID
	clusterSize int
	jobs        *jobCache
	dialer      *link.Dialer
	servers     []*serverConn // by ID
	leader      atomic.Pointer[serverConn]
	picked      atomic.Pointer[serverConn] // gets the requests while no leader is known
	lease       atomic.Int64               // when a leader last confirmed a heartbeat, in Unix nanoseconds
	longestGap  atomic.Int64               // between two confirmed heartbeats, in nanoseconds
	wake        chan struct{}              // holds a token while there may be updates to report

	mu       sync.Mutex // guards the fields below
	running  map[cluster.ID]bool
	unsent   []simulatedAlloc
	starting []simulatedAlloc // not yet healthy, oldest first
}

// serverConn holds a node's connections to one server.
type serverConn struct {
	id        cluster.ID
	api       *api.Client
	heartbeat *link.HeartbeatClient
	busy      atomic.Bool // a heartbeat is in flight
	due       time.Time   // of the next heartbeat if the server is a follower
}

// simulatedAlloc is what a node needs to report an allocation.
type simulatedAlloc struct {
	id, deployment   cluster.ID
	task             string
	started, healthy int64 // Unix nanoseconds
	reportHealth     bool
}

// jobCache shares decoded jobs among the nodes of a process. Real nodes decode on their own CPUs.
type jobCache struct {
	mu   sync.Mutex // guards jobs
	jobs map[string]*cluster.Job
}

func (c *jobCache) decode(text []byte) (*cluster.Job, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	job := c.jobs[string(text)]
	if job == nil {
		if err := json.Unmarshal(text, &job); err != nil {
			return nil, err
		}
		c.jobs[string(text)] = job
	}
	return job, nil
}

// joinNode joins the cluster, finds the leader and registers.
func joinNode(ctx context.Context, config nodeProcessConfig, number int, jobs *jobCache, turns chan struct{}) (*simulatedNode, error) {
	token, err := link.ParseToken(config.Token)
	if err != nil {
		return nil, err
	}
	node := describeNode(number, config.Capacity)
	dial := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: nodeAddress(number)},
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 3 * time.Second, Interval: time.Second, Count: 3}}).DialContext
	identity, err := link.Join(ctx, link.JoinConfig{Token: token, Node: node.ID, Name: node.Name, Role: pki.RoleClient,
		Dir: filepath.Join(config.Dir, node.Name), Dial: dial, Logger: slog.Default()})
	if err != nil {
		return nil, err
	}
	servers, err := link.ReadServers(identity.Dir())
	if err != nil {
		return nil, err
	}
	slices.SortFunc(servers, func(a, b link.ServerAddress) int { return a.ID.Compare(b.ID) })
	n := &simulatedNode{id: node.ID, clusterSize: config.ClusterSize, jobs: jobs, wake: make(chan struct{}, 1), running: map[cluster.ID]bool{}}
	addresses := map[cluster.ID]string{}
	n.dialer = link.NewDialer(link.DialerConfig{Identity: identity, Dial: dial, ClusterSize: func() int { return config.ClusterSize },
		Address: func(id cluster.ID) (string, bool) { return addresses[id], addresses[id] != "" }})
	httpClient := &http.Client{Transport: turnTransport{n.dialer.Transport(), turns}}
	for _, s := range servers {
		addresses[s.ID] = s.Address
		client, err := api.New(api.Config{Address: link.URL(s.ID), HTTP: httpClient})
		if err != nil {
			return nil, err
		}
		n.servers = append(n.servers, &serverConn{id: s.ID, api: client, heartbeat: n.dialer.HeartbeatClient(s.ID)})
	}
	return n, until(ctx, node.Name+" has registered", func() error {
		var heartbeats sync.WaitGroup
		n.sendHeartbeats(ctx, &heartbeats)
		heartbeats.Wait()
		return n.request(ctx, func(c *api.Client) error { _, err := c.RegisterSelf(ctx, node); return err })
	})
}

// describeNode returns a registration of about the size of a real one.
func describeNode(number, capacity int) *cluster.Node {
	name, address := fmt.Sprint("node-", number), nodeAddress(number).String()
	n := &cluster.Node{ID: nodeID(number), Name: name, Datacenter: "dc1", NodePool: "default", HTTPAddr: address + ":4646",
		Attributes: map[string]string{
			"cpu.arch": "amd64", "cpu.numcores": "16", "cpu.modelname": "Simulated Processor", "kernel.name": "linux", "kernel.arch": "x86_64",
			"kernel.version": "6.1.0", "os.name": "debian", "os.version": "12", "os.signals": cluster.Signals, "nomad.service_discovery": "true",
			"driver.docker": "1", "unique.hostname": name, "unique.network.ip-address": address, "unique.advertise.address": address + ":4646",
		},
		Drivers: map[string]cluster.DriverState{"docker": {Detected: true, Healthy: true}, "exec": {Detected: true, Healthy: true}},
		NodeResources: cluster.NodeResources{
			Cpu: cluster.NodeCPU{CpuShares: capacity * allocCPU, TotalCpuCores: 16}, Memory: cluster.NodeMemory{MemoryMB: capacity * allocMemoryMB},
			Disk: cluster.NodeDisk{DiskMB: capacity * allocDiskMB}, MinDynamicPort: 20000, MaxDynamicPort: 32000,
			NodeNetworks: []cluster.NodeNetwork{{Mode: "host", Device: "lo", Addresses: []cluster.NodeAddress{{Family: "ipv4", Alias: "default", Address: address}}}},
		},
	}
	for _, feature := range []string{cluster.AttributeStandby, cluster.AttributeTemplates, cluster.AttributeLifecycle, cluster.AttributeChecks,
		cluster.AttributeLimits, cluster.AttributeTaskOptions, cluster.AttributeNetworks} {
		n.Attributes[feature] = "1"
	}
	n.Attributes[cluster.AttributeJobFeatures] = strconv.Itoa(cluster.NewestFeatureLevel())
	n.ComputedClass = n.ComputeClass()
	return n
}

// run simulates the node until ctx is done.
func (n *simulatedNode) run(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { n.watchAllocs(ctx) })
	group.Go(func() { n.reportAllocs(ctx) })
	group.Go(func() {
		for timeutil.Sleep(ctx, healthInterval) {
			n.markHealthy(time.Now().UnixNano())
		}
	})
	interval, _ := n.dialer.HeartbeatTimes()
	for pause := rand.N(interval); timeutil.Sleep(ctx, pause); pause = interval {
		n.sendHeartbeats(ctx, &group)
	}
}

// sendHeartbeats starts a heartbeat to the leader and to the followers that are due. Without a
// leader, it asks all servers to relay it.
func (n *simulatedNode) sendHeartbeats(ctx context.Context, group *sync.WaitGroup) {
	leader, now := n.leader.Load(), time.Now()
	for _, s := range n.servers {
		if leader != nil && s != leader && now.Before(s.due) || s.busy.Swap(true) {
			continue
		}
		s.due = now.Add(followerInterval)
		group.Go(func() {
			defer s.busy.Store(false)
			reply, err := s.heartbeat.Beat(ctx, leader == nil)
			if err == nil && reply.Leader {
				n.renewLease(time.Now().UnixNano())
			}
			if err == nil && reply.Leader && !reply.Passed {
				n.leader.Store(s)
			} else {
				n.leader.CompareAndSwap(s, nil)
			}
		})
	}
}

// renewLease records a heartbeat that a leader has confirmed.
func (n *simulatedNode) renewLease(now int64) {
	if last := n.lease.Swap(now); last > 0 && now-last > n.longestGap.Load() {
		n.longestGap.Store(now - last)
	}
}

// request sends a request to the leader if that is known, and otherwise to the first server that is
// reachable.
func (n *simulatedNode) request(ctx context.Context, send func(*api.Client) error) error {
	s := n.leader.Load()
	if s == nil {
		s = n.picked.Load()
	}
	if s == nil {
		ids := make([]cluster.ID, len(n.servers))
		for i := range ids {
			ids[i] = n.servers[i].id
		}
		id, failures := n.dialer.FirstReachable(ctx, ids)
		if id.IsZero() {
			return fmt.Errorf("no server is reachable: %v", failures)
		}
		s = n.servers[slices.Index(ids, id)]
		n.picked.Store(s)
	}
	err := send(s.api)
	if err != nil {
		n.picked.CompareAndSwap(s, nil)
	}
	return err
}

// backoff returns the delay after a number of consecutive failures.
func backoff(failures int) time.Duration {
	d := min(100*time.Millisecond<<min(failures-1, 10), 5*time.Second)
	return d + rand.N(d/4)
}

func (n *simulatedNode) watchAllocs(ctx context.Context) {
	var epoch, index uint64
	for failures := 0; ctx.Err() == nil; {
		var response *api.SelfAllocsResponse
		err := n.request(ctx, func(c *api.Client) (err error) {
			response, err = c.OwnAllocationsWith(ctx, n.id, api.Query{Index: index, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}}, n.jobs.decode)
			return err
		})
		if err != nil {
			failures++
			pause := backoff(failures)
			if !errors.Is(err, link.ErrUnsent) {
				pause += rand.N(time.Duration(n.clusterSize) * reconnectSpread)
			}
			timeutil.Sleep(ctx, pause)
			continue
		}
		n.startAllocs(response.Changed)
		epoch, index, failures = response.Epoch, response.Index, 0
	}
}

// startAllocs queues reports for new allocations. No row stops an allocation on a live node, so one
// that is stopped only leaves the count, which makes the row fail.
func (n *simulatedNode) startAllocs(changed []*cluster.Allocation) {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now().UnixNano()
	for _, a := range changed {
		if a.Terminal() {
			delete(n.running, a.ID)
		}
		if a.Terminal() || n.running[a.ID] {
			continue
		}
		n.running[a.ID] = true
		alloc := simulatedAlloc{id: a.ID, deployment: a.DeploymentID, task: a.Group().Tasks[0].Name, started: now}
		n.queueLocked(alloc)
		if !a.DeploymentID.IsZero() {
			alloc.healthy, alloc.reportHealth = now+int64(a.Group().Update.MinHealthyTime), true
			n.starting = append(n.starting, alloc)
		}
	}
}

// markHealthy queues reports for the allocations that have run for their min_healthy_time.
func (n *simulatedNode) markHealthy(now int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(n.starting) > 0 && n.starting[0].healthy <= now {
		n.queueLocked(n.starting[0])
		n.starting = n.starting[1:]
	}
}

func (n *simulatedNode) queueLocked(allocs ...simulatedAlloc) {
	n.unsent = append(n.unsent, allocs...)
	wakeup.Send(n.wake)
}

func (n *simulatedNode) reportAllocs(ctx context.Context) {
	for failures := 0; ; {
		select {
		case <-n.wake:
		case <-ctx.Done():
			return
		}
		n.mu.Lock()
		updates := make([]cluster.AllocUpdate, min(len(n.unsent), maxReportBatch))
		for i := range updates {
			updates[i] = n.unsent[i].update()
		}
		n.mu.Unlock()
		if len(updates) == 0 {
			continue
		}
		err := n.request(ctx, func(c *api.Client) error { return c.Report(ctx, n.id, updates) })
		pause := reportInterval
		n.mu.Lock()
		if failures++; err == nil {
			n.unsent, failures = n.unsent[len(updates):], 0
		} else {
			pause = backoff(failures)
		}
		n.queueLocked()
		n.mu.Unlock()
		timeutil.Sleep(ctx, pause)
	}
}

func (a simulatedAlloc) update() cluster.AllocUpdate {
	u := cluster.AllocUpdate{ID: a.id, ClientStatus: cluster.ClientRunning, TaskStates: []cluster.TaskState{{
		Name: a.task, State: cluster.TaskRunning, StartedAt: a.started, Events: []cluster.TaskEvent{
			{Type: cluster.EventReceived, Time: a.started - 2e6}, {Type: cluster.EventTaskSetup, Time: a.started - 1e6}, {Type: cluster.EventStarted, Time: a.started},
		}}}}
	if a.reportHealth {
		u.Health, u.HealthTime, u.DeploymentID = cluster.HealthHealthy, a.healthy, a.deployment
	}
	return u
}

func (n *simulatedNode) stats() nodeStats {
	n.mu.Lock()
	defer n.mu.Unlock()
	return nodeStats{Running: len(n.running), Fullest: len(n.running), OldestLease: n.lease.Load(), LongestGap: time.Duration(n.longestGap.Load())}
}

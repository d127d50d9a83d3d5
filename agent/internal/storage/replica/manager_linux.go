// This file starts and stops controllers, and passes them the servers' records.

package replica

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

// Tunnel is the encrypted network between nodes.
type Tunnel interface {
	// ReplicationSupport returns an error with the remedy if the tunnel cannot carry replication.
	ReplicationSupport() error
	// HoldForReplicas keeps the tunnel up until ReleaseReplicas, and returns this node's address.
	HoldForReplicas(context.Context) (netip.Addr, error)
	ReleaseReplicas() error
	// PeerAddress returns the address of a node that holds its tunnel.
	PeerAddress(node cluster.ID) (netip.Addr, bool)
}

// Servers is the part of *api.Client that a Manager uses.
type Servers interface {
	SelfReplicas(ctx context.Context, node cluster.ID, known []cluster.ID, q api.Query) ([]*cluster.Volume, api.Meta, error)
	ProposeReplicaChange(ctx context.Context, node, volume cluster.ID, change arbiter.Change) (*cluster.Volume, error)
	ReportReplicaStatus(ctx context.Context, node, volume, replica cluster.ID, status cluster.ReplicaStatus) error
}

// Config configures a Manager.
type Config struct {
	Self            cluster.ID
	Dir             string // see [Dir]
	API             Servers
	Tunnel          Tunnel
	ResyncRate      int64         // bytes per second, for each volume
	CompareInterval time.Duration // 0 disables scheduled comparisons
	SupervisorPID   int
	// StopOnExit reports whether the tasks stop with this agent. The replicas then go down too.
	StopOnExit func() bool
	Logger     *slog.Logger
}

// Manager implements [work.Replicas]. It is safe for concurrent use.
type Manager struct {
	Config
	newResource func(drbd.Resource) resource
	host        work.ReplicaHost
	local       *volume.Manager // the node's local volumes
	space       reportedSpace
	group       sync.WaitGroup
	exiting     atomic.Pointer[time.Time] // since when the agent is exiting

	mu          sync.Mutex // guards the fields below, and the shared fields of controllers
	controllers map[cluster.ID]*controller
	leases      map[*lease]bool
	runCtx      context.Context    // nil unless goroutines may start
	interrupt   context.CancelFunc // ends the current query; nil while watch is not running
}

const (
	// requestTimeout limits a request to the servers, beyond the time for which it blocks.
	requestTimeout = 3 * time.Second
	retryDelay     = 500 * time.Millisecond
	// listWait also limits how long a query that is lost in the network can delay a failover.
	listWait = 30 * time.Second
)

// New returns a Manager, to be passed to [work.Open].
func New(c Config) *Manager {
	return &Manager{Config: c, controllers: map[cluster.ID]*controller{}, leases: map[*lease]bool{},
		newResource: func(r drbd.Resource) resource { return kernelResource{r} }}
}

// Open loads the replicas on the disk.
func (m *Manager) Open(host work.ReplicaHost, local *volume.Manager) {
	m.host, m.local = host, local
	entries, _ := os.ReadDir(m.Dir) // after an error, the servers name the replicas
	for _, entry := range entries {
		id, err := cluster.ParseID(entry.Name())
		dir := filepath.Join(m.Dir, entry.Name())
		if err != nil || os.Remove(dir) == nil { // an interrupted deletion left it empty
			continue
		}
		meta, err := readMetadata(dir)
		if err != nil {
			m.Logger.Error("cannot read a replica's state; it is rebuilt if the cluster lists the replica", "path", dir, "err", err)
			continue
		}
		m.addControllerLocked(id, &meta.Volume).meta = meta
	}
	if len(entries) > 0 {
		m.interrupt = func() {} // start begins to watch
	}
}

// start runs the controllers until ctx is done. Without replicas it starts nothing.
func (m *Manager) start(ctx context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.runCtx = ctx
	for _, c := range m.controllers {
		m.group.Go(func() { c.run(ctx) })
	}
	if m.interrupt != nil {
		m.group.Go(func() { m.watch(ctx) })
	}
}

// Refresh makes the node fetch its records now.
func (m *Manager) Refresh() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.interrupt != nil {
		m.interrupt()
		return
	}
	m.interrupt = func() {}
	if ctx := m.runCtx; ctx != nil {
		m.group.Go(func() { m.watch(ctx) })
	}
}

// watch follows the node's records for as long as it has replicas.
func (m *Manager) watch(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	m.group.Go(func() { m.watchKernel(ctx) })
	for index := uint64(0); ctx.Err() == nil; {
		refreshed, refresh := context.WithCancel(ctx)
		known := m.beginQuery(refresh)
		query, cancel := context.WithTimeout(ctx, requestTimeout) // a refresh must not starve it
		if index != 0 {
			cancel()
			query, cancel = context.WithTimeout(refreshed, listWait+2*requestTimeout)
		}
		volumes, meta, err := m.API.SelfReplicas(query, m.Self, known, api.Query{Index: index, Wait: listWait})
		cancel()
		if err == nil && m.distribute(volumes) == 0 && m.becomeIdle(refreshed) {
			refresh()
			return
		}
		index = meta.Index
		if err != nil || refreshed.Err() != nil {
			index = 0
			timeutil.Sleep(refreshed, retryDelay)
		}
		refresh()
	}
}

// beginQuery returns the volumes of all replicas.
func (m *Manager) beginQuery(interrupt context.CancelFunc) (known []cluster.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.interrupt = interrupt
	for _, c := range m.controllers {
		known = append(known, c.volumeID)
	}
	return known
}

// distribute passes each controller its record, and returns the number of controllers.
func (m *Manager) distribute(volumes []*cluster.Volume) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	byID := map[cluster.ID]*cluster.Volume{}
	for _, v := range volumes {
		byID[v.ID] = v
		if v.Replication == nil {
			continue
		}
		for _, r := range slices.Concat(v.Replication.Replicas, v.Replication.Retired) {
			if ctx := m.runCtx; ctx != nil && r.NodeID == m.Self && m.controllers[r.ID] == nil {
				c := m.addControllerLocked(r.ID, v)
				m.group.Go(func() { c.run(ctx) })
			}
		}
	}
	for _, c := range m.controllers {
		if v := byID[c.volumeID]; !precedes(v, c.record) {
			c.record, c.heard = v, true
			wakeup.Send(c.wake)
		}
	}
	return len(m.controllers)
}

// becomeIdle reports whether watch may end, which it may not after a Refresh.
func (m *Manager) becomeIdle(refreshed context.Context) bool {
	if err := m.Tunnel.ReleaseReplicas(); err != nil {
		m.Logger.Warn("cannot release the tunnel; it stays up without replicas", "err", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if refreshed.Err() == nil {
		m.interrupt = nil
	}
	return m.interrupt == nil
}

// precedes reports whether a is an earlier generation of the record b. Either may be nil.
func precedes(a, b *cluster.Volume) bool {
	return a != nil && b != nil && a.Replication != nil && b.Replication != nil &&
		a.Replication.Epoch == b.Replication.Epoch && a.Replication.Generation < b.Replication.Generation && a.ModifyIndex <= b.ModifyIndex
}

// watchKernel wakes controllers when DRBD's state changes.
func (m *Manager) watchKernel(ctx context.Context) {
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, retryDelay) {
		if !drbd.Owned(m.Dir) {
			continue
		}
		err := drbd.Watch(ctx, func(resource string) { m.wakeIf(func(c *controller) bool { return c.name == resource }) })
		m.Logger.Debug("the stream of DRBD events has ended", "err", err)
		m.wakeIf(func(*controller) bool { return true })
	}
}

func (m *Manager) wakeIf(match func(*controller) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if match(c) {
			wakeup.Send(c.wake)
		}
	}
}

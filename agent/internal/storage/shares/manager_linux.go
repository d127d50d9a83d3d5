// This file starts and stops controllers, and passes them the servers' records.

package shares

import (
	"context"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// Servers is the part of *api.Client that a Manager uses.
type Servers interface {
	SelfShare(ctx context.Context, node cluster.ID, req api.SelfShareRequest) (api.SelfShareResponse, error)
	SelfShares(ctx context.Context, node cluster.ID, known []cluster.ID, q api.Query) ([]*cluster.Volume, api.Meta, error)
	FindSelfShare(ctx context.Context, node cluster.ID, namespace, name string) (*cluster.Volume, error)
}

// Config configures a Manager.
type Config struct {
	Self    cluster.ID
	Dir     string // for the controllers' files
	Servers Servers
	// Supervisor feeds the Watchdog.
	Supervisor Supervisor
	Watchdog   WatchdogConfig
	Logger     *slog.Logger
}

// mountsRoot has a directory for each node of the host. It is outside the data directory, so that
// removing or measuring that never reaches a share.
const mountsRoot = "/run/cluster-shares"

// Manager implements [work.Shares]. It is safe for concurrent use.
type Manager struct {
	Config
	host      work.ShareHost
	local     *volume.Manager // the node's local volumes
	boot      string
	mountDir  string
	helpers   *helperPool
	perform   func(context.Context, request) result
	isMounted func(point string) bool
	group     sync.WaitGroup
	// operations has a token for each helper of the leader's operations.
	operations chan struct{}
	// leaseSent is when the last heartbeat that the leader has confirmed was sent; see Renew.
	leaseSent atomic.Int64

	mu          sync.Mutex // guards the fields below, and the shared fields of controllers
	controllers map[cluster.ID]*controller
	runCtx      context.Context    // nil unless goroutines may start
	interrupt   context.CancelFunc // ends the current query; nil while watch is not running
}

const (
	// requestTimeout limits a request to the servers, beyond the time for which it blocks.
	requestTimeout = 5 * time.Second
	retryDelay     = 500 * time.Millisecond
	// listWait also limits how long a query that is lost in the network can hide a change.
	listWait = 30 * time.Second
)

// New returns a Manager, to be passed to [work.Open].
func New(c Config) *Manager {
	helpers := newHelperPool(startHelper)
	return &Manager{Config: c, mountDir: filepath.Join(mountsRoot, c.Self.String()), helpers: helpers, perform: helpers.perform, controllers: map[cluster.ID]*controller{},
		operations: make(chan struct{}, maxOperations),
		isMounted:  func(point string) bool { mounted, err := isMounted(point); return mounted || err != nil }}
}

// Types returns the value of the node attribute cluster.AttributeShares.
func Types() string {
	if os.Geteuid() != 0 {
		return string(cluster.SharePath)
	}
	return strings.Join([]string{string(cluster.ShareNFS), string(cluster.ShareSMB), string(cluster.SharePath)}, ",")
}

// Open loads the controllers of the previous agent.
func (m *Manager) Open(host work.ShareHost, local *volume.Manager, boot string) {
	m.host, m.local, m.boot = host, local, boot
	entries, _ := os.ReadDir(m.Dir) // without it, the servers name the volumes
	for _, entry := range entries {
		id, err := cluster.ParseID(strings.TrimSuffix(entry.Name(), ".json"))
		if err != nil {
			continue
		}
		c := m.newController(id)
		if c.saved, err = readState(statePath(m.Dir, id), boot); err != nil {
			m.Logger.Warn("cannot read the state of a shared volume; that is normal after a power loss", "volume", id, "err", err)
		}
		c.awaitsRecord = err != nil || c.saved.Record == nil
		c.knowsUsers, m.controllers[id] = !c.awaitsRecord, c
	}
}

// RunAround calls run, which runs the node's tasks, and meanwhile the controllers. Afterwards it
// releases the volumes whose tasks have stopped.
func (m *Manager) RunAround(ctx context.Context, run func(context.Context) error) error {
	live, stop := context.WithCancel(context.WithoutCancel(ctx))
	m.mu.Lock()
	m.runCtx = live
	for _, c := range m.controllers {
		m.startLocked(c)
	}
	m.mu.Unlock()
	err := run(ctx)
	m.mu.Lock()
	m.runCtx = nil
	remaining := slices.Collect(maps.Values(m.controllers))
	m.mu.Unlock()
	stop()
	m.group.Wait()
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), exitTimeout)
	defer cancel()
	for _, c := range remaining {
		m.group.Go(func() { c.settle(last) })
	}
	m.group.Wait()
	m.helpers.stop()
	_ = os.Remove(m.mountDir) // unless a share is still mounted
	return err
}

// exitTimeout is how long an agent that exits tries to release its volumes.
const exitTimeout = 3 * time.Second

// startLocked runs a controller, and has the servers send its record.
func (m *Manager) startLocked(c *controller) {
	ctx := m.runCtx
	if ctx == nil {
		return
	}
	m.group.Go(func() { c.run(ctx) })
	if m.interrupt != nil {
		m.interrupt()
		return
	}
	m.interrupt = func() {}
	m.group.Go(func() { m.watch(ctx) })
}

// track returns the volume's controller. A new one starts with that record.
func (m *Manager) track(v *cluster.Volume) *controller {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.trackLocked(v)
}

func (m *Manager) trackLocked(v *cluster.Volume) *controller {
	c := m.controllers[v.ID]
	if c == nil {
		c = m.newController(v.ID)
		c.saved.Record, m.controllers[v.ID] = v, c
		m.startLocked(c)
	}
	c.neededAt = time.Now()
	return c
}

// watch follows the node's records for as long as it has controllers.
func (m *Manager) watch(ctx context.Context) {
	for index := uint64(0); ctx.Err() == nil; {
		query, interrupt := context.WithTimeout(ctx, listWait+2*requestTimeout)
		known := m.beginQuery(interrupt)
		if known == nil {
			interrupt()
			return
		}
		volumes, meta, err := m.Servers.SelfShares(query, m.Self, slices.Collect(maps.Keys(known)), api.Query{Index: index, Wait: listWait})
		if err == nil {
			m.distribute(query, known, volumes)
		}
		if index = meta.Index; err != nil || query.Err() != nil {
			index = 0
			timeutil.Sleep(query, retryDelay)
		}
		interrupt()
	}
}

// beginQuery returns the number of responses that each controller has had, or nil if watch must end.
func (m *Manager) beginQuery(interrupt context.CancelFunc) (known map[cluster.ID]uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.controllers) == 0 {
		m.interrupt = nil
		return nil
	}
	m.interrupt, known = interrupt, map[cluster.ID]uint64{}
	for id, c := range m.controllers {
		known[id] = c.responses
	}
	return known
}

// distribute passes on the result of a query. A controller that has had a response since the query began
// can know a newer record. Indexes are compared only then, because a recovery can reduce them.
func (m *Manager) distribute(query context.Context, known map[cluster.ID]uint64, volumes []*cluster.Volume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if query.Err() != nil { // a controller can have retired or started since, with a newer record
		return
	}
	byID := map[cluster.ID]*cluster.Volume{}
	for _, v := range volumes {
		if byID[v.ID] = v; m.controllers[v.ID] == nil && (v.NodeID == m.Self || v.Sharing.ClaimOf(m.Self).Mode != cluster.ClaimNone) {
			m.trackLocked(v)
		}
	}
	for id, responses := range known {
		c, v := m.controllers[id], byID[id]
		switch {
		case c == nil:
		case c.responses == responses, v != nil && c.saved.Record != nil && v.ModifyIndex >= c.saved.Record.ModifyIndex:
			c.setRecordLocked(v)
		case v == nil:
			m.interrupt() // ask again
		}
	}
}

// Volumes returns the shared volumes that this node knows, with their HostPath on it.
func (m *Manager) Volumes() (all []cluster.Volume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if v := c.saved.Record; v != nil && v.Share != nil {
			all = append(all, c.describeLocked())
		}
	}
	lists.Sort(all, func(a, b cluster.Volume) int { return strings.Compare(a.Name, b.Name) })
	return all
}

// Lookup asks the servers for a shared volume, and reports whether Volumes now has it.
func (m *Manager) Lookup(ctx context.Context, namespace, name string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	v, err := m.Servers.FindSelfShare(ctx, m.Self, namespace, name)
	if err != nil {
		return false, cluster.Errorf(cluster.CodeUnavailable, "open volume %q: this node does not have it, and cannot ask the servers whether it is shared", name)
	}
	if v != nil {
		m.track(v)
	}
	return v != nil, nil
}

// Failures returns the shared volumes that this node cannot reach or flush, by ID.
func (m *Manager) Failures() (all []cluster.VolumeFailure) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if v, failure := c.saved.Record, c.reportedFailureLocked(); failure != nil && v != nil && v.Share != nil {
			all = append(all, cluster.VolumeFailure{ID: v.ID, Namespace: v.Namespace, Name: v.Name, DiskFailure: *failure})
		}
	}
	lists.Sort(all, func(a, b cluster.VolumeFailure) int { return a.ID.Compare(b.ID) })
	return all
}

// IsLeased reports whether the allocation writes under a claim that expires without this node's consent.
func (m *Manager) IsLeased(alloc cluster.ID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if c.joining == alloc || c.saved.Allocs[alloc].Writes() && c.expiresLocked() {
			return true
		}
	}
	return false
}

// Progress returns that of a move to another class, and whether this node is copying the volume.
func (m *Manager) Progress(id cluster.ID) (cluster.VolumeProgress, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c := m.controllers[id]; c != nil && c.mover != nil {
		return c.mover.progress, true
	}
	return cluster.VolumeProgress{}, false
}

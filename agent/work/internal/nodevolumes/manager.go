// Package nodevolumes coordinates a node's volumes with the allocations that use them: lookup,
// single-writer access, creation and deletion, consistent backups, restores, and moves between
// nodes. Package agent/volume stores the data.
package nodevolumes

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Host is the node that has the volumes. All methods may be called concurrently.
type Host interface {
	// Self returns the node's registration, which must not be modified. It takes no lock.
	Self() *cluster.Node
	// UpdateSelf replaces the registration with the result of edit, if edit reports a change.
	UpdateSelf(edit func(*cluster.Node) (*cluster.Node, bool))
	// Allocs returns the unfinished allocations. Each has a task group.
	Allocs() []Alloc
	// Context is done when the node shuts down.
	Context() context.Context
	// Go runs f in a goroutine, for which the node waits when it shuts down.
	Go(f func())
}

// Alloc is an unfinished allocation on the node.
type Alloc struct {
	*cluster.Allocation
	// ActiveTasks returns the tasks that are running or starting at the time of the call.
	ActiveTasks func() []Task
	// CleanedUp is nil until all tasks have exited. It is closed once their drivers have removed them.
	CleanedUp <-chan struct{}
	// MountsVolumes is set once a task may have been started with a volume.
	MountsVolumes bool
	// Fail kills the tasks and has the allocation rescheduled. It does not block.
	Fail func(reason string)
}

// Task is a task that is running or starting.
type Task struct {
	Spec     *cluster.Task
	ID       string // as its driver knows it
	Starting bool
	// RunAction runs one of the task's actions, with a timeout.
	RunAction func(ctx context.Context, action string) error
	// StreamAction runs an action without a timeout. stdin and stdout can be nil.
	StreamAction func(ctx context.Context, action string, stdin io.ReadCloser, stdout io.Writer) error
	Ready        bool // it runs, and its health checks pass
}

// Config configures a Manager.
type Config struct {
	Host      Host
	Store     *volume.Manager // nil disables dynamic volumes
	Migrator  Migrator        // nil disables moves
	Replicas  Replicas        // nil disables replicated volumes
	Shares    Shares          // nil disables shared volumes
	Drivers   map[string]driver.Driver
	StateDir  string // holds the list of frozen tasks
	Logger    *slog.Logger
	ClusterID cluster.ID // recorded in backups
}

// Manager manages a node's volumes. Its methods may be called concurrently. Those that change or
// copy a dynamic volume require that CheckEnabled succeeds.
type Manager struct {
	*sharedState
	store *volume.Manager // the local volumes, or one replicated or shared volume; see use
}

// sharedState is the same for all stores.
type sharedState struct {
	host      Host
	replicas  Replicas
	shares    Shares
	migrator  Migrator
	drivers   map[string]driver.Driver
	stateDir  string
	log       *slog.Logger
	clusterID cluster.ID

	failed     sync.Map // the IDs of the volumes that have failed since the agent started
	dumps      sync.Map // by volume ID: backupaction.Dump or backupaction.Load, while that is in progress
	migrations volumeMigrations
	userFrozen sync.Map              // the IDs of the tasks that users have frozen
	freezeMu   sync.Mutex            // held while tasks are frozen for a backup
	paused     atomic.Pointer[pause] // the current or last one
	// fullPauses has, by volume ID, how long it takes to read a volume whose tasks remove old files.
	fullPauses sync.Map
}

// New returns a Manager. When the node starts, it calls Publish, ThawAll and RunMigrations.
func New(c Config) *Manager {
	return &Manager{store: c.Store, sharedState: &sharedState{
		host: c.Host, replicas: c.Replicas, shares: c.Shares, migrator: c.Migrator, drivers: c.Drivers, stateDir: c.StateDir, log: c.Logger,
		clusterID: c.ClusterID, migrations: newVolumeMigrations(),
	}}
}

// CheckEnabled returns an error if dynamic volumes are disabled.
func (m *Manager) CheckEnabled() error {
	if m.store == nil {
		return cluster.Errorf(cluster.CodeRejected, "this node does not support dynamic volumes")
	}
	return nil
}

// Volume returns a dynamic volume. The error has CodeNotFound if there is none.
func (m *Manager) Volume(id cluster.ID) (cluster.Volume, error) {
	if err := m.CheckEnabled(); err != nil {
		return cluster.Volume{}, err
	}
	if v, found := lastWithID(slices.Concat(m.replicated(), m.shared()), id); found {
		return v, nil
	}
	return m.store.Volume(id)
}

// Find looks up a volume by name: a host volume from the configuration, which all namespaces
// share, or a local dynamic volume. The error says why an existing volume is currently unavailable.
func (m *Manager) Find(namespace, name string) (v cluster.HostVolume, exists bool, err error) {
	if v, exists := m.host.Self().HostVolume(name); exists || m.store == nil {
		return v, exists, nil
	}
	pending := m.store.CheckRebuilt() // first, because a rebuild can finish meanwhile
	made, exists, err := m.store.Find(namespace, name)
	if !exists && pending != nil && m.migrator != nil {
		return v, true, pending
	}
	return cluster.HostVolume{Name: name, Path: made.HostPath, ID: made.ID.String()}, exists, err
}

// List returns this node's dynamic volumes, except old copies and those that are migrating or
// awaiting a restore. A replicated volume is listed while it is usable here, and a shared one by the
// node that backs it up.
func (m *Manager) List() (all []cluster.Volume) {
	if m.store == nil {
		return nil
	}
	incoming, outgoing := m.store.Migrating()
	migrating := slices.Concat(incoming, outgoing)
	replicated := m.replicated()
	for _, store := range m.stores() {
		for _, v := range store.All() {
			_, moving := lastWithID(migrating, v.ID)
			record, isReplicated := lastWithID(replicated, v.ID)
			if isReplicated {
				v = record
			}
			if !moving && isReplicated == (store != m.store) && !store.AwaitsRestore(v.ID) && !store.IsOldCopy(v.ID) {
				all = append(all, v)
			}
		}
	}
	all = append(all, slices.DeleteFunc(m.heldShares(), func(v cluster.Volume) bool { return v.Sharing.Incomplete || v.ClassMove.IsFinal() })...)
	return slices.DeleteFunc(all, m.isLoadingDump)
}

// Publish reports the volumes on this node's disk in its attributes, if they have changed.
// The servers find old copies by comparing them with their state.
func (m *Manager) Publish() {
	if m.store == nil {
		return
	}
	m.host.UpdateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		next := self.WithVolumeCopies(slices.Concat(m.replicaCopies(), m.store.All()))
		return next, !maps.Equal(self.Attributes, next.Attributes)
	})
}

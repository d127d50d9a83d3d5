// Package volumes is the servers' side of dynamic volumes: placement, creation, updates, deletion,
// moves between nodes and classes, and the replacement of a volume whose node is lost.
//
// Decisions are pure functions of a state snapshot. A [Manager] carries them out in steps, each a
// Raft command or a request to a node. If an operation is interrupted between two steps, repeating
// it continues from there. Callers authenticate and authorize.
package volumes

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// Core is the replicated state. All methods are safe for concurrent use.
type Core interface {
	// Snapshot returns the latest state that this server has applied.
	Snapshot() *state.Snapshot
	// Store returns this server's state store, for blocking queries.
	Store() *state.Store
	// Apply commits a command and returns its result, or the error that rejected it.
	Apply(context.Context, state.Command) (state.Result, error)
}

// NodeClient changes the volumes on nodes. All methods are idempotent, time out by themselves, and
// are safe for concurrent use. After an error with CodeUnavailable, the node may have acted.
type NodeClient interface {
	// Create creates a pending volume, or looks up a ready one, and returns the node's record of it.
	// The error has CodeConflict if the node has another volume with that name.
	Create(ctx context.Context, node cluster.ID, v *cluster.Volume) (*cluster.Volume, error)
	// Update applies the volume's name and settings, and returns the node's record of it. A node of
	// an older release returns the record unchanged.
	Update(ctx context.Context, node cluster.ID, v *cluster.Volume) (*cluster.Volume, error)
	// Delete removes the volume, and its data unless it is a registered directory.
	Delete(ctx context.Context, node cluster.ID, v *cluster.Volume) error
	// Share runs an operation on a share.
	Share(ctx context.Context, node cluster.ID, op api.ShareOperation) (cluster.ShareIdentity, error)
}

// Manager runs volume operations on the leader. Its methods may be called concurrently.
type Manager struct {
	core  Core
	nodes NodeClient
	log   *slog.Logger

	placementMu sync.Mutex // serializes placements, so that each sees the previous ones
	deletionMu  sync.Mutex // serializes the records of deletions, which displace each other

	recoveriesMu sync.Mutex
	recoveries   []*recovery // oldest first
}

// NewManager returns a Manager. A server must have only one that serves requests.
func NewManager(core Core, nodes NodeClient, log *slog.Logger) *Manager {
	return &Manager{core: core, nodes: nodes, log: log}
}

// Result is the outcome of an operation.
type Result struct {
	Volume   *cluster.Volume // as stored afterwards; nil if it does not exist
	Warnings []string
	Index    uint64 // the Raft index of the change
}

// storeVolume replaces v with next, unless the volume has changed meanwhile.
func (m *Manager) storeVolume(ctx context.Context, v, next *cluster.Volume) (Result, error) {
	result, err := m.core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), Volume: next, Seen: v.ModifyIndex})
	if err != nil {
		return Result{}, err
	}
	return Result{Volume: m.core.Snapshot().Volume(v.ID), Index: result.Index}, nil
}

func (m *Manager) setVolumeState(ctx context.Context, v *cluster.Volume, as cluster.VolumeState) (*cluster.Volume, error) {
	if v.Replication != nil {
		done, err := m.Edit(ctx, v.ID, "", func(_ *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
			v.State = as
			return nil, nil
		})
		return done.Volume, err
	}
	next := *v
	next.State = as
	_, err := m.core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), Volume: &next, Seen: v.ModifyIndex})
	if err != nil {
		return nil, err
	}
	if now := m.core.Snapshot().Volume(v.ID); now != nil {
		return now, nil
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "volume not found")
}

// createOnNode has a node create the volume. It omits capacity_max, which a node would refuse.
func (m *Manager) createOnNode(ctx context.Context, node cluster.ID, v cluster.Volume) (*cluster.Volume, error) {
	v.RequestedCapacityMaxBytes = 0
	return m.nodes.Create(ctx, node, &v)
}

func (m *Manager) nodeName(id cluster.ID) string { return replicas.NodeName(m.core.Snapshot(), id) }

func newID() cluster.ID {
	var seed [16]byte
	rand.Read(seed[:])
	return cluster.IDFrom(seed, 0)
}

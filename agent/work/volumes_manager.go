package work

import (
	"context"
	"io"
	"log/slog"
	"sync"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// volumeManager manages a node's volumes: lookup, the lifecycle of dynamic volumes, backup and
// restore, and migration between nodes. Its methods may be called concurrently.
type volumeManager struct {
	store    *volume.Manager // nil if dynamic volumes are disabled
	migrator VolumeMigrator  // nil if migration is disabled
	drivers  map[string]driver.Driver
	stateDir string // holds frozenFile
	log      *slog.Logger

	// The Node provides these.
	self       func() *cluster.Node
	updateSelf func(edit func(*cluster.Node) (*cluster.Node, bool))
	allRunners func() []*allocRunner
	runContext func() context.Context
	group      *sync.WaitGroup // Node.Run waits for it

	migrations volumeMigrations
	freezeMu   sync.Mutex // held while tasks are frozen for a backup
}

// Volumes returns this node's dynamic volumes, except those that are migrating or awaiting a
// restore.
func (n *Node) Volumes() (all []cluster.Volume) { return n.volumes.list() }

// SaveVolume writes a point-in-time archive of the volume.
func (n *Node) SaveVolume(ctx context.Context, v cluster.Volume, to io.Writer) error {
	return n.volumes.save(ctx, v, to)
}

package work

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// Movers is the node's client interface for volume migration. It reaches the servers and, through
// them, other nodes. All methods may be called concurrently.
type Movers interface {
	// MoveVolume reports a migration step and returns the volume's resulting state, or nil if it
	// does not exist. Only the ID and HostPath of v are used.
	MoveVolume(ctx context.Context, node cluster.ID, v cluster.Volume, step cluster.VolumeStep) (*cluster.Volume, error)
	// FollowVolume streams from the source node the changes that the local copy lacks. last
	// requests the final pass, for which the source's tasks must have stopped, and after which none
	// starts there. The caller closes the stream.
	FollowVolume(ctx context.Context, node, id cluster.ID, copied string, last bool) (io.ReadCloser, error)
}

const (
	// migrationPollInterval is the time between checks of migrating volumes. Failed attempts back
	// off from it up to maxMigrationRetryDelay.
	migrationPollInterval, maxMigrationRetryDelay = time.Second, 30 * time.Second
	// cutoverThreshold ends the live passes: after a shorter pass, so little is left that the tasks
	// can be stopped for the rest.
	cutoverThreshold = 2 * time.Second
	// maxLivePasses limits the passes that run while tasks keep writing.
	maxLivePasses = 5
	// cutoverRetryDelay is the time between attempts at the final pass while tasks are stopping.
	cutoverRetryDelay = 200 * time.Millisecond
)

// volumeMigrations tracks the volumes that are moving to or from this node.
type volumeMigrations struct {
	wake chan struct{} // holds a token when there may be work

	mu       sync.Mutex // guards the fields below
	sources  map[cluster.ID]*volume.Source
	progress map[cluster.ID]cluster.VolumeProgress
	busy     map[cluster.ID]bool // incoming volumes that a goroutine is working on
}

func newVolumeMigrations() volumeMigrations {
	return volumeMigrations{wake: make(chan struct{}, 1), sources: map[cluster.ID]*volume.Source{}, progress: map[cluster.ID]cluster.VolumeProgress{}, busy: map[cluster.ID]bool{}}
}

func (m *volumeMigrations) notify() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

func (m *volumeMigrations) source(id cluster.ID) *volume.Source {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sources[id] == nil {
		m.sources[id] = new(volume.Source)
	}
	return m.sources[id]
}

// tryAcquire claims an incoming volume until release, and reports whether it was unclaimed.
func (m *volumeMigrations) tryAcquire(id cluster.ID) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	free := !m.busy[id]
	m.busy[id] = true
	return free
}

func (m *volumeMigrations) release(id cluster.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.busy, id)
}

func (m *volumeMigrations) forget(id cluster.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.sources, id)
	delete(m.progress, id)
}

func (m *volumeMigrations) updateProgress(id cluster.ID, change func(*cluster.VolumeProgress)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.progress[id]
	change(&p)
	m.progress[id] = p
}

// migrationLoop receives incoming volumes and cleans up outgoing ones, until ctx is done.
func (n *Node) migrationLoop(ctx context.Context) {
	if n.volumes == nil || n.config.Movers == nil {
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		incoming, outgoing := n.volumes.Travelling()
		for _, v := range outgoing {
			n.finishOutgoing(ctx, v)
		}
		n.publishVolumes()
		for _, v := range incoming {
			if n.migrations.tryAcquire(v.ID) {
				wg.Go(func() {
					defer n.migrations.release(v.ID)
					for retry := migrationPollInterval; !n.migrateIncoming(ctx, v) && sleepCtx(ctx, retry); retry = min(2*retry, maxMigrationRetryDelay) {
					}
				})
			}
		}
		var retry <-chan time.Time
		if len(incoming)+len(outgoing) > 0 {
			retry = time.After(migrationPollInterval)
		}
		select {
		case <-n.migrations.wake:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// finishOutgoing removes the local copy of a volume that has moved, or takes the volume back if the
// move was canceled.
func (n *Node) finishOutgoing(ctx context.Context, v cluster.Volume) {
	now, err := n.config.Movers.MoveVolume(ctx, n.ID(), v, cluster.VolumeLook)
	if err != nil || now == nil || now.Move != nil { // keep the data of an unknown volume: it may be the only copy
		return
	}
	if now.NodeID == n.ID() {
		if err = n.volumes.TakeBack(v.ID); err == nil {
			n.log.Info("volume move was canceled; the volume stays on this node", "volume", v.Name)
		}
	} else if err = n.volumes.LetGo(v.ID); err == nil {
		n.log.Info("volume moved to another node; removed the local copy", "volume", v.Name)
	}
	if err != nil {
		n.log.Warn("volume moved, but cannot remove the local copy yet", "volume", v.Name, "err", err)
		return
	}
	n.migrations.forget(v.ID)
}

// migrateIncoming makes one attempt to receive a volume, and records a failure in its progress. It
// reports whether the migration is finished.
func (n *Node) migrateIncoming(ctx context.Context, v cluster.Volume) bool {
	now, err := n.config.Movers.MoveVolume(ctx, n.ID(), v, cluster.VolumeLook)
	for streams := 1; err == nil && now != nil && now.Move != nil && now.Move.To == n.ID() && now.NodeID != n.ID(); streams++ {
		start := time.Now()
		if err = n.receivePass(ctx, v, false); err != nil {
			break
		}
		if time.Since(start) < cutoverThreshold || streams == maxLivePasses {
			now, err = n.config.Movers.MoveVolume(ctx, n.ID(), v, cluster.VolumeTake)
		}
	}
	for err == nil && now != nil && now.Move != nil && now.Move.To == n.ID() {
		if err = n.receivePass(ctx, v, true); err == nil {
			now, err = n.config.Movers.MoveVolume(ctx, n.ID(), v, cluster.VolumeHave)
		} else if cluster.CodeOf(err) == cluster.CodeConflict { // tasks are still using it
			n.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { p.Doing = err.Error() })
			if !sleepCtx(ctx, cutoverRetryDelay) {
				return false
			}
			now, err = n.config.Movers.MoveVolume(ctx, n.ID(), v, cluster.VolumeTake)
		}
	}
	switch {
	case err == nil && (now == nil || now.NodeID != n.ID()):
		err = n.volumes.GiveUp(v.ID) // the move was canceled
	case err == nil:
		if err = n.volumes.Arrived(v.ID); err == nil {
			n.log.Info("received volume from another node", "volume", v.Name)
		}
	}
	if err == nil {
		n.migrations.forget(v.ID)
		return true
	}
	if ctx.Err() == nil {
		before := ""
		n.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { before, p.Fault = p.Fault, err.Error() })
		if before != err.Error() {
			n.log.Warn("cannot receive volume from another node; retrying", "volume", v.Name, "err", err)
		}
	}
	return false
}

// receivePass receives one stream of changes from the source node.
func (n *Node) receivePass(ctx context.Context, v cluster.Volume, last bool) error {
	from, err := n.config.Movers.FollowVolume(ctx, n.ID(), v.ID, n.volumes.Has(v.ID), last)
	if err != nil {
		return err
	}
	defer from.Close()
	doing := "copying while tasks keep running"
	if last {
		doing = "copying the remaining changes"
	}
	n.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { p.Doing, p.Fault = doing, "" })
	_, err = n.volumes.Receive(ctx, v.ID, countingReader{from, func(some int) {
		n.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { p.Bytes += int64(some) })
	}})
	return err
}

// countingReader reports the size of each read.
type countingReader struct {
	io.Reader
	onRead func(int)
}

func (c countingReader) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.onRead(n)
	return n, err
}

// serveFollow streams the changes of a volume that another node lacks.
func (n *Node) serveFollow(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	if err := n.volumes.Readable(v.ID); err != nil {
		return err
	}
	if r.URL.Query().Get("last") == "true" {
		release, err := n.holdUnused(v, "it is being moved to another node")
		if cluster.CodeOf(err) == cluster.CodeRejected {
			return cluster.Errorf(cluster.CodeConflict, "%w", err)
		}
		if err != nil {
			return err
		}
		defer release()
		if err := n.volumes.Give(v.ID); err != nil {
			return err
		}
		n.migrations.notify()
	}
	w.Header().Set("Content-Type", "application/x-tar")
	if _, err := n.migrations.source(v.ID).Write(r.Context(), w, v.HostPath, r.URL.Query().Get("has")); err != nil {
		n.log.Warn("another node could not read the whole volume", "volume", v.Name, "err", err)
		panic(http.ErrAbortHandler) // a partial response must not look complete
	}
	return nil
}

// serveProgress returns the progress of an incoming volume.
func (n *Node) serveProgress(v cluster.Volume, w http.ResponseWriter, r *http.Request) error {
	n.migrations.mu.Lock()
	p := n.migrations.progress[v.ID]
	n.migrations.mu.Unlock()
	return writeJSON(w, r, p)
}

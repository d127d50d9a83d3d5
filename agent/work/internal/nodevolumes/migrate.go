// This file moves volumes between nodes.

package nodevolumes

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// Migrator reaches the servers and other nodes for a move. work.VolumeMigrator states its contract.
type Migrator interface {
	MoveVolume(ctx context.Context, node cluster.ID, v cluster.Volume, step cluster.VolumeStep) (*cluster.Volume, error)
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
	sources  map[cluster.ID]*volume.SyncSender
	progress map[cluster.ID]cluster.VolumeProgress
	busy     map[cluster.ID]bool // incoming volumes that a goroutine is working on
}

func newVolumeMigrations() volumeMigrations {
	return volumeMigrations{wake: make(chan struct{}, 1), sources: map[cluster.ID]*volume.SyncSender{}, progress: map[cluster.ID]cluster.VolumeProgress{}, busy: map[cluster.ID]bool{}}
}

func (m *volumeMigrations) notify() {
	wakeup.Send(m.wake)
}

func (m *volumeMigrations) source(id cluster.ID) *volume.SyncSender {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.sources[id] == nil {
		m.sources[id] = new(volume.SyncSender)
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

// RunMigrations receives incoming volumes and cleans up outgoing ones, until ctx is done.
func (m *Manager) RunMigrations(ctx context.Context) {
	if m.store == nil || m.migrator == nil {
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		incoming, outgoing := m.store.Migrating()
		for _, v := range outgoing {
			m.finishOutgoing(ctx, v)
		}
		m.Publish()
		for _, v := range incoming {
			if m.migrations.tryAcquire(v.ID) {
				wg.Go(func() {
					defer m.migrations.release(v.ID)
					backoff := timeutil.Backoff{Min: migrationPollInterval, Max: maxMigrationRetryDelay}
					for failures := 1; !m.migrateIncoming(ctx, v); failures++ {
						if !timeutil.Sleep(ctx, backoff.Delay(failures)) {
							return
						}
					}
				})
			}
		}
		var retry <-chan time.Time
		if len(incoming)+len(outgoing) > 0 {
			retry = time.After(migrationPollInterval)
		}
		select {
		case <-m.migrations.wake:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// finishOutgoing removes the local copy of a volume that has moved, or takes the volume back if the
// move was canceled.
func (m *Manager) finishOutgoing(ctx context.Context, v cluster.Volume) {
	current, err := m.migrator.MoveVolume(ctx, m.host.Self().ID, v, cluster.VolumeLook)
	if err != nil || current == nil || current.Move != nil || current.ClassMove.IsFinal() { // keep the data of an unknown volume: it may be the only copy
		return
	}
	if current.NodeID == m.host.Self().ID && current.Share == nil {
		release, busy := m.store.Hold(v.ID, "its move is being canceled")
		if busy != nil { // another final copy can have begun
			return
		}
		defer release()
		if err = m.store.AbortMoveOut(v.ID); err == nil {
			m.log.Info("volume move was canceled; the volume stays on this node", "volume", v.Name)
		}
	} else if err = m.store.CompleteMoveOut(v.ID); err == nil {
		m.log.Info("volume has moved; removed the local copy", "volume", v.Name)
	}
	if err != nil {
		m.log.Warn("volume moved, but cannot remove the local copy yet", "volume", v.Name, "err", err)
		return
	}
	m.migrations.forget(v.ID)
}

// migrateIncoming makes one attempt to receive a volume, and records a failure in its progress. It
// reports whether the migration is finished.
func (m *Manager) migrateIncoming(ctx context.Context, v cluster.Volume) bool {
	current, err := m.migrator.MoveVolume(ctx, m.host.Self().ID, v, cluster.VolumeLook)
	if err == nil && current != nil && current.ClassMove.Active() { // package shares is filling it
		return true
	}
	for passes := 1; err == nil && current != nil && current.Move != nil && current.Move.To == m.host.Self().ID && current.NodeID != m.host.Self().ID; passes++ {
		start := time.Now()
		if err = m.receivePass(ctx, v, false); err != nil {
			break
		}
		if time.Since(start) < cutoverThreshold || passes == maxLivePasses {
			current, err = m.migrator.MoveVolume(ctx, m.host.Self().ID, v, cluster.VolumeTake)
		}
	}
	for err == nil && current != nil && current.Move != nil && current.Move.To == m.host.Self().ID {
		if err = m.receivePass(ctx, v, true); err == nil {
			current, err = m.migrator.MoveVolume(ctx, m.host.Self().ID, v, cluster.VolumeHave)
		} else if cluster.CodeOf(err) == cluster.CodeConflict { // tasks are still using it
			m.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { p.Doing = err.Error() })
			if !timeutil.Sleep(ctx, cutoverRetryDelay) {
				return false
			}
			current, err = m.migrator.MoveVolume(ctx, m.host.Self().ID, v, cluster.VolumeTake)
		}
	}
	switch {
	case err == nil && (current == nil || current.NodeID != m.host.Self().ID || current.Share != nil):
		err = m.store.AbortMoveIn(v.ID) // the move was canceled
	case err == nil:
		if err = m.store.CompleteMoveIn(v.ID); err == nil {
			m.log.Info("received volume from another node", "volume", v.Name)
		}
	}
	if err == nil {
		m.migrations.forget(v.ID)
		return true
	}
	if ctx.Err() == nil {
		before := ""
		m.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { before, p.Fault = p.Fault, err.Error() })
		if before != err.Error() {
			m.log.Warn("cannot receive volume from another node; retrying", "volume", v.Name, "err", err)
		}
	}
	return false
}

// receivePass receives one stream of changes from the source node.
func (m *Manager) receivePass(ctx context.Context, v cluster.Volume, last bool) error {
	from, err := m.migrator.FollowVolume(ctx, m.host.Self().ID, v.ID, m.store.SyncedCopyID(v.ID), last)
	if err != nil {
		return err
	}
	defer from.Close()
	doing := "copying while tasks keep running"
	if last {
		doing = "copying the remaining changes"
	}
	m.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { p.Doing, p.Fault = doing, "" })
	_, err = m.store.Receive(ctx, v.ID, countingReader{volume.WatchFailure(from), func(n int) {
		m.migrations.updateProgress(v.ID, func(p *cluster.VolumeProgress) { p.Bytes += int64(n) })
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

// BeginPass prepares to send the changes of a volume to another node. The caller calls release when
// it has sent them. The last pass fails with CodeConflict while the volume is in use, and no task
// starts with the volume after it.
func (m *Manager) BeginPass(v cluster.Volume, last bool) (_ *volume.SyncSender, release func(), err error) {
	if err := m.store.Readable(v.ID); err != nil {
		return nil, nil, err
	}
	if !last {
		return m.migrations.source(v.ID), func() {}, nil
	}
	release, err = m.holdUnused(v, "it is being moved to another node")
	if cluster.CodeOf(err) == cluster.CodeRejected {
		return nil, nil, cluster.Errorf(cluster.CodeConflict, "%w", err)
	}
	if err != nil {
		return nil, nil, err
	}
	if err := m.store.BeginMoveOut(v.ID); err != nil {
		release()
		return nil, nil, err
	}
	m.migrations.notify()
	return m.migrations.source(v.ID), release, nil
}

// Progress returns the progress of an incoming volume.
func (m *Manager) Progress(id cluster.ID) cluster.VolumeProgress {
	if m.shares != nil {
		if progress, copying := m.shares.Progress(id); copying {
			return progress
		}
	}
	m.migrations.mu.Lock()
	defer m.migrations.mu.Unlock()
	return m.migrations.progress[id]
}

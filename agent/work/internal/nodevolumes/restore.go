// This file restores volumes from backups.

package nodevolumes

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/policy/backupaction"
	"github.com/cluster/cluster/internal/timeutil"
)

// Restore restores a volume from the backup that open returns. It fails without calling open while
// the volume is in use, unless a task can load a dump. Without replace, the volume must be empty.
func (m *Manager) Restore(ctx context.Context, v cluster.Volume, replace bool, open func() (io.Reader, error)) (sum volume.Sum, err error) {
	var from *bufio.Reader
	var info volume.Info
	openFiles := sync.OnceValues(func() (io.Reader, error) {
		stream, err := open()
		if err != nil {
			return nil, err
		}
		from = bufio.NewReader(stream)
		start, err := from.Peek(volume.InfoSize)
		info = volume.ParseInfo(start)
		switch {
		case info.Dump:
			return nil, errDump
		case err != nil && err != io.EOF:
			return nil, fmt.Errorf("restore volume %q: the volume is unchanged: %w", v.Name, err)
		}
		return from, nil
	})
	if _, found := m.taskWithAction(v, backupaction.Load); found {
		_, err = openFiles()
	}
	if err == nil {
		err = m.using(ctx, v.ID, cluster.ClaimMaintenance, func(ctx context.Context, own *Manager) (err error) {
			sum, err = own.restore(ctx, v, replace, openFiles)
			return err
		})
	}
	if errors.Is(err, errDump) {
		return m.restoreDump(ctx, v, replace, from, info)
	}
	return sum, err
}

func (m *Manager) restore(ctx context.Context, v cluster.Volume, replace bool, open func() (io.Reader, error)) (volume.Sum, error) {
	release, err := m.holdForRestore(ctx, v)
	if err != nil {
		return volume.Sum{}, err
	}
	defer release()
	from, err := open()
	if err != nil {
		return volume.Sum{}, err
	}
	sum, err := m.store.Restore(ctx, v.ID, from, replace)
	if errors.Is(err, syscall.ENOSPC) {
		return sum, withSpaceRemedy(err, replace, m.isReplicated(v.ID))
	}
	if err != nil {
		return sum, err
	}
	m.log.Info("volume restored", "volume", v.Name)
	if sum.Warning != "" {
		m.log.Warn("the restored volume differs from its backup", "volume", v.Name, "err", sum.Warning)
	}
	return sum, nil
}

// withSpaceRemedy explains a restore that does not fit. A replicated volume has a fixed size, so free
// space on its disk does not help.
func withSpaceRemedy(err error, replace, replicated bool) error {
	remedy := "free up disk space"
	if replicated {
		remedy = "grow the volume with `cluster volume create -capacity`"
	} else if replace {
		remedy = "the current data is kept until the restore is complete, so both must fit: " + remedy +
			", or back up and delete the volume first"
	}
	return fmt.Errorf("%w: %s", err, remedy)
}

// InterruptedRestores returns the volumes that await a restore while none is running.
func (m *Manager) InterruptedRestores() (ids []cluster.ID) {
	for _, store := range m.stores() {
		ids = append(ids, store.InterruptedRestores()...)
	}
	for _, v := range m.heldShares() {
		if v.Sharing.Incomplete && v.Sharing.ClaimOf(v.NodeID).Mode != cluster.ClaimMaintenance {
			ids = append(ids, v.ID)
		}
	}
	lists.Sort(ids, cluster.ID.Compare)
	return ids
}

// restorePollInterval is the time between attempts to hold a volume for a restore.
const restorePollInterval = 500 * time.Millisecond

// restoreHandoverTimeout is how long a restore waits for an interrupted one to release the volume.
const restoreHandoverTimeout = 10 * time.Second

// holdForRestore is holdUnused for a restore. Allocations that wait for an unfinished restore have
// not opened the volume, so they do not prevent another attempt.
func (m *Manager) holdForRestore(ctx context.Context, v cluster.Volume) (release func(), err error) {
	const what = "a backup is being restored into it"
	for deadline := time.Now().Add(restoreHandoverTimeout); m.store.AwaitsRestore(v.ID); {
		release, err = m.store.Hold(v.ID, what)
		switch {
		case err == nil && m.store.AwaitsRestore(v.ID):
			return release, nil
		case err == nil: // another restore has just finished
			release()
		case time.Now().After(deadline) || !timeutil.Sleep(ctx, restorePollInterval):
			return nil, err
		}
	}
	return m.holdUnused(v, what)
}

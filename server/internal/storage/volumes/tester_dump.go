// This file loads dumps into the copy of a service, which has started on empty volumes.

package volumes

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/backupaction"
	"github.com/cluster/cluster/internal/storage/testrestore"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// minLoadRate extends the timeout of a load, which shows no progress. It is in bytes per second.
	minLoadRate = 1 << 20
	// spacePollInterval is the time between checks of the node's disk during a load.
	spacePollInterval = 2 * time.Second
)

// loadDumps first waits for the checks that the node does not run by itself. The result leaves them out,
// because they have passed without the data.
func (r *testRun) loadDumps(ctx context.Context, a *cluster.Allocation, checks testrestore.Checks, dumps []testPart) error {
	checks.HealthOnly = true
	err := r.runChecks(ctx, a, checks)
	if r.result.Checks = nil; err != nil {
		return err
	}
	for _, part := range dumps {
		if err := r.loadDump(ctx, part); err != nil {
			return err
		}
		r.result.Checks = append(r.result.Checks, "action "+backupaction.Load+" of task "+r.Service.Loader(part.volume.Name))
	}
	return nil
}

// loadDump stops before the node's disk is full, because the size of the loaded data is not known in advance.
func (r *testRun) loadDump(ctx context.Context, part testPart) error {
	r.enter("Loading %s", part.backup.Name)
	started := time.Now()
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for timeutil.Sleep(ctx, spacePollInterval) {
			if space, err := r.readSpace(ctx); err == nil && space.Usable() == 0 {
				cancel(fmt.Errorf("node %s is running out of disk space: free some, or test with -sample", r.m.nodeName(r.node)))
			}
		}
	})
	size, err := r.fill(ctx, part, func() {
		r.stall.Reset(testrestore.CommandTimeout + time.Duration(r.current().Bytes/minLoadRate)*time.Second)
	})
	switch {
	case err == nil:
		r.result.Bytes, r.result.RestoreTime = r.result.Bytes+size, r.result.RestoreTime+time.Since(started)
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("load %s: %w", part.backup.Name, context.Cause(ctx))
	}
	r.output = err.Error() // it can quote the data, which readers of the stored result may not see
	return readError{fmt.Errorf("%s did not load", part.backup.Name)}
}

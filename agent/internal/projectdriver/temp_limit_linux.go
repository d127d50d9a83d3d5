// This file waits for a task, and limits its temporary files meanwhile. File system quotas are not
// generally available, so it polls.

package projectdriver

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	maxTempBytes      = 10 << 30
	tempCheckInterval = 2 * time.Second
)

// Wait implements driver.Driver. It kills a task whose temporary files exceed the limit.
func (d *Driver) Wait(ctx context.Context, id string) (driver.Exit, error) {
	watching, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	exceeded := false
	watcher.Go(func() {
		for timeutil.Sleep(watching, tempCheckInterval) {
			if treeSize(watching, d.dirOf(id).temp()) > d.tempLimit {
				exceeded = true
				d.config.Processes.Kill(watching, id) // if it fails, the next check tries again
			}
		}
	})
	exit, err := d.Tasks.Wait(ctx, id)
	stop()
	watcher.Wait()
	if exceeded {
		exit.Message = fmt.Sprintf("the run's temporary files exceeded the limit of %d MB: keep large files in an image or a volume", d.tempLimit>>20)
	}
	return exit, err
}

// treeSize returns the total size of the files below dir. It ignores files that vanish.
func treeSize(ctx context.Context, dir string) (total int64) {
	const minEntrySize = 4096
	filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil
		}
		if info, err := entry.Info(); err == nil {
			total += max(info.Size(), minEntrySize)
		}
		return ctx.Err()
	})
	return total
}

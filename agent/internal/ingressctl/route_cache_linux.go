// This file caches the idle services on disk, so that their routes stay closed after a start while no
// server is reachable.

package ingressctl

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/server/api"
)

func (c *Controller) routeCachePath() string { return filepath.Join(c.cfg.Dir, "routes.json") }

// loadRouteCache reports whether there is a usable cache.
func (c *Controller) loadRouteCache() bool {
	c.loadUserCache()
	var services []api.IdleService
	err := atomicfile.ReadJSON(c.routeCachePath(), &services)
	if err == nil {
		c.setIdleServices(services)
	} else if !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Logger.Warn("cannot read the cached routes; the ingress is configured once a server responds", "err", err)
	}
	return err == nil
}

func (c *Controller) saveRouteCache(services []api.IdleService) error {
	return atomicfile.WriteJSONConcurrent(c.routeCachePath(), services, atomicfile.SyncFile)
}

// awaitIdleServices returns when the routes without backends are known, or ctx is done. A table without
// them would pass their requests to broader routes.
func (c *Controller) awaitIdleServices(ctx context.Context) {
	timeout := time.After(idleListTimeout)
	for {
		select {
		case <-timeout:
			if c.idle.cached {
				return
			}
			c.cfg.Logger.Info("the ingress is not configured until a server has listed the declared routes")
		case <-c.idle.known:
			return
		case <-ctx.Done():
			return
		}
	}
}

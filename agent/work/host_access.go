// This file keeps the tasks of restricted jobs from taking control of the host.

package work

import (
	"context"
	"fmt"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/policy/hostaccess"
)

// checkHostAccess repeats the servers' check with the interpolated values and this host's devices.
func (s *taskSetup) checkHostAccess(context.Context) error {
	if s.alloc.Job.HostAccess != cluster.HostAccessRestricted {
		return nil
	}
	s.task.NoNewPrivileges = hostaccess.SeesHostFiles(s.spec) && !s.node.AllowsPrivileged(s.spec.Driver)
	interpolated := *s.spec
	interpolated.User, interpolated.Config = s.task.User, s.task.Config
	for _, use := range hostaccess.OfTask(&interpolated) {
		if use.AllowedOn(s.node) {
			continue
		}
		if ordinary, err := use.LinksToOrdinaryDevice(filepath.EvalSymlinks); err != nil {
			return fmt.Errorf("check option %s: %w", use, err)
		} else if !ordinary {
			return driver.Invalidf("%s", use.Refusal())
		}
	}
	return nil
}

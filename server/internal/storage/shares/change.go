// This file turns a modified volume into a Raft command.

package shares

import (
	"reflect"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// Change is a volume that is being modified, with the allocations that must stop as a result.
type Change struct {
	*cluster.Volume // a copy, including its Sharing and ClassMove

	sn    *state.Snapshot
	stops []cluster.Stop
}

// Edit returns an empty change of the volume.
func Edit(sn *state.Snapshot, v *cluster.Volume) *Change {
	next := *v
	if v.Sharing != nil {
		next.Sharing = new(*v.Sharing)
		next.Sharing.Claims = slices.Clone(v.Sharing.Claims)
	}
	if v.ClassMove != nil {
		next.ClassMove = new(*v.ClassMove)
	}
	return &Change{Volume: &next, sn: sn}
}

func (c *Change) stop(a *cluster.Allocation, why string, lost bool) {
	if !slices.ContainsFunc(c.stops, func(s cluster.Stop) bool { return s.ID == a.ID }) {
		c.stops = append(c.stops, cluster.Stop{ID: a.ID, Description: why, Lost: lost})
	}
}

// Command returns the command that stores the change and replaces the stopped allocations, or nil if
// nothing has changed.
func (c *Change) Command(now time.Time, newID func() cluster.ID) *state.SwapVolumes {
	if len(c.stops) == 0 && reflect.DeepEqual(c.sn.Volume(c.ID), c.Volume) {
		return nil
	}
	command := &state.SwapVolumes{At: now.UnixNano(), Volumes: []*cluster.Volume{c.Volume}, Stops: c.stops}
	evaluated := map[cluster.JobKey]bool{}
	for _, stop := range c.stops {
		a := c.sn.Alloc(stop.ID)
		if job := c.sn.Job(a.Namespace(), a.JobID()); job != nil && !evaluated[job.Key()] {
			evaluated[job.Key()] = true
			command.Evals = append(command.Evals, job.NewEval(newID(), cluster.TriggerAllocStop, now))
		}
	}
	return command
}

func isAlive(n *cluster.Node) bool { return n != nil && n.Alive() }

func writeMode(v *cluster.Volume, a *cluster.Allocation) cluster.WriteMode {
	return v.WriteModeOf(a.Group(), int(a.Index))
}

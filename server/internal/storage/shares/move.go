// This file has the steps of a move between storage classes; see cluster.ClassMove.
//
// The volume keeps its class, and the old data is complete, until the step that reports the final copy.

package shares

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
)

// BeginMove starts a move to the class local, or to a share. node is the node of a volume that becomes
// local, or zero. Naming the volume's own class cancels a move.
func (c *Change) BeginMove(class string, node, id cluster.ID, now time.Time) (err error) {
	switch {
	case class == c.StorageClass():
		c.CancelMove()
		return nil
	case c.ClassMove.Active() && c.ClassMove.Class == class:
		return nil
	case c.ClassMove.Active():
		return rejected("it is already moving to class %s: wait until that is done, or cancel it with -cancel", c.ClassMove.Class)
	case c.Replication != nil || class == cluster.ClassReplicated:
		return rejected("a replicated volume is converted from and to a local one: use `cluster volume move -class`, which does both steps")
	case c.Move != nil:
		return rejected("it is being moved to another node: wait until that is done")
	case c.State != cluster.VolumeReady || c.Sharing != nil && c.Sharing.Incomplete:
		return rejected("it is not ready: `cluster volume status %s` shows details", c.ID.Short())
	case c.ClassMove != nil && c.ClassMove.Fault == "":
		return rejected("the old copy of its last move is being removed: try again in a moment")
	}
	if err := c.checkSource(); err != nil {
		return err
	}
	move := &cluster.ClassMove{ID: id, Phase: cluster.MoveCopying, Class: class, Since: now.UnixNano()}
	if class == cluster.ClassLocal {
		c.NodeID, err = c.localDestination(node)
	} else {
		err = c.planSharedDestination(move, node)
	}
	c.ClassMove, c.ConversionFailure = move, ""
	return err
}

// checkSource refuses a move that would wait for a node that is down, or remove another volume's files.
func (c *Change) checkSource() error {
	if c.Share == nil {
		return nil
	}
	for _, claim := range c.Sharing.Claims {
		if claim.Mode.Writes() && !isAlive(c.sn.Node(claim.NodeID)) {
			return rejected("%s, and is unreachable: bring it back, or make sure that it is off and run `%s`", claim.Describe(), c.ReleaseCommand(claim))
		}
	}
	if c.Sharing.Directory == "" {
		return nil
	}
	return checkCoversNothing(c.sn, c.Volume)
}

// localDestination returns the node that can take a shared volume, and run its allocations.
func (c *Change) localDestination(chosen cluster.ID) (cluster.ID, error) {
	nodes, err := NodesFor(c.sn, c.Volume)
	if err != nil {
		return chosen, err
	}
	err = rejected("that node cannot use the volume's share: choose another")
	volumes := slices.Collect(c.sn.Volumes(cluster.AllNamespaces))
	for _, n := range slices.Backward(nodes) {
		if !chosen.IsZero() && n.ID != chosen {
			continue
		}
		want := *c.Volume
		want.NodeID = n.ID
		_, obstacle := scheduler.PlaceVolume(&want, []*cluster.Node{n}, volumes)
		for a := range c.sn.VolumeUsers(c.Volume) {
			if lack := scheduler.Infeasible(a, n); lack != "" && !a.Terminal() && !a.Job.IsSystem() {
				obstacle = rejected("job %q uses it, and cannot run on node %s: %s", a.JobID(), n.Name, lack)
			}
		}
		if obstacle == nil {
			c.NodeID, err = n.ID, nil
		} else if err != nil {
			err = obstacle
		}
	}
	return c.NodeID, err
}

func (c *Change) planSharedDestination(move *cluster.ClassMove, node cluster.ID) error {
	class, err := FindClass(c.sn, move.Class)
	if err != nil {
		return err
	}
	if !node.IsZero() {
		return cluster.Errorf(cluster.CodeInvalid, "a shared volume is not on a node: omit the node")
	}
	move.Share, move.Directory = &class.Share, directoryName(c.Volume, move.ID)
	holder := c.sn.Node(c.NodeID)
	if !isAlive(holder) || c.Lost(holder) {
		return rejected("its data is unavailable: `cluster volume status %s` shows why", c.ID.Short())
	}
	if obstacle := (&cluster.Volume{Share: move.Share}).ShareObstacle(holder); obstacle != "" {
		return rejected("its node %s %s", holder.Name, obstacle)
	}
	return checkUniqueName(c.sn, c.Volume)
}

// CancelMove ends a move in progress. The volume stays in its class.
func (c *Change) CancelMove() {
	switch m := c.ClassMove; {
	case !m.Active():
	case m.Share == nil: // the node removes a local copy by itself
		c.ClassMove = nil
	default:
		m.Phase, m.Fault = cluster.MoveCleanup, ""
	}
}

// AdvanceMove applies a report. It ignores one that is out of order, or not from the volume's node.
func (c *Change) AdvanceMove(node cluster.ID, report api.ClassMoveReport) error {
	m := c.ClassMove
	if m == nil || m.ID != report.ID || node != c.NodeID {
		return nil
	}
	const maxFault = 1024
	fault := strings.ToValidUTF8(report.Fault[:min(maxFault, len(report.Fault))], "")
	switch {
	case report.Restart:
		if m.Active() { // tasks can use the volume again
			m.Phase, m.Attempt = cluster.MoveCopying, m.Attempt+1
		}
	case report.Done == "" && m.IsFinal(): // another attempt would stop the tasks again
		c.ConversionFailure = fault
		c.CancelMove()
	case report.Done == "":
		m.Fault = fault
	case report.Done != m.Phase, m.Active() && report.Attempt != m.Attempt:
	case m.Phase == cluster.MoveCopying:
		m.Phase, m.Fault = cluster.MoveFinal, ""
	case m.Phase == cluster.MoveCleanup:
		c.ClassMove = nil
	case c.Share != nil && c.Sharing.ClaimOf(node).Mode != cluster.ClaimMaintenance:
		return rejected("the node has lost its claim on volume %q, so the copy may be incomplete", c.Name)
	default:
		return c.finishMove(report)
	}
	return nil
}

// finishMove makes the copy the volume's data.
func (c *Change) finishMove(report api.ClassMoveReport) error {
	m, old := c.ClassMove, *c.Volume
	c.ClassMove, c.SettingsIndex = nil, 0
	if old.Share != nil && old.Sharing.Directory != "" {
		c.ClassMove = &cluster.ClassMove{ID: m.ID, Phase: cluster.MoveCleanup, Class: old.Class, Share: old.Share, Directory: old.Sharing.Directory, Since: m.Since}
	}
	if m.Share == nil {
		c.Class, c.Share, c.Failover, c.Sharing = "", nil, "", nil
		c.HostPath, c.RequestedCapabilities = report.HostPath, c.SingleNodeCapabilities()
		if n := c.sn.Node(c.NodeID); n != nil {
			c.NodePool = n.NodePool
		}
		return nil
	}
	class, err := FindClass(c.sn, m.Class)
	if err == nil && class.Share.String() != m.Share.String() {
		return rejected("the location of class %s has changed", m.Class)
	}
	c.Class, c.Share, c.HostPath, c.Failover = m.Class, m.Share, "", cmp.Or(class.Failover, cluster.FailoverFenced)
	c.Sharing = &cluster.Sharing{Directory: m.Directory, Identity: report.Identity, Revision: class.Revision}
	if old.Sharing != nil {
		c.Sharing.Generation = old.Sharing.Generation
	} else {
		c.NodePool = "" // it was that of its node
	}
	return err
}

// This file plans new shared volumes, and changes of their settings.

package shares

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// directoryName returns a name that is recognizable on the file server, and valid for SMB.
func directoryName(v *cluster.Volume, unique cluster.ID) string {
	const maxPart = 100
	name := strings.NewReplacer("[", "-", "]", "").Replace(v.Name)
	return v.Namespace[:min(maxPart, len(v.Namespace))] + "-" + name[:min(maxPart, len(name))] + "-" + unique.Short()
}

// NewVolume returns the pending volume for a request that has a Share, or a Class that is one.
func NewVolume(sn *state.Snapshot, want *cluster.Volume, id cluster.ID) (*cluster.Volume, error) {
	if !want.ID.IsZero() {
		return nil, cluster.Errorf(cluster.CodeInvalid, "no volume has that ID: omit it")
	}
	v := *want
	v.ID, v.ModifyIndex, v.SettingsIndex, v.Move, v.PluginID = id, 0, 0, nil, cluster.VolumeFolder
	v.Sharing = &cluster.Sharing{Incomplete: want.IsRestoreTarget()}
	if want.Share == nil {
		class, err := FindClass(sn, want.Class)
		if err != nil {
			return nil, err
		}
		v.Share, v.Failover = &class.Share, cmp.Or(want.Failover, class.Failover)
		v.Sharing.Directory, v.Sharing.Revision = directoryName(want, id), class.Revision
	} else if len(want.Parameters) > 0 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "the cluster does not change the owner or mode of a registered share: remove the parameters")
	}
	v.Failover = cmp.Or(v.Failover, cluster.FailoverFenced)
	if err := checkUniqueName(sn, &v); err != nil {
		return nil, err
	}
	nodes, err := NodesFor(sn, &v)
	if err != nil {
		return nil, err
	}
	v.NodeID = nodes[0].ID
	return &v, nil
}

// checkUniqueName refuses a name that means other data on some node.
func checkUniqueName(sn *state.Snapshot, v *cluster.Volume) error {
	for other := range sn.Volumes(v.Namespace) {
		if other.Name == v.Name && other.ID != v.ID {
			return rejected("volume %s has that name, and the name of a shared volume must be unique in its namespace: "+
				"delete that volume, or choose another name", other.ID.Short())
		}
	}
	for n := range sn.Nodes() {
		if _, configured := n.HostVolume(v.Name); configured {
			return rejected("node %s has a configured host_volume with that name: remove it there, remove the node if it is gone, or choose another name", n.Name)
		}
	}
	return nil
}

// NodesFor returns the volume's Candidates, or an error that says why there are none.
func NodesFor(sn *state.Snapshot, v *cluster.Volume) ([]*cluster.Node, error) {
	all := slices.Collect(sn.Nodes())
	if nodes := Candidates(v, all); len(nodes) > 0 {
		return nodes, nil
	}
	for _, n := range all {
		if obstacle := v.ShareObstacle(n); obstacle != "" && n.Alive() {
			return nil, rejected("no node can use the share: node %s %s", n.Name, obstacle)
		}
	}
	return nil, rejected("no node can use the share, because no client is ready")
}

// Configure applies the settings of next, which is the volume as a request wants it.
func (c *Change) Configure(next *cluster.Volume) error {
	relocates := next.Share.String() != c.Share.String()
	changesAccess := !slices.Equal(next.RequestedCapabilities, c.RequestedCapabilities) || next.Share.ReadOnly() != c.Share.ReadOnly()
	switch {
	case c.State == cluster.VolumeUnavailable:
		return rejected("it is pending deletion: delete it again first")
	case c.ClassMove.Active():
		return rejected("it is moving to class %s: try again when that is done", c.ClassMove.Class)
	case !maps.Equal(next.Parameters, c.Parameters):
		return cluster.Errorf(cluster.CodeInvalid, "the owner and mode of a shared volume are set only when it is created: change them on the file server")
	case relocates && len(c.Sharing.Claims) > 0:
		return rejected("its share cannot change while %s: stop its jobs first", c.Sharing.Claims[0].Describe())
	}
	if relocates || changesAccess {
		for a := range c.sn.VolumeUsers(c.Volume) {
			return rejected("its share and access modes cannot change while allocation %s of job %q uses it: stop the job first", a.ID.Short(), a.JobID())
		}
	}
	c.Share, c.Failover, c.NodePool, c.Constraints = next.Share, next.Failover, next.NodePool, next.Constraints
	c.RequestedCapabilities = next.RequestedCapabilities
	c.RequestedCapacityMinBytes, c.RequestedCapacityMaxBytes = next.RequestedCapacityMinBytes, next.RequestedCapacityMaxBytes
	c.SettingsIndex = 0
	return nil
}

// Warnings describes the risks of a shared volume's settings.
func Warnings(sn *state.Snapshot, v *cluster.Volume) (all []string) {
	warn := func(format string, args ...any) {
		all = append(all, fmt.Sprintf("volume %q: ", v.Name)+fmt.Sprintf(format, args...))
	}
	if v.RequestedCapacityMaxBytes > 0 {
		warn("capacity_max is not enforced on a share: set a quota on the file server")
	}
	if slices.ContainsFunc(v.Share.Options, func(o string) bool { return o == "soft" || o == "softerr" }) && !v.Share.ReadOnly() {
		warn("with the mount option soft, writes fail while the server is unreachable, which can corrupt files: remove it")
	}
	if v.Failover == cluster.FailoverLease {
		warn("it fails over on the lease alone, so a partitioned node that returns can overwrite newer data")
	}
	if overlap := overlapWarning(sn, v); overlap != "" {
		warn("%s", overlap)
	}
	// A class is recognized by its marker.
	if kind := v.Sharing.Identity.Filesystem; v.Class == "" && slices.Contains(diskFilesystems, kind) && len(slices.Collect(sn.Nodes())) > 1 {
		warn("%s is on %s, which hosts usually do not share, and nodes cannot check that they see the same files: "+
			"if they do not, register it with -node and -path instead", v.Share, kind)
	}
	return all
}

var diskFilesystems = []string{"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlay"}

// CheckDelete refuses to forget the write claims on a registered share, which can be registered again,
// and to remove the files of another volume.
func CheckDelete(sn *state.Snapshot, v *cluster.Volume) error {
	if v.Sharing.Directory != "" {
		return checkCoversNothing(sn, v)
	}
	for _, claim := range v.Sharing.Claims {
		if claim.Mode.Writes() {
			return rejected("%s: try again when it has released its claim, or make sure that it is off and run `%s`",
				claim.Describe(), v.ReleaseCommand(claim))
		}
	}
	return nil
}

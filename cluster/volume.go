// This file defines volume requests in jobs, host volumes from the agent configuration, and the
// placement failure reasons about volumes.

package cluster

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// VolumeRequest requests a persistent volume that the group's tasks can mount. See [Persistent
// volumes](../guides/volumes.md).
type VolumeRequest struct {
	// Name is the name that tasks in the group use for the volume.
	Name string `hcl:"name,label"`
	// Type is the volume type. Both types use the cluster volume or static host volume with the
	// source's name. With csi, the claim on a volume that is local to a node is always sticky.
	Type string `hcl:"type" enum:"host csi"`
	// Source is the name of the volume on the node or in the cluster.
	Source string `hcl:"source"`
	// ReadOnly requests read-only access.
	ReadOnly bool `hcl:"read_only"`
	// Sticky binds an allocation and its replacements to the volume that it used first.
	Sticky bool `hcl:"sticky"`
	// PerAlloc appends the allocation index ([0], [1], …) to the source, so that each allocation
	// has its own volume.
	PerAlloc bool `hcl:"per_alloc"`
	// AccessMode controls concurrent use. With single-node-writer, single-node-single-writer and
	// multi-node-single-writer, one allocation writes to the volume at a time, and the next starts
	// only after the previous one has fully stopped. With single-node-multi-writer or no access mode,
	// the writers share one node. With multi-node-multi-writer, those of a shared volume can be on any.
	AccessMode string `hcl:"access_mode"`
	// AttachmentMode specifies how the volume is attached.
	AttachmentMode string `hcl:"attachment_mode" enum:"file-system block-device"`
	// FSGroup gives this group ID ownership of the volume's files, and read and write access, before the
	// tasks start. New files inherit the group. Tasks need it among their groups; see group_add.
	FSGroup *int `hcl:"fs_group" json:",omitempty"`
	// FSGroupChange selects when fs_group is applied: for each allocation (always, the default), or only if
	// the volume's root does not have the group and its permissions.
	FSGroupChange string `hcl:"fs_group_change" enum:"always on_root_mismatch" json:",omitempty"`
	// MountOptions are mount options for CSI volumes.
	MountOptions *MountOptions `hcl:"mount_options,block"`
}

// VolumeTypeCSI is the VolumeRequest.Type of job files that were written for a CSI plugin.
const VolumeTypeCSI = "csi"

// SourceFor returns the name of the volume that the allocation with that index uses.
func (r *VolumeRequest) SourceFor(index int) string {
	if r.PerAlloc {
		return fmt.Sprintf("%s[%d]", r.Source, index)
	}
	return r.Source
}

// WritesTo reports whether the group's allocation with that index can write to the named volume,
// and whether it needs exclusive access.
func (g *TaskGroup) WritesTo(volume string, index int) (writes, alone bool) {
	for _, r := range g.Volumes {
		if !r.ReadOnly && r.SourceFor(index) == volume {
			writes, alone = true, alone || r.Exclusive()
		}
	}
	return writes, alone
}

// MountOptions specifies how a CSI volume is mounted.
type MountOptions struct {
	// FSType is the file system type.
	FSType string `hcl:"fs_type"`
	// MountFlags are the flags passed to mount.
	MountFlags []string `hcl:"mount_flags"`
}

// VolumeMount mounts one of the group's volumes in a task.
type VolumeMount struct {
	// Volume is the name of the group's volume or scratch block.
	Volume string `hcl:"volume"`
	// Destination is the mount path inside the task.
	Destination string `hcl:"destination"`
	// ReadOnly mounts the volume read-only.
	ReadOnly bool `hcl:"read_only"`
	// Subpath mounts a file or directory inside the volume. A missing one is created as a directory. It
	// can refer to the task's environment variables.
	Subpath string `hcl:"subpath" json:",omitempty"`
	// Populate fills an empty volume with the image's files at the destination, as Docker does.
	Populate bool `hcl:"populate" json:",omitempty"`
	// PropagationMode controls whether nested mounts propagate between the host and the task.
	PropagationMode string `hcl:"propagation_mode" enum:"private host-to-task bidirectional" default:"private"`
	// SELinuxLabel is the SELinux relabelling option: "", "z" or "Z".
	SELinuxLabel string `hcl:"selinux_label"`
}

// HostVolume is a directory or file on a node that jobs can mount.
type HostVolume struct {
	Name     string
	Path     string
	ReadOnly bool
	ID       string // "" for a volume from the agent configuration
}

// These prefixes, followed by a volume name, are the node attributes that list host volumes.
// Attributes are used because servers of every release store them, and unique ones do not affect
// the node's class.
const (
	attributeVolume         = "unique.host_volume."
	attributeReadOnlyVolume = "unique.host_volume_read_only."
)

// SetAttribute adds the volume to a node's attributes.
func (v HostVolume) SetAttribute(attributes map[string]string) {
	if v.ReadOnly {
		attributes[attributeReadOnlyVolume+v.Name] = v.Path
		return
	}
	attributes[attributeVolume+v.Name] = v.Path
}

// HostVolume returns the node's volume with that name, if it has one.
func (n *Node) HostVolume(name string) (HostVolume, bool) {
	if path, ok := n.Attributes[attributeVolume+name]; ok {
		return HostVolume{Name: name, Path: path}, true
	}
	path, ok := n.Attributes[attributeReadOnlyVolume+name]
	return HostVolume{Name: name, Path: path, ReadOnly: true}, ok
}

// HostVolumes returns all of the node's volumes by name.
func (n *Node) HostVolumes() map[string]HostVolume {
	all := map[string]HostVolume{}
	for key := range n.Attributes {
		name, found := strings.CutPrefix(key, attributeVolume)
		if !found {
			name, found = strings.CutPrefix(key, attributeReadOnlyVolume)
		}
		if found {
			all[name], _ = n.HostVolume(name)
		}
	}
	return all
}

// AttributeVolumes, after "driver.NAME.", is the attribute of nodes on which that driver supports
// volumes.
const AttributeVolumes = "host_volumes"

// UnavailableClause returns a clause to follow the node's name that explains why it accepts no
// allocations, or "" if it does.
func (n *Node) UnavailableClause() string { return n.Unavailability().keyClause() }

// NoVolume returns the placement failure reason for a node that lacks the volume.
func NoVolume(name string) string { return reasonMissingVolume + strconv.Quote(name) }

// DeletedVolume returns the placement failure reason for a force-deleted volume, for which creating
// an empty one must not be advised.
func DeletedVolume(name string) string { return NoVolume(name) + reasonVolumeDeleted }

// AwaitedVolume returns the placement failure reason for a volume whose node cannot take the group.
// bound is set if no other volume of that name can be used.
func AwaitedVolume(name, node, why string, bound bool) string {
	if bound {
		return fmt.Sprintf("host volume %q%s%s%s", name, reasonVolumeBound, node, why)
	}
	return fmt.Sprintf("host volume %q%s%s%s", name, reasonVolumeOnNode, node, why)
}

// UnmadeVolume returns the placement failure reason for a volume that is still pending.
func UnmadeVolume(name string) string {
	return "host volume " + strconv.Quote(name) + reasonVolumePending
}

// TakenVolume returns the placement failure reason for an exclusive volume that is in use. holder
// names the allocation that uses it, or is "" for one of the same group.
func TakenVolume(name, holder string) string {
	if holder == "" {
		return reasonVolumeInUse + strconv.Quote(name)
	}
	return fmt.Sprintf("%s%q: %s%s", reasonVolumeInUse, name, holder, reasonHolderSuffix)
}

// CSIPluginConfig runs the task as a CSI storage plugin.
type CSIPluginConfig struct {
	// ID is the plugin ID.
	ID string `hcl:"id"`
	// Type is the plugin component that the task runs.
	Type string `hcl:"type" enum:"node controller monolith"`
	// MountDir is the directory in which the plugin creates its socket.
	MountDir string `hcl:"mount_dir" default:"/csi"`
	// StagePublishBaseDir is the base directory for staging and publishing volumes.
	StagePublishBaseDir string `hcl:"stage_publish_base_dir" default:"/local/csi"`
	// HealthTimeout is how long the plugin may take to become healthy.
	HealthTimeout time.Duration `hcl:"health_timeout" default:"30s"`
}

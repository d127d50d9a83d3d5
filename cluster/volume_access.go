// This file decides how the allocations that write to a volume may share it.

package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// WriteMode is with whom an allocation shares write access to a volume. Larger values share more.
type WriteMode int

// The write modes.
const (
	WritesNothing  WriteMode = iota // it only reads
	WritesAlone                     // no other allocation writes
	WritesOnNode                    // other writers are on the same node
	WritesAnywhere                  // other writers can be on any node
)

// accessModes are the access modes of volumes and of requests with type = "host".
var accessModes = []string{"single-node-reader-only", "single-node-writer", "single-node-single-writer", "single-node-multi-writer",
	"multi-node-reader-only", "multi-node-single-writer", "multi-node-multi-writer"}

func writeModeOf(accessMode string) WriteMode {
	switch accessMode {
	case "single-node-writer", "single-node-single-writer", "multi-node-single-writer":
		return WritesAlone
	case "single-node-multi-writer":
		return WritesOnNode
	case "multi-node-multi-writer":
		return WritesAnywhere
	}
	return WritesNothing
}

// IsMultiNode reports whether an access mode needs a shared volume to take effect.
func IsMultiNode(accessMode string) bool { return strings.HasPrefix(accessMode, "multi-node-") }

// Exclusive reports whether the request needs exclusive write access.
func (r *VolumeRequest) Exclusive() bool {
	return !r.ReadOnly && writeModeOf(r.AccessMode) == WritesAlone
}

// WidestAccessMode returns the access mode of the volume that allows the most, or "" if it has none.
func (v *Volume) WidestAccessMode() (widest string) {
	for _, c := range v.RequestedCapabilities {
		if widest == "" || writeModeOf(c.AccessMode) > writeModeOf(widest) {
			widest = c.AccessMode
		}
	}
	return widest
}

// widestMode returns the most that the volume's access modes allow. It must have one.
func (v *Volume) widestMode() WriteMode { return writeModeOf(v.WidestAccessMode()) }

// Exclusive reports whether every writer of the volume needs exclusive access.
func (v *Volume) Exclusive() bool {
	return len(v.RequestedCapabilities) > 0 && v.widestMode() <= WritesAlone
}

// WriteModeOf returns how the group's allocation with that index writes to the volume. A request
// without an access mode takes the volume's. If that has none either, writers share one node.
func (v *Volume) WriteModeOf(g *TaskGroup, index int) (mode WriteMode) {
	for _, r := range g.Volumes {
		if r.ReadOnly || r.SourceFor(index) != v.Name || v.Share.ReadOnly() {
			continue
		}
		own := writeModeOf(r.AccessMode)
		switch {
		case own == WritesNothing && len(v.RequestedCapabilities) == 0:
			own = WritesOnNode
		case own == WritesNothing:
			own = max(WritesAlone, v.widestMode())
		case len(v.RequestedCapabilities) > 0: // the volume's modes may have changed since the placement
			own = min(own, max(WritesAlone, v.widestMode()))
		}
		if mode == WritesNothing || own < mode {
			mode = own
		}
	}
	return mode
}

// Refuses returns the reason why a request may not use the volume, or "". Read-only requests always
// may, and a request without an access mode takes the volume's.
func (v *Volume) Refuses(r *VolumeRequest) string {
	var modes []string
	for _, c := range v.RequestedCapabilities {
		modes = append(modes, c.AccessMode)
	}
	wanted, writes := writeModeOf(r.AccessMode), v.widestMode() != WritesNothing
	if v.Share == nil {
		wanted = min(wanted, WritesOnNode)
	}
	// Nomad matches the modes of host volumes by name.
	byEffect := r.AccessMode == "" || v.Share != nil || r.Type == VolumeTypeCSI || IsMultiNode(r.AccessMode)
	switch {
	case len(modes) == 0 || r.ReadOnly || slices.Contains(modes, r.AccessMode) || byEffect && writes && wanted <= v.widestMode():
		return ""
	case !writes:
		return fmt.Sprintf("host volume %q is read-only, but the group requests write access: set read_only = true", v.Name)
	default:
		return fmt.Sprintf("host volume %q was created with access_mode %s, but the group requests %s", v.Name, strings.Join(modes, ", "), r.AccessMode)
	}
}

// SingleNodeCapabilities returns the volume's access modes as they apply on one node.
func (v *Volume) SingleNodeCapabilities() (all []VolumeCapability) {
	for _, c := range v.RequestedCapabilities {
		if c.AccessMode = strings.Replace(c.AccessMode, "multi-node-", "single-node-", 1); !slices.Contains(all, c) {
			all = append(all, c)
		}
	}
	return all
}

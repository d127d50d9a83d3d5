// This file finds volumes and classes whose files are inside those of another volume.

package shares

import (
	"fmt"
	"path"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// place returns where a shared volume's files are, as far as the names of shares tell.
func place(v *cluster.Volume) string {
	share := *v.Share
	share.Path = path.Join(share.Path, v.Sharing.Directory)
	return share.String()
}

func contains(outer, inner string) bool {
	return strings.HasPrefix(inner+"/", strings.TrimSuffix(outer, "/")+"/")
}

// covered names a class or another volume that would lose files if those of v were removed, or returns "".
func covered(sn *state.Snapshot, v *cluster.Volume) string {
	for _, class := range Classes(sn, v.Namespace, func(*cluster.Volume) bool { return false }) {
		if class.Share != nil && contains(place(v), class.Share.String()) {
			return "storage class " + class.Name
		}
	}
	for other := range sn.Volumes(cluster.AllNamespaces) {
		if other.ID != v.ID && other.Share != nil && contains(place(v), place(other)) {
			return "volume " + other.ID.Short()
		}
	}
	return ""
}

// checkCoversNothing refuses to remove the files of a volume that has those of another.
func checkCoversNothing(sn *state.Snapshot, v *cluster.Volume) error {
	if what := covered(sn, v); what != "" {
		return rejected("its files include those of %s, which would be lost: remove that first", what)
	}
	return nil
}

// overlapWarning returns why access modes do not protect all files of the volume, or "".
func overlapWarning(sn *state.Snapshot, v *cluster.Volume) string {
	const consequence = ", and access modes apply to each volume separately"
	if v.Share.ReadOnly() {
		return ""
	}
	if what := covered(sn, v); what != "" {
		return "its files include those of " + what + consequence
	}
	for other := range sn.Volumes(cluster.AllNamespaces) {
		if other.ID != v.ID && other.Share != nil && !other.Share.ReadOnly() && contains(place(other), place(v)) {
			return fmt.Sprintf("its files are inside volume %s%s", other.ID.Short(), consequence)
		}
	}
	return ""
}

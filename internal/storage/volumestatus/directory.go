// This file finds the directory of a volume on a node.

package volumestatus

import "github.com/cluster/cluster/cluster"

// Directory returns where a node has a local volume, an anonymous volume or an old copy. path is "" if
// it has none, as for a replica. n may be nil.
func Directory(n *cluster.Node, id cluster.ID) (namespace, path string) {
	if n == nil {
		return "", ""
	}
	for _, c := range n.VolumeCopies() {
		if c.ID == id && !c.Replica {
			return c.Namespace, c.HostPath
		}
	}
	for _, v := range n.AnonymousVolumes {
		if v.ID == id {
			return v.Namespace, v.HostPath
		}
	}
	return "", ""
}

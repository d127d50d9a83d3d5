package cluster

import (
	"maps"
	"slices"
	"strings"
)

// VolumeCopy is the data of a volume on a node's disk, as that node reports it. It is an old copy
// if the cluster has no volume with its ID: the volume was force-deleted, or restored elsewhere.
type VolumeCopy struct {
	ID        ID // of the volume
	Namespace string
	Name      string
	NodeID    ID
	HostPath  string
}

// attributeVolumeCopy, followed by a volume ID, is the node attribute "NAMESPACE/NAME:PATH". Servers
// of every release store attributes, and keep them while the node is down.
const attributeVolumeCopy = "unique.host_volume_data."

// WithVolumeCopies returns a copy of the node that reports exactly these volumes on its disk.
func (n *Node) WithVolumeCopies(volumes []Volume) *Node {
	next := *n
	next.Attributes = map[string]string{}
	maps.Copy(next.Attributes, n.Attributes)
	maps.DeleteFunc(next.Attributes, func(key, _ string) bool { return strings.HasPrefix(key, attributeVolumeCopy) })
	for i := range volumes {
		v := &volumes[i]
		next.Attributes[attributeVolumeCopy+v.ID.String()] = v.Namespace + "/" + v.Name + ":" + v.HostPath
	}
	return &next
}

// VolumeCopies lists, by ID, the volumes that the node last reported on its disk.
func (n *Node) VolumeCopies() (copies []VolumeCopy) {
	for key, value := range n.Attributes {
		text, found := strings.CutPrefix(key, attributeVolumeCopy)
		if !found {
			continue
		}
		id, err := ParseID(text)
		fullName, path, _ := strings.Cut(value, ":")
		if namespace, name, valid := strings.Cut(fullName, "/"); valid && err == nil {
			copies = append(copies, VolumeCopy{ID: id, Namespace: namespace, Name: name, NodeID: n.ID, HostPath: path})
		}
	}
	slices.SortFunc(copies, func(a, b VolumeCopy) int { return a.ID.Compare(b.ID) })
	return copies
}

// HasVolumeCopy reports whether the node last reported a volume of that name on its disk.
func (n *Node) HasVolumeCopy(namespace, name string) bool {
	return slices.ContainsFunc(n.VolumeCopies(), func(c VolumeCopy) bool { return c.Namespace == namespace && c.Name == name })
}

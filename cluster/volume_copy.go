package cluster

import (
	"maps"
	"slices"
	"strconv"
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
	// Replica is set if the copy is a replica. Minor is then its DRBD device number.
	Replica bool `json:",omitempty"`
	Minor   int  `json:",omitempty"`
	// FormerReplicaOf is set if the volume continues without this replica. ID then identifies only the copy.
	FormerReplicaOf ID `json:",omitzero"`
}

// attributeVolumeCopy, followed by a volume ID, is the node attribute "NAMESPACE/NAME:PATH". Servers
// of every release store attributes, and keep them while the node is down.
const attributeVolumeCopy = "unique.host_volume_data."

// suffixReplicaMinor, after the key of a copy, is the attribute with the Minor of a replica.
const suffixReplicaMinor = ".minor"

// WithVolumeCopies returns a copy of the node that reports exactly these volumes on its disk.
func (n *Node) WithVolumeCopies(volumes []Volume) *Node {
	next := *n
	next.Attributes = map[string]string{}
	maps.Copy(next.Attributes, n.Attributes)
	maps.DeleteFunc(next.Attributes, func(key, _ string) bool { return strings.HasPrefix(key, attributeVolumeCopy) })
	for i := range volumes {
		v := &volumes[i]
		next.Attributes[attributeVolumeCopy+v.ID.String()] = v.Namespace + "/" + v.Name + ":" + v.HostPath
		if v.Replication != nil {
			next.Attributes[attributeVolumeCopy+v.ID.String()+suffixReplicaMinor] = strconv.Itoa(v.Replication.Minor)
		}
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
			minor, err := strconv.Atoi(n.Attributes[key+suffixReplicaMinor])
			copies = append(copies, VolumeCopy{ID: id, Namespace: namespace, Name: name, NodeID: n.ID, HostPath: path,
				Replica: err == nil, Minor: minor})
		}
	}
	slices.SortFunc(copies, func(a, b VolumeCopy) int { return a.ID.Compare(b.ID) })
	return copies
}

// HasVolumeCopy reports whether the node last reported a volume of that name on its disk.
func (n *Node) HasVolumeCopy(namespace, name string) bool {
	return slices.ContainsFunc(n.VolumeCopies(), func(c VolumeCopy) bool { return c.Namespace == namespace && c.Name == name })
}

// CountReplicas returns how many of the node's VolumeCopies are replicas.
func (n *Node) CountReplicas() int {
	return len(slices.DeleteFunc(n.VolumeCopies(), func(c VolumeCopy) bool { return !c.Replica }))
}

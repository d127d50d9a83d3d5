// This file describes a volume in the first header of its backup. Older versions and tar tools
// ignore these records.

package volume

import (
	"archive/tar"
	"bytes"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// paxAccessModes is the PAX key of the volume's access modes, separated by spaces.
const paxAccessModes = "CLUSTER.access"

// paxNamespace is the PAX key of the volume's namespace.
const paxNamespace = "CLUSTER.namespace"

// paxCluster is the PAX key of the ID of the cluster that made the backup.
const paxCluster = "CLUSTER.id"

// paxRepeats marks a backup in which an entry can replace an earlier one of the same name.
const paxRepeats = "CLUSTER.repeats"

// InfoSize is the number of bytes at the start of a backup that ParseInfo needs.
const InfoSize = 2 * blockSize

// Info describes the volume that a backup was made of.
type Info struct {
	Size         int64 // disk usage in bytes, which approximates the size of the backup
	Capabilities []cluster.VolumeCapability
	Namespace    string     // "" if the backup does not record it
	Cluster      cluster.ID // zero if the backup does not record it
	Dump         bool       // it has the output of a dump command instead of the volume's files
}

// InfoOf returns what a backup records of a volume in the given cluster, except for its size.
func InfoOf(v cluster.Volume, in cluster.ID) Info {
	return Info{Capabilities: v.RequestedCapabilities, Namespace: v.Namespace, Cluster: in}
}

// records returns the PAX records of a backup's first header.
func (i Info) records() map[string]string {
	records := map[string]string{"comment": streamMagic, paxTotalSize: strconv.FormatInt(i.Size, 10)}
	if i.Dump {
		records["comment"] = dumpMagic
	}
	var modes []string
	for _, c := range i.Capabilities {
		modes = lists.AppendUnique(modes, c.AccessMode)
	}
	if len(modes) > 0 {
		records[paxAccessModes] = strings.Join(modes, " ")
	}
	if i.Namespace != "" {
		records[paxNamespace] = i.Namespace
	}
	if !i.Cluster.IsZero() {
		records[paxCluster] = i.Cluster.String()
	}
	return records
}

// ParseInfo reads the start of a backup. It returns the zero Info for a backup of an older version,
// and for any other input.
func ParseInfo(start []byte) (i Info) {
	h, err := tar.NewReader(bytes.NewReader(start)).Next()
	if err != nil || h.PAXRecords["comment"] != streamMagic && h.PAXRecords["comment"] != dumpMagic {
		return i
	}
	i.Dump = h.PAXRecords["comment"] == dumpMagic
	i.Size, _ = strconv.ParseInt(h.PAXRecords[paxTotalSize], 10, 64) // 0 if it is missing
	i.Namespace = h.PAXRecords[paxNamespace]
	i.Cluster, _ = cluster.ParseID(h.PAXRecords[paxCluster]) // zero if it is missing
	for mode := range strings.FieldsSeq(h.PAXRecords[paxAccessModes]) {
		i.Capabilities = append(i.Capabilities, cluster.VolumeCapability{AttachmentMode: "file-system", AccessMode: mode})
	}
	return i
}

// This file identifies the cluster, which its backups record.

package backups

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

// ClusterID returns the ID in the cluster's CA certificate. A leader stores that before it serves requests.
func ClusterID(sn *state.Snapshot) cluster.ID {
	var record struct{ Authority string }
	_ = json.Unmarshal(sn.Meta(metakey.Cluster), &record) // without it, there is no block
	if block, _ := pem.Decode([]byte(record.Authority)); block != nil {
		if ca, err := x509.ParseCertificate(block.Bytes); err == nil {
			return pki.ClusterID(ca)
		}
	}
	return cluster.ID{}
}

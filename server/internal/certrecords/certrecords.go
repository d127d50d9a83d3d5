// Package certrecords reads the TLS certificate records that ingress nodes share through the state.
package certrecords

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Records returns the shared records without secrets, and the encrypted secret of each.
func Records(sn *state.Snapshot) (records []cluster.CertificateRecord, sealed [][]byte) {
	for key, value := range sn.Metas(metakey.CertificatePrefix) {
		text, secret, _ := bytes.Cut(value, []byte("\n"))
		records = append(records, cluster.CertificateRecord{Key: strings.TrimPrefix(key, metakey.CertificatePrefix), Index: sn.KeyIndex(state.MetaKey(key)), Text: text})
		sealed = append(sealed, secret)
	}
	return records, sealed
}

// Statuses returns the status of the ingresses' certificates, sorted by name.
func Statuses(sn *state.Snapshot) ([]cluster.CertificateStatus, error) {
	all := []cluster.CertificateStatus{}
	records, _ := Records(sn)
	for _, record := range records {
		var fact cluster.CertificateFact
		if err := json.Unmarshal(record.Text, &fact); err != nil {
			return nil, fmt.Errorf("read certificate %q from the state: %w", record.Key, err)
		}
		if fact.Idle {
			continue
		}
		for _, s := range fact.Status {
			if node, own := strings.CutPrefix(record.Key, cluster.CertificateNodeKey); own {
				s.Node = node
			}
			all = append(all, s)
		}
	}
	lists.SortStable(all, func(a, b cluster.CertificateStatus) int {
		return cmp.Or(slices.Compare(a.Names, b.Names), strings.Compare(a.Source, b.Source), strings.Compare(a.Node, b.Node))
	})
	return mergeIdenticalStatuses(all), nil
}

// mergeIdenticalStatuses merges the statuses of a name into one without a node if all ingresses
// agree. Certificates from files stay listed per node. The input must be sorted by names.
func mergeIdenticalStatuses(all []cluster.CertificateStatus) []cluster.CertificateStatus {
	merged := all[:0]
	for len(all) > 0 {
		first, n, alike := all[0], 0, true
		for ; n < len(all) && slices.Equal(all[n].Names, first.Names); n++ {
			alike = alike && all[n].Like(first)
		}
		if alike && first.Source != route.SourceFile {
			first.Node = ""
			merged = append(merged, first)
		} else {
			merged = append(merged, all[:n]...)
		}
		all = all[n:]
	}
	return merged
}

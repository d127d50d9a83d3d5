// This file converts certificate statuses to Prometheus metrics.

package certificate

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
)

// Metrics returns the expiry of each certificate in the result of [Manager.State].
func Metrics(statuses []cluster.CertificateStatus) (all []figure.Sample) {
	seen := map[[3]string]bool{}
	for _, s := range statuses {
		labels := [3]string{strings.Join(s.Names, ","), s.Source, s.From}
		if seen[labels] { // a file that is configured twice
			continue
		}
		seen[labels] = true
		sample := figure.Sample{
			Name:   "cluster_ingress_certificate_expiry_timestamp_seconds",
			Help:   "Expiry of a TLS certificate in Unix time, or 0 if the name has no certificate.",
			Labels: map[string]string{"names": labels[0], "source": labels[1], "from": labels[2]},
		}
		if !s.Ends.IsZero() {
			sample.Value = float64(s.Ends.Unix())
		}
		all = append(all, sample)
	}
	return all
}

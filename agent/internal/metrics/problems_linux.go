// This file reports the problem list as metrics.

package metrics

import (
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server/api"
)

// Problems returns one sample for each problem, and their counts.
func Problems(all []api.Problem) (samples []figure.Sample) {
	counts := map[api.Severity]int{}
	for _, p := range all {
		counts[p.Severity]++
		samples = append(samples, figure.Sample{Name: "cluster_problem", Help: "1 for each current problem.", Value: 1,
			Labels: map[string]string{"id": p.ID, "code": string(p.Code), "severity": string(p.Severity), "namespace": p.Namespace, "object": p.Object, "caused_by": p.CausedBy}})
	}
	for _, severity := range []api.Severity{api.SeverityWarning, api.SeverityCritical} {
		samples = append(samples, figure.Sample{Name: "cluster_problems", Help: "Current problems, by severity.", Value: float64(counts[severity]),
			Labels: map[string]string{"severity": string(severity)}})
	}
	return samples
}

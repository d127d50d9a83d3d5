// This file builds the reasons for rejecting a node, and records them in placement metrics.

package scheduler

import (
	"maps"
	"reflect"

	"github.com/cluster/cluster/cluster"
)

// rejection is why a node cannot take an allocation. Checks return a pointer, which is nil if the
// node passes. The values are shared between nodes, and must not be modified.
type rejection = cluster.PlacementReason

var (
	driverMissing = &rejection{Code: cluster.PlacementDriverMissing}
	distinctHosts = &rejection{Code: cluster.PlacementDistinctHosts}
	noBridge      = &rejection{Code: cluster.PlacementNoBridge}
)

// otherRejection returns a reason that is only displayed.
func otherRejection(detail string) *rejection {
	return &rejection{Code: cluster.PlacementOther, Detail: detail}
}

func olderAgent(feature string) *rejection {
	return otherRejection("older agent version: no support for " + feature)
}

func constraintRejection(c cluster.Constraint) *rejection {
	code := cluster.PlacementConstraint
	if c.Operand == cluster.OperandDistinctProperty {
		code = cluster.PlacementDistinctProperty
	}
	return &rejection{Code: code, Detail: c.String(), Attribute: c.LTarget}
}

// countRejection counts a node in counts, which is one of the metric's maps. It returns the key.
func countRejection(m *cluster.AllocMetric, counts map[string]int, reason *rejection) string {
	key, known := reason.Key(), len(counts)
	counts[key]++
	if len(counts) > known {
		if m.PlacementReasons == nil {
			m.PlacementReasons = map[string]cluster.PlacementReason{}
		}
		m.PlacementReasons[key] = *reason
	}
	return key
}

// sameFailure reports whether two metrics describe the same failure. It ignores the typed reasons,
// which repeat the keys, and which a stored metric can lack.
func sameFailure(a, b cluster.AllocMetric) bool {
	a.PlacementReasons, b.PlacementReasons = nil, nil
	return reflect.DeepEqual(a, b)
}

// sameEval reports whether two evaluations are equal, comparing their metrics with sameFailure.
func sameEval(a, b cluster.Evaluation) bool {
	same := maps.EqualFunc(a.FailedTGAllocs, b.FailedTGAllocs, sameFailure)
	a.FailedTGAllocs, b.FailedTGAllocs = nil, nil
	return same && reflect.DeepEqual(a, b)
}

// This file decides which commands must wait until all servers are upgraded.

package state

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Needs returns the newest command kind that a server must support to apply c as its proposer
// intends. That is c's own kind, except for a periodic or parameterized job (which older servers
// would schedule like any other), a namespace with rules, a report with cause codes, and a plan
// with volume claims or ports on host networks.
func Needs(c Command) Kind {
	switch c := c.(type) {
	case *RegisterJob:
		if c.Job.IsTemplate() {
			return KindLaunchJob
		}
	case *ReportAllocs:
		if slices.ContainsFunc(c.Updates, hasEventCause) {
			return KindEventCauses
		}
	case *UpsertNamespace:
		if c.Namespace.HasRules() {
			return KindWithAdmission
		}
	case *CommitPlan:
		if slices.ContainsFunc(c.Plan.Places, func(p cluster.Placement) bool { return needsPortFlags(p.Ports) }) {
			return KindReportNetworks
		}
		if c.hasClaims() {
			return max(KindUpsertVolume, c.kind())
		}
	case *WithAdmission:
		return max(KindWithAdmission, Needs(c.Change))
	}
	return c.kind()
}

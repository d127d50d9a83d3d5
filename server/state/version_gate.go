// This file decides which commands must wait until all servers are upgraded.

package state

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Needs returns the newest command kind that a server must support to apply c as its proposer
// intends. That is c's own kind, except for a periodic or parameterized job (which older servers
// would schedule like any other), a namespace with rules, a report with cause codes, and a plan
// with volume claims or ports on host networks, and a job with a gated feature.
func Needs(c Command) Kind {
	if storesGatedJob(c) {
		return KindJobFeatures
	}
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
			return max(KindReportNetworks, c.kind())
		}
		if c.hasClaims() {
			return max(KindUpsertVolume, c.kind())
		}
	case *WithAdmission:
		return max(KindWithAdmission, Needs(c.Change))
	}
	return c.kind()
}

// storesGatedJob reports whether the command stores a job with settings that release 0.2.0 would
// drop.
func storesGatedJob(c Command) bool {
	var job *cluster.Job
	switch c := c.(type) {
	case *RegisterJob:
		job = c.Job
	case *LaunchJob:
		job = c.Job
	case *WithAdmission:
		return storesGatedJob(c.Change)
	}
	return job != nil && job.GatedFeature() != ""
}

// jobCommandVersion returns 2 for a command that stores a gated job. The encoding is that of version
// 1: the number only makes release 0.2.0 halt instead of dropping settings.
func jobCommandVersion(c Command) byte {
	if storesGatedJob(c) {
		return 2
	}
	return 1
}

func (c *RegisterJob) version() byte   { return jobCommandVersion(c) }
func (c *LaunchJob) version() byte     { return jobCommandVersion(c) }
func (c *WithAdmission) version() byte { return jobCommandVersion(c) }

// hasGatedJob reports whether any retained job version has a gated feature.
func (sn *Snapshot) hasGatedJob() bool {
	for _, number := range sn.jobNumbers.All() {
		versions := sn.jobs.At(number).versions
		for i := range versions {
			if versions[i].spec.GatedFeature() != "" {
				return true
			}
		}
	}
	return false
}

// RestoreNeeds returns the newest command kind that all servers must support before this state can
// replace theirs.
func (sn *Snapshot) RestoreNeeds() Kind {
	switch sn.format() {
	case preemptionFormat:
		return KindCommitPreemptions
	case 11:
		return KindJobFeatures
	case 10:
		return KindDeregisterService
	}
	return KindReplaceState
}

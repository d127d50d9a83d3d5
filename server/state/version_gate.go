// This file decides which commands must wait until all servers are upgraded.

package state

import (
	"encoding/json"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
)

// Needs returns the newest command kind that a server must support to apply c as its proposer
// intends. That is c's own kind, except for a periodic or parameterized job (which older servers
// would schedule like any other), a namespace with rules, a report with cause codes, and a plan
// with volume claims or ports on host networks, a job with a gated feature, and a volume with a
// backup host, policy or history.
func Needs(c Command) Kind {
	if gate := gateOf(storedJob(c)); gate != ungated {
		return gate.kind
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
	case *UpsertVolume:
		if hasBackupFields(c) {
			return KindTypedFields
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

func hasBackupFields(c Command) bool {
	upsert, ok := c.(*UpsertVolume)
	if !ok || upsert.Volume == nil {
		return false
	}
	v := upsert.Volume
	return v.Backup != nil && v.Backup.Host != nil || v.BackupPolicy != nil || v.BackupHistory != nil
}

// jobGate keeps a job from the releases that would drop some of its fields. The encodings are the
// same for all gates: the numbers only make such a release halt.
type jobGate struct {
	kind           Kind
	commandVersion byte
	format         byte // of snapshots
}

var (
	ungated        = jobGate{commandVersion: 1}
	hostAccessGate = jobGate{KindHostAccess, 3, 13}
	// featureGates has the gate of each feature level; see cluster.Job.FeatureLevel.
	featureGates = []jobGate{ungated, {KindJobFeatures, 2, 11}, {KindSwapVolumes, 3, 13}, {KindFields05, 4, 14}}
)

// FeatureLevelNeeds returns the command kind that servers announce if they support a feature level.
func FeatureLevelNeeds(level int) Kind { return featureGates[level].kind }

// gateOf returns the newest gate that applies to the job, which can be nil.
func gateOf(job *cluster.Job) jobGate {
	if job == nil {
		return ungated
	}
	level, _ := job.FeatureLevel()
	if job.HostAccess != "" && featureGates[level].kind < hostAccessGate.kind {
		return hostAccessGate
	}
	return featureGates[level]
}

// storedJob returns the job that the command stores, or nil.
func storedJob(c Command) *cluster.Job {
	switch c := c.(type) {
	case *RegisterJob:
		return c.Job
	case *LaunchJob:
		return c.Job
	case *WithAdmission:
		return storedJob(c.Change)
	}
	return nil
}

func (j *RegisterJob) version() byte   { return gateOf(j.Job).commandVersion }
func (j *LaunchJob) version() byte     { return gateOf(j.Job).commandVersion }
func (a *WithAdmission) version() byte { return gateOf(storedJob(a)).commandVersion }

// hasBackupPolicy05 reports whether a backup policy or destination has a setting that release 0.4.0 would
// ignore. That release would delete the backups that only a calendar rule keeps, and have unencrypted
// archives written to a restic destination.
func (sn *Snapshot) hasBackupPolicy05() bool {
	for _, value := range sn.Metas(metakey.DestinationPrefix) {
		var destination struct{ Format string }
		if json.Unmarshal(value, &destination) == nil && destination.Format != "" {
			return true
		}
	}
	var ofCluster struct{ Volumes, Snapshots cluster.BackupPolicy }
	_ = json.Unmarshal(sn.Meta(metakey.BackupPolicies), &ofCluster) // the key is missing until a policy is set
	for v := range sn.volumes.Values() {
		if v.BackupPolicy != nil && v.BackupPolicy.HasFields05() {
			return true
		}
	}
	return ofCluster.Volumes.HasFields05() || ofCluster.Snapshots.HasFields05()
}

// newestJobGate returns the newest gate of the retained job versions and of the backup policies.
func (sn *Snapshot) newestJobGate() jobGate {
	newest := ungated
	if sn.hasBackupPolicy05() {
		newest = featureGates[3]
	}
	for _, number := range sn.jobNumbers.All() {
		versions := sn.jobs.At(number).versions
		for i := range versions {
			if gate := gateOf(versions[i].spec); gate.kind > newest.kind {
				newest = gate
			}
		}
	}
	return newest
}

// jobFormat returns the snapshot format that newestJobGate needs, or 0 for any.
func (sn *Snapshot) jobFormat() byte { return sn.newestJobGate().format }

// ReadNeeds returns the command kind that a server must support to read this state, or 0 if it does
// not have typed fields. It reads all jobs.
func (sn *Snapshot) ReadNeeds() Kind {
	switch gate := sn.newestJobGate(); {
	case gate.format > typedFieldsFormat:
		return gate.kind
	case sn.HasTypedFormat():
		return KindTypedFields
	}
	return 0
}

// NewestFormat returns the newest state format that this version reads.
func NewestFormat() int { return formatVersion }

// Format returns the state format that a version must support to read this state. typed means that the
// next command may store typed fields.
func (sn *Snapshot) Format(typed bool) int {
	if typed {
		return int(max(sn.format(), typedFieldsFormat))
	}
	return int(sn.format())
}

// RestoreNeeds returns the newest command kind that all servers must support before this state can
// replace theirs.
func (sn *Snapshot) RestoreNeeds() Kind {
	gate := sn.newestJobGate()
	if sn.HasManagedVolumes() {
		return max(KindSwapVolumes, gate.kind)
	}
	format := sn.format()
	if gate.format == format && gate != hostAccessGate {
		return gate.kind
	}
	switch format {
	case typedFieldsFormat:
		return KindTypedFields
	case preemptionFormat:
		return KindCommitPreemptions
	case 10:
		return KindDeregisterService
	}
	return KindReplaceState
}

// This file implements the types and client of the problem list.

package api

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// ProblemsList returns the problems of the jobs, volumes, nodes and agents that the caller may read,
// in all namespaces. Any of those capabilities is enough. It is not a blocking query.
var ProblemsList = Route{Method: "GET", Path: "/v1/problems", Needs: ReadJob, Global: true}

// ProblemCode identifies a kind of problem. New codes can be added, and existing ones keep their
// meaning.
type ProblemCode string

// The problem codes.
const (
	ProblemNoLeader            ProblemCode = "no-leader"
	ProblemQuorumAtRisk        ProblemCode = "quorum-at-risk"
	ProblemRaftDataLost        ProblemCode = "raft-data-lost"
	ProblemNodeDown            ProblemCode = "node-down"
	ProblemMaintenanceOverdue  ProblemCode = "maintenance-overdue"
	ProblemRebootFailed        ProblemCode = "reboot-failed"
	ProblemDiskFilling         ProblemCode = "disk-filling"
	ProblemDiskUnwritable      ProblemCode = "disk-unwritable"
	ProblemNetworkBlocked      ProblemCode = "network-blocked"
	ProblemTunnelDown          ProblemCode = "tunnel-down"
	ProblemNodeUnreachable     ProblemCode = "node-unreachable"
	ProblemIngressUnavailable  ProblemCode = "ingress-unavailable"
	ProblemRouteOverlap        ProblemCode = "route-overlap"
	ProblemRouteRefused        ProblemCode = "route-refused"
	ProblemRoutesUnreadable    ProblemCode = "routes-unreadable"
	ProblemNodePort            ProblemCode = "node-port-unavailable"
	ProblemStandbyImage        ProblemCode = "standby-image-missing"
	ProblemImageLimit          ProblemCode = "image-limit"
	ProblemVirtualIP           ProblemCode = "virtual-ip-unavailable"
	ProblemResolverFailing     ProblemCode = "resolver-failing"
	ProblemClockSkew           ProblemCode = "clock-skew"
	ProblemDiskSlow            ProblemCode = "disk-slow"
	ProblemJobUnhealthy        ProblemCode = "job-unhealthy"
	ProblemJobBlocked          ProblemCode = "job-blocked"
	ProblemDrainBlocked        ProblemCode = "drain-blocked"
	ProblemDeploymentFailed    ProblemCode = "deployment-failed"
	ProblemPeriodicFailed      ProblemCode = "periodic-failed"
	ProblemPeriodicMissed      ProblemCode = "periodic-missed"
	ProblemVolumeUnavailable   ProblemCode = "volume-unavailable"
	ProblemVolumeUnconfirmed   ProblemCode = "volume-unconfirmed"
	ProblemVolumeSplitBrain    ProblemCode = "volume-split-brain"
	ProblemVolumeSuspended     ProblemCode = "volume-suspended"
	ProblemVolumeDegraded      ProblemCode = "volume-degraded"
	ProblemVolumeNoFailover    ProblemCode = "volume-no-failover"
	ProblemVolumeLeftBehind    ProblemCode = "volume-left-behind"
	ProblemVolumeMismatch      ProblemCode = "volume-mismatch"
	ProblemVolumeClaimed       ProblemCode = "volume-claimed"
	ProblemVolumeMoveFailing   ProblemCode = "volume-move-failing"
	ProblemShareUnavailable    ProblemCode = "share-unavailable"
	ProblemBackupFailed        ProblemCode = "backup-failed"
	ProblemBackupOverdue       ProblemCode = "backup-overdue"
	ProblemBackupShrunk        ProblemCode = "backup-shrunk"
	ProblemBackupPause         ProblemCode = "backup-pause"
	ProblemBackupTestFailed    ProblemCode = "backup-test-failed"
	ProblemBackupLocal         ProblemCode = "backup-local"
	ProblemCertificateExpiring ProblemCode = "certificate-expiring"
	ProblemCertificateMissing  ProblemCode = "certificate-missing"
	ProblemNotificationFailed  ProblemCode = "notification-failed"
	ProblemSyncFailed          ProblemCode = "sync-failed"
	ProblemSyncIncomplete      ProblemCode = "sync-incomplete"
	ProblemSyncStale           ProblemCode = "sync-stale"
	ProblemSyncWaiting         ProblemCode = "sync-waiting"
	ProblemImageUpdate         ProblemCode = "image-update"
	ProblemImageCheckFailed    ProblemCode = "image-check-failed"
	ProblemInternalError       ProblemCode = "internal-error"
)

// Severity is how urgent a problem is.
type Severity string

// The severities.
const (
	SeverityWarning  Severity = "warning"
	SeverityCritical Severity = "critical" // something is unavailable, or data is at risk
)

// Problem is something in the cluster that needs an operator's attention.
type Problem struct {
	ID       string // the same for as long as the problem lasts
	Code     ProblemCode
	Severity Severity
	Title    string    // one line
	Detail   string    `json:",omitempty"` // the cause
	Remedy   string    // what to do, as a sentence
	Command  string    `json:",omitempty"` // the command that Remedy refers to
	Since    time.Time `json:",omitzero"`  // zero if unknown
	// CausedBy is the ID of the problem that explains this one, such as its node being down. That
	// problem has no CausedBy itself.
	CausedBy string `json:",omitempty"`
	// SilencedUntil is set while a node's maintenance explains the problem. No notification is sent before.
	SilencedUntil time.Time `json:",omitzero"`

	// Object is the name of the job, volume, project, node, certificate or channel; "" for the whole cluster.
	Object    string
	Namespace string     `json:",omitempty"` // of the job or volume
	JobID     string     `json:",omitempty"`
	VolumeID  cluster.ID `json:",omitzero"`
	NodeID    cluster.ID `json:",omitzero"`
	Project   string     `json:",omitempty"` // set if the problem is about the project as a whole
}

// ProblemList is the response of ProblemsList.
type ProblemList struct {
	// Problems has the critical ones first. Each is directly followed by those that it caused.
	Problems []Problem
	// Hidden counts the problems that the caller may not read. It is 0 without the capability
	// ReadAgent.
	Hidden int
}

// Problems lists the cluster's problems. It fails with CodeNotFound on servers up to version 0.2.0.
func (c *Client) Problems(ctx context.Context, q Query) (*ProblemList, error) {
	out, _, err := read[*ProblemList](ctx, c, ProblemsList.Path, q)
	return out, err
}

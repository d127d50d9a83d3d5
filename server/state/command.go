// This file defines the commands in the Raft log and their results.

package state

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// Kind identifies the type of a command in the log. A released number never changes its meaning.
type Kind byte

// The command kinds.
const (
	KindRegisterJob Kind = iota + 1
	KindDeregisterJob
	KindUpsertEvals
	KindCommitPlan
	KindReportAllocs
	KindStopAllocs
	KindRegisterNode
	KindNodeStatus
	KindNodeEligibility
	KindDeleteNode
	KindUpsertDeployments
	KindUpsertNamespace
	KindDeleteNamespace
	KindSetMeta
	KindGC
	KindDrainNode
	KindEndDrain
	KindSwapMeta
	KindLaunchJob
	KindScaleJob
	KindMarkVersion
	KindNumberAllocs
	KindWithAdmission
	KindReplaceState
	KindUpsertVolume
	KindDeleteVolume
	KindDeleteVolumeClaim
	KindCommitGrants
	KindReportNetworks
	KindReportDeployments
	KindCommitRoles
	KindUpdateDeployment
	KindDeregisterExact
	// KindEventCauses is never written. A server that announces it knows the cause codes of task
	// events, which reports carry in their existing encoding (see eventCauses).
	KindEventCauses
	// KindOperatorSettings is never written. A server that announces it obeys the autopilot
	// configuration and leaves a manually managed gossip keyring alone. Both are meta values.
	KindOperatorSettings
	KindSkipShutdownDelay
	// KindDeleteEvals also announces that a server obeys SchedulerConfig.PauseEvalBroker.
	KindDeleteEvals
	KindDeregisterService
	// KindJobFeatures is never written. A server that announces it knows the settings of
	// cluster.Job.GatedFeature, and reads version 2 of the commands that store such a job.
	KindJobFeatures
	// KindNotifications is never written. A server that announces it sends notifications as leader.
	// Their channels are meta values.
	KindNotifications
	// KindCommitPreemptions also announces that a server obeys SchedulerConfig.PreemptionConfig.
	KindCommitPreemptions
	// KindHostAccess is never written. A server that announces it knows cluster.Job.HostAccess, and
	// reads version 3 of the commands that store a job with it.
	KindHostAccess
	// KindTypedFields wraps a command whose objects have typed fields; see EncodeTyped.
	KindTypedFields
	// KindSwapVolumes also announces that a server manages replicated and shared volumes as leader, and
	// knows job feature level 2.
	KindSwapVolumes
	// KindProjects is never written. A server that announces it deploys projects as leader, and limits
	// the tokens of their runs. Projects are meta values.
	KindProjects
	// KindDeclaredRoutes is never written. A server that announces it lists the routes of projects for
	// the ingress, and obeys the handovers of host names, which are a meta value.
	KindDeclaredRoutes
	// KindFields05 is never written. A server that announces it knows the stored fields and the settings
	// that release 0.5.0 added, job feature level 3, and version 4 of the commands that store such a job.
	KindFields05
	kindEnd // not a kind; add new kinds above
)

// NewestKind is the newest command kind that this version supports.
const NewestKind = int(kindEnd) - 1

// Command is one state change, as stored in the log. At is always the proposer's time in Unix
// nanoseconds, because the state has no clock. If a command has a non-empty RequestID, repeating
// that ID within RequestWindow returns the first result and changes nothing. Rejected commands are
// not remembered.
//
// The state sets the indexes and times in the given objects (CreateIndex, ModifyIndex, CreateTime,
// ModifyTime and similar). It takes ownership of the objects, which must not be modified
// afterwards.
type Command interface {
	kind() Kind
	at() int64
	request() string // "" if the command is idempotent anyway
	encode(*codec.Encoder)
	decode(*codec.Decoder)
	apply(*writer) (Result, error)
}

// Result is the outcome of one command. Fields that do not apply to its kind are zero.
type Result struct {
	Err            error // a *cluster.Error if the command was rejected; nothing was changed then
	Index          uint64
	LaunchID       string // LaunchJob: ID of the child job, or "" if the slot was skipped
	JobModifyIndex uint64 // RegisterJob, DeregisterJob, ScaleJob: the job's new index; LaunchJob: the child job's
	// RegisterJob, DeregisterJob, ScaleJob, LaunchJob, StopAllocs, UpdateDeployment: the (first)
	// evaluation that was stored
	EvalID     cluster.ID
	NewVersion bool         // RegisterJob, ScaleJob, LaunchJob: the job was new or changed
	Unknown    []cluster.ID // ReportAllocs, StopAllocs: allocations that do not exist
	Plan       PlanResult   // CommitPlan
	Reaped     int          // [GC]: number of deleted objects
	Repeated   bool         // this is the cached result of an earlier request with the same ID
}

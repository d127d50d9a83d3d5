// Package cluster keeps the import path of release 0.1.0 working. Every name here forwards to its
// counterpart in [github.com/cluster/cluster/cluster], which defines the domain types. New code should
// import that package: names are neither added to this one nor removed.
//
// Deprecated: Use [github.com/cluster/cluster/cluster].
package cluster

//go:generate go run ./jobspec/reference
//go:generate go test ./cmd -run TestEveryCommandIsListed|TestLimitsPage|TestComposeGuideListsWhatIsMissing -rewrite
//go:generate go test ./server/api -run TestReferencePage -rewrite
//go:generate go test ./agent -run TestMetricsPage -rewrite

import (
	"iter"
	"reflect"

	domain "github.com/cluster/cluster/cluster"
)

// Aliases of the released types.
type (
	Action                 = domain.Action
	Affinity               = domain.Affinity
	AllocMetric            = domain.AllocMetric
	AllocResourceUsage     = domain.AllocResourceUsage
	AllocRestartRequest    = domain.AllocRestartRequest
	AllocSignalRequest     = domain.AllocSignalRequest
	AllocUpdate            = domain.AllocUpdate
	AllocatedPort          = domain.AllocatedPort
	AllocatedResources     = domain.AllocatedResources
	AllocatedShared        = domain.AllocatedShared
	AllocatedTask          = domain.AllocatedTask
	Allocation             = domain.Allocation
	AllocationHealth       = domain.AllocationHealth
	AllocationRare         = domain.AllocationExtra
	AllocationStub         = domain.AllocationStub
	Artifact               = domain.Artifact
	CNIConfig              = domain.CNIConfig
	CPUStats               = domain.CPUStats
	CSIPluginConfig        = domain.CSIPluginConfig
	Capacity               = domain.Capacity
	Catalog                = domain.Catalog
	CatalogEndpoint        = domain.CatalogEndpoint
	ChangeScript           = domain.ChangeScript
	Check                  = domain.Check
	CheckRestart           = domain.CheckRestart
	CheckStatus            = domain.CheckStatus
	ChildrenSummary        = domain.ChildrenSummary
	ClientStatus           = domain.ClientStatus
	Code                   = domain.Code
	Connect                = domain.Connect
	ConnectGateway         = domain.ConnectGateway
	Constraint             = domain.Constraint
	Consul                 = domain.Consul
	DNSConfig              = domain.DNSConfig
	Deployment             = domain.Deployment
	DeploymentGroup        = domain.DeploymentGroup
	DesiredStatus          = domain.DesiredStatus
	DesiredUpdates         = domain.DesiredUpdates
	DisconnectStrategy     = domain.DisconnectStrategy
	Dispatch               = domain.Dispatch
	DispatchPayload        = domain.DispatchPayload
	DrainSpec              = domain.DrainSpec
	DrainStrategy          = domain.DrainStrategy
	DriverState            = domain.DriverState
	Endpoint               = domain.Endpoint
	EphemeralDisk          = domain.EphemeralDisk
	Error                  = domain.Error
	Evaluation             = domain.Evaluation
	EventDetails           = domain.EventDetails
	EventType              = domain.EventType
	ExposeConfig           = domain.ExposeConfig
	ExposePath             = domain.ExposePath
	Field                  = domain.Field
	FieldDiff              = domain.FieldDiff
	FileEntry              = domain.FileEntry
	FileFrame              = domain.FileFrame
	GatewayBindAddress     = domain.GatewayBindAddress
	GatewayProxy           = domain.GatewayProxy
	GatewaySDS             = domain.GatewaySDS
	GatewayTLS             = domain.GatewayTLS
	GroupSummary           = domain.GroupSummary
	HTTPHeaderModifiers    = domain.HTTPHeaderModifiers
	HealthStatus           = domain.HealthStatus
	HostCPU                = domain.HostCPU
	HostDisk               = domain.HostDisk
	HostMemory             = domain.HostMemory
	HostStats              = domain.HostStats
	ID                     = domain.ID
	IndexResponse          = domain.IndexResponse
	IngressGateway         = domain.IngressGateway
	IngressListener        = domain.IngressListener
	IngressService         = domain.IngressService
	Job                    = domain.Job
	JobDiff                = domain.JobDiff
	JobKey                 = domain.JobKey
	JobSummary             = domain.JobSummary
	JobUI                  = domain.JobUI
	JobUILink              = domain.JobUILink
	JobVersionTag          = domain.JobVersionTag
	Keyring                = domain.Keyring
	LastDrain              = domain.LastDrain
	Later                  = domain.Unsupported
	Launches               = domain.Launches
	Lifecycle              = domain.Lifecycle
	LinkedService          = domain.LinkedService
	LogConfig              = domain.LogConfig
	Member                 = domain.Member
	MemberState            = domain.MemberState
	MemoryStats            = domain.MemoryStats
	MeshConfig             = domain.MeshConfig
	MeshGateway            = domain.MeshGateway
	MigrateStrategy        = domain.MigrateStrategy
	MountOptions           = domain.MountOptions
	Multiregion            = domain.Multiregion
	MultiregionRegion      = domain.MultiregionRegion
	MultiregionStrategy    = domain.MultiregionStrategy
	NUMA                   = domain.NUMA
	Namespace              = domain.Namespace
	Network                = domain.Network
	Node                   = domain.Node
	NodeAddress            = domain.NodeAddress
	NodeCPU                = domain.NodeCPU
	NodeDisk               = domain.NodeDisk
	NodeEvent              = domain.NodeEvent
	NodeMemory             = domain.NodeMemory
	NodeNetwork            = domain.NodeNetwork
	NodeReserved           = domain.NodeReserved
	NodeReservedPorts      = domain.NodeReservedPorts
	NodeResources          = domain.NodeResources
	ObjectDiff             = domain.ObjectDiff
	ParameterizedJobConfig = domain.ParameterizedJobConfig
	Path                   = domain.Path
	PeriodicConfig         = domain.PeriodicConfig
	Placement              = domain.Placement
	Plan                   = domain.Plan
	Port                   = domain.Port
	PortRange              = domain.PortRange
	PortSet                = domain.PortSet
	Problem                = domain.Problem
	Problems               = domain.Problems
	Record                 = domain.Record
	RecordParts            = domain.RecordParts
	RequestedDevice        = domain.RequestedDevice
	RescheduleEvent        = domain.RescheduleEvent
	ReschedulePolicy       = domain.ReschedulePolicy
	RescheduleTracker      = domain.RescheduleTracker
	ResourceUsage          = domain.ResourceUsage
	Resources              = domain.Resources
	RestartPolicy          = domain.RestartPolicy
	Review                 = domain.ValidationResult
	ScalingEvent           = domain.ScalingEvent
	ScalingPolicy          = domain.ScalingPolicy
	Schedule               = domain.Schedule
	Scope                  = domain.Scope
	Secret                 = domain.Secret
	Service                = domain.Service
	ServiceName            = domain.ServiceName
	ServiceRegistration    = domain.ServiceRegistration
	ServiceWeights         = domain.ServiceWeights
	SidecarProxy           = domain.SidecarProxy
	SidecarService         = domain.SidecarService
	SidecarTask            = domain.SidecarTask
	SlotRange              = domain.SlotRange
	Spread                 = domain.Spread
	SpreadTarget           = domain.SpreadTarget
	Stop                   = domain.Stop
	Task                   = domain.Task
	TaskDiff               = domain.TaskDiff
	TaskDirs               = domain.TaskDirs
	TaskEvent              = domain.TaskEvent
	TaskEventView          = domain.TaskEventView
	TaskGroup              = domain.TaskGroup
	TaskGroupDiff          = domain.TaskGroupDiff
	TaskPhase              = domain.TaskPhase
	TaskResourceUsage      = domain.TaskResourceUsage
	TaskScalingPolicy      = domain.TaskScalingPolicy
	TaskSchedule           = domain.TaskSchedule
	TaskScheduleCron       = domain.TaskScheduleCron
	TaskState              = domain.TaskState
	TaskStateView          = domain.TaskStateView
	Template               = domain.Template
	TerminatingGateway     = domain.TerminatingGateway
	TransparentProxy       = domain.TransparentProxy
	Turn                   = domain.PeriodicAction
	Update                 = domain.Update
	UpdateStrategy         = domain.UpdateStrategy
	Upstream               = domain.Upstream
	Vault                  = domain.Vault
	VolumeMount            = domain.VolumeMount
	VolumeRequest          = domain.VolumeRequest
	Wait                   = domain.Wait
	WaitConfig             = domain.WaitConfig
	WorkloadIdentity       = domain.WorkloadIdentity
)

// The released constants.
const (
	AllNamespaces             = domain.AllNamespaces
	AllNodePool               = domain.AllNodePool
	CheckFailure              = domain.CheckFailure
	CheckGRPC                 = domain.CheckGRPC
	CheckHTTP                 = domain.CheckHTTP
	CheckPending              = domain.CheckPending
	CheckScript               = domain.CheckScript
	CheckSuccess              = domain.CheckSuccess
	CheckTCP                  = domain.CheckTCP
	ClientComplete            = domain.ClientComplete
	ClientFailed              = domain.ClientFailed
	ClientLost                = domain.ClientLost
	ClientPending             = domain.ClientPending
	ClientRunning             = domain.ClientRunning
	ClientUnknown             = domain.ClientUnknown
	ClockSlack                = domain.ClockSlack
	CodeConflict              = domain.CodeConflict
	CodeForbidden             = domain.CodeForbidden
	CodeInternal              = domain.CodeInternal
	CodeInvalid               = domain.CodeInvalid
	CodeMethod                = domain.CodeMethod
	CodeNotFound              = domain.CodeNotFound
	CodeRejected              = domain.CodeRejected
	CodeTooLarge              = domain.CodeTooLarge
	CodeUnavailable           = domain.CodeUnavailable
	DefaultDatacenter         = domain.DefaultDatacenter
	DefaultIdentity           = domain.DefaultIdentity
	DefaultNamespace          = domain.DefaultNamespace
	DefaultNodePool           = domain.DefaultNodePool
	DeploymentCancelled       = domain.DeploymentCancelled
	DeploymentFailed          = domain.DeploymentFailed
	DeploymentRunning         = domain.DeploymentRunning
	DeploymentSuccessful      = domain.DeploymentSuccessful
	DesiredEvict              = domain.DesiredEvict
	DesiredRun                = domain.DesiredRun
	DesiredStop               = domain.DesiredStop
	DiffAdded                 = domain.DiffAdded
	DiffDeleted               = domain.DiffDeleted
	DiffEdited                = domain.DiffEdited
	DiffNone                  = domain.DiffNone
	DrainStatusCanceled       = domain.DrainStatusCanceled
	DrainStatusComplete       = domain.DrainStatusComplete
	DrainStatusDraining       = domain.DrainStatusDraining
	EvalBlocked               = domain.EvalBlocked
	EvalCanceled              = domain.EvalCanceled
	EvalComplete              = domain.EvalComplete
	EvalFailed                = domain.EvalFailed
	EvalPending               = domain.EvalPending
	EventDriver               = domain.EventDriver
	EventDriverFailure        = domain.EventDriverFailure
	EventFailedRestoring      = domain.EventFailedRestoring
	EventFailedValidation     = domain.EventFailedValidation
	EventHookMessage          = domain.EventHookMessage
	EventKilled               = domain.EventKilled
	EventKilling              = domain.EventKilling
	EventNotRestarting        = domain.EventNotRestarting
	EventReceived             = domain.EventReceived
	EventReconnected          = domain.EventReconnected
	EventRestartSignaled      = domain.EventRestartSignaled
	EventRestarting           = domain.EventRestarting
	EventSetupFailure         = domain.EventSetupFailure
	EventSiblingFailed        = domain.EventSiblingFailed
	EventSignaling            = domain.EventSignaling
	EventStarted              = domain.EventStarted
	EventTaskSetup            = domain.EventTaskSetup
	EventTerminated           = domain.EventTerminated
	EventUnknown              = domain.EventUnknown
	EventWaitingShutdownDelay = domain.EventWaitingShutdownDelay
	FieldAttribute            = domain.FieldAttribute
	FieldBlock                = domain.FieldBlock
	FieldBody                 = domain.FieldBody
	FieldLabel                = domain.FieldLabel
	FileDeleted               = domain.FileDeleted
	FileTruncated             = domain.FileTruncated
	ForcesCreate              = domain.ForcesCreate
	ForcesDestroy             = domain.ForcesDestroy
	ForcesDestructiveUpdate   = domain.ForcesDestructiveUpdate
	ForcesInPlaceUpdate       = domain.ForcesInPlaceUpdate
	GlobalRegion              = domain.GlobalRegion
	HeaderError               = domain.HeaderError
	HeaderRequestID           = domain.HeaderRequestID
	HealthCheckChecks         = domain.HealthCheckChecks
	HealthCheckManual         = domain.HealthCheckManual
	HealthCheckTaskStates     = domain.HealthCheckTaskStates
	HealthHealthy             = domain.HealthHealthy
	HealthUnhealthy           = domain.HealthUnhealthy
	HealthUnknown             = domain.HealthUnknown
	HookPoststart             = domain.HookPoststart
	HookPoststop              = domain.HookPoststop
	HookPrestart              = domain.HookPrestart
	JobStatusDead             = domain.JobStatusDead
	JobStatusPending          = domain.JobStatusPending
	JobStatusRunning          = domain.JobStatusRunning
	JobTypeBatch              = domain.JobTypeBatch
	JobTypeService            = domain.JobTypeService
	JobTypeSysBatch           = domain.JobTypeSysBatch
	JobTypeSystem             = domain.JobTypeSystem
	KeptScalingEvents         = domain.KeptScalingEvents
	KeyringKeySize            = domain.KeyringKeySize
	MaxFrameData              = domain.MaxFrameData
	MaxJobCount               = domain.MaxJobCount
	MaxJobSize                = domain.MaxJobSize
	MaxNameLength             = domain.MaxNameLength
	MaxPayload                = domain.MaxPayload
	MaxPort                   = domain.MaxPort
	MaxRecordPart             = domain.MaxRecordPart
	MaxTaskEvents             = domain.MaxTaskEvents
	MemberAlive               = domain.MemberAlive
	MemberDead                = domain.MemberDead
	MemberLeft                = domain.MemberLeft
	NodeEligible              = domain.NodeEligible
	NodeIneligible            = domain.NodeIneligible
	NodeStatusDisconnected    = domain.NodeStatusDisconnected
	NodeStatusDown            = domain.NodeStatusDown
	NodeStatusInitializing    = domain.NodeStatusInitializing
	NodeStatusReady           = domain.NodeStatusReady
	OnUpdateIgnore            = domain.OnUpdateIgnore
	OnUpdateIgnoreWarnings    = domain.OnUpdateIgnoreWarnings
	OnUpdateRequireHealthy    = domain.OnUpdateRequireHealthy
	OperandDistinctHosts      = domain.OperandDistinctHosts
	OperandDistinctProperty   = domain.OperandDistinctProperty
	OperandEqual              = domain.OperandEqual
	OperandIsNotSet           = domain.OperandIsNotSet
	OperandIsSet              = domain.OperandIsSet
	OperandNotEqual           = domain.OperandNotEqual
	OperandRegexp             = domain.OperandRegexp
	OperandSemver             = domain.OperandSemver
	OperandSetContains        = domain.OperandSetContains
	OperandSetContainsAll     = domain.OperandSetContainsAll
	OperandSetContainsAny     = domain.OperandSetContainsAny
	OperandVersion            = domain.OperandVersion
	PayloadForbidden          = domain.PayloadForbidden
	PayloadOptional           = domain.PayloadOptional
	PayloadRequired           = domain.PayloadRequired
	ProviderConsul            = domain.ProviderConsul
	ProviderNomad             = domain.ProviderNomad
	ReconcileBestScore        = domain.ReconcileBestScore
	ReconcileKeepOriginal     = domain.ReconcileKeepOriginal
	ReconcileKeepReplacement  = domain.ReconcileKeepReplacement
	ReconcileLongestRunning   = domain.ReconcileLongestRunning
	RestartModeDelay          = domain.RestartModeDelay
	RestartModeFail           = domain.RestartModeFail
	Signals                   = domain.Signals
	TaskDead                  = domain.TaskDead
	TaskPending               = domain.TaskPending
	TaskRunning               = domain.TaskRunning
	TriggerAllocFailure       = domain.TriggerAllocFailure
	TriggerAllocStop          = domain.TriggerAllocStop
	TriggerDeploymentWatcher  = domain.TriggerDeploymentWatcher
	TriggerJobDeregister      = domain.TriggerJobDeregister
	TriggerJobRegister        = domain.TriggerJobRegister
	TriggerJobScaling         = domain.TriggerJobScaling
	TriggerMaxDisconnect      = domain.TriggerMaxDisconnect
	TriggerNodeDrain          = domain.TriggerNodeDrain
	TriggerNodeUpdate         = domain.TriggerNodeUpdate
	TriggerPeriodicJob        = domain.TriggerPeriodicJob
	TriggerQueuedAllocs       = domain.TriggerQueuedAllocs
	TriggerReconnect          = domain.TriggerReconnect
)

// AbsentStatus calls [domain.AbsentStatus].
func AbsentStatus(allocs iter.Seq[*Allocation]) string { return domain.AbsentStatus(allocs) }

// AllocationName calls [domain.AllocationName].
func AllocationName(job, group string, index int) string {
	return domain.AllocationName(job, group, index)
}

// CheckJobSize calls [domain.CheckJobSize].
func CheckJobSize(what string, size int) error { return domain.CheckJobSize(what, size) }

// CodeOf calls [domain.CodeOf].
func CodeOf(err error) Code { return domain.CodeOf(err) }

// DecodeDraft calls [domain.DecodeDraft].
func DecodeDraft(raw []byte) (*Job, error) { return domain.DecodeDraft(raw) }

// DecodeJob calls [domain.DecodeJob].
func DecodeJob(raw []byte) (*Job, error) { return domain.DecodeJob(raw) }

// DecodeRecord calls [domain.DecodeRecord].
func DecodeRecord(node ID, parts [][]byte) (Record, error) { return domain.DecodeRecord(node, parts) }

// DefaultCheck calls [domain.DefaultCheck].
func DefaultCheck(s *Service) Check { return domain.DefaultCheck(s) }

// DefaultDisconnect calls [domain.DefaultDisconnect].
func DefaultDisconnect() DisconnectStrategy { return domain.DefaultDisconnect() }

// DefaultGroup calls [domain.DefaultGroup].
func DefaultGroup(j *Job) TaskGroup { return domain.DefaultGroup(j) }

// DefaultJob calls [domain.DefaultJob].
func DefaultJob(jobType string) Job { return domain.DefaultJob(jobType) }

// DefaultService calls [domain.DefaultService].
func DefaultService() Service { return domain.DefaultService() }

// DefaultTask calls [domain.DefaultTask].
func DefaultTask(g *TaskGroup) Task { return domain.DefaultTask(g) }

// DefaultUpdate calls [domain.DefaultUpdate].
func DefaultUpdate() UpdateStrategy { return domain.DefaultUpdate() }

// Diff calls [domain.Diff].
func Diff(old, new *Job, contextual bool) *JobDiff { return domain.Diff(old, new, contextual) }

// Endpoints calls [domain.Endpoints].
func Endpoints(a *Allocation, n *Node, passing uint64) []Endpoint {
	return domain.Endpoints(a, n, passing)
}

// EpochNumber calls [domain.EpochNumber].
func EpochNumber(epoch uint64) uint64 { return domain.EpochNumber(epoch) }

// Errorf calls [domain.Errorf].
func Errorf(code Code, format string, args ...any) error { return domain.Errorf(code, format, args...) }

// Fields calls [domain.Fields].
func Fields(noun reflect.Type) []Field { return domain.Fields(noun) }

// IDFrom calls [domain.IDFrom].
func IDFrom(seed [16]byte, index uint32) ID { return domain.IDFrom(seed, index) }

// KeyName calls [domain.KeyName].
func KeyName(key []byte) string { return domain.KeyName(key) }

// Label calls [domain.Label].
func Label(noun reflect.Type) *Field { return domain.Label(noun) }

// Laters calls [domain.UnsupportedSettings].
func Laters() []Later { return domain.UnsupportedSettings() }

// Nearest calls [domain.Nearest].
func Nearest(name string, known []string) string { return domain.Nearest(name, known) }

// NewCatalog calls [domain.NewCatalog].
func NewCatalog(members []Member) *Catalog { return domain.NewCatalog(members) }

// NextEpoch calls [domain.NextEpoch].
func NextEpoch(newest uint64, drawn uint32) uint64 { return domain.NextEpoch(newest, drawn) }

// ParseEventType calls [domain.ParseEventType].
func ParseEventType(name string) EventType { return domain.ParseEventType(name) }

// ParseID calls [domain.ParseID].
func ParseID(text string) (ID, error) { return domain.ParseID(text) }

// ParsePorts calls [domain.ParsePorts].
func ParsePorts(text string) (PortSet, error) { return domain.ParsePorts(text) }

// Registrations calls [domain.Registrations].
func Registrations(a *Allocation, n *Node) []ServiceRegistration { return domain.Registrations(a, n) }

// Unread calls [domain.UnknownFields].
func Unread(raw []byte) Problems { return domain.UnknownFields(raw) }

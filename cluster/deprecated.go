package cluster

import (
	"net/netip"
	"reflect"
	"time"
)

// AccessNote is the former name of [AuditEntry].
//
// Deprecated: Use [AuditEntry].
type AccessNote = AuditEntry

// AllocationRare is the former name of [AllocationExtra].
//
// Deprecated: Use [AllocationExtra].
type AllocationRare = AllocationExtra

// Calls is the former name of [NetworkPolicy].
//
// Deprecated: Use [NetworkPolicy].
type Calls = NetworkPolicy

// Calls is the former name of [ServiceRules.Compile].
//
// Deprecated: Use [ServiceRules.Compile].
func (r *ServiceRules) Calls(instances []ServiceInstance, nodeAddrs []netip.Addr) *NetworkPolicy {
	return r.Compile(instances, nodeAddrs)
}

// Refuses is the former name of [NetworkPolicy.Denies].
//
// Deprecated: Use [NetworkPolicy.Denies].
func (p *NetworkPolicy) Refuses(from netip.Addr, to netip.AddrPort) bool {
	return p.Denies(from, to)
}

// ServiceWithin is the former name of [VIPService].
//
// Deprecated: Use [VIPService].
type ServiceWithin = VIPService

// Within is the former name of [Catalog.VIPServices].
//
// Deprecated: Use [Catalog.VIPServices].
func (c *Catalog) Within(node ID) []VIPService {
	return c.VIPServices(node)
}

// At is the former name of [Catalog.WithVIPs].
//
// Deprecated: Use [Catalog.WithVIPs].
func (c *Catalog) At(address func(ServiceName) netip.AddrPort) *Catalog {
	return c.WithVIPs(address)
}

// Outside is the former name of [Catalog.IngressEndpoints].
//
// Deprecated: Use [Catalog.IngressEndpoints].
func (c *Catalog) Outside(yield func(e *CatalogEndpoint, answered bool) bool) {
	c.IngressEndpoints(yield)
}

// Outward is the former name of [TaskGroup.UsesIngress].
//
// Deprecated: Use [TaskGroup.UsesIngress].
func (g *TaskGroup) Outward() bool {
	return g.UsesIngress()
}

// Wakes is the former name of [TaskGroup.ScalesToZero].
//
// Deprecated: Use [TaskGroup.ScalesToZero].
func (g *TaskGroup) Wakes() bool {
	return g.ScalesToZero()
}

// StandsBy is the former name of [Allocation.IsPrestaged].
//
// Deprecated: Use [Allocation.IsPrestaged].
func (a *Allocation) StandsBy(previous *Allocation) bool {
	return a.IsPrestaged(previous)
}

// Until is the former name of [Allocation.RunDeadline].
//
// Deprecated: Use [Allocation.RunDeadline].
func (a *Allocation) Until(start int64) int64 {
	return a.RunDeadline(start)
}

// Lean is the former name of [Allocation.StubWithoutResources].
//
// Deprecated: Use [Allocation.StubWithoutResources].
func (a *Allocation) Lean() AllocationStub {
	return a.StubWithoutResources()
}

// Tied is the former name of [Allocation.WaitsForVolume].
//
// Deprecated: Use [Allocation.WaitsForVolume].
func (a *Allocation) Tied() bool {
	return a.WaitsForVolume()
}

// Began is the former name of [Allocation.HasStarted].
//
// Deprecated: Use [Allocation.HasStarted].
func (a *Allocation) Began() bool {
	return a.HasStarted()
}

// Forebear is the former name of [PreviousAlloc].
//
// Deprecated: Use [PreviousAlloc].
type Forebear = PreviousAlloc

// Forebears is the former name of [PreviousAllocs].
//
// Deprecated: Use [PreviousAllocs].
func Forebears(a *Allocation, alloc func(ID) *Allocation, node func(ID) *Node) []PreviousAlloc {
	return PreviousAllocs(a, alloc, node)
}

// Tell is the former name of [Device.SetAttribute].
//
// Deprecated: Use [Device.SetAttribute].
func (d *Device) Tell(attributes map[string]string) {
	d.SetAttribute(attributes)
}

// Means is the former name of [RequestedDevice.Matches].
//
// Deprecated: Use [RequestedDevice.Matches].
func (r *RequestedDevice) Means(d *Device) bool {
	return r.Matches(d)
}

// Suits is the former name of [RequestedDevice.AffinityScore].
//
// Deprecated: Use [RequestedDevice.AffinityScore].
func (r *RequestedDevice) Suits(d *Device) float64 {
	return r.AffinityScore(d)
}

// Files is the former name of [Node.DevicePaths].
//
// Deprecated: Use [Node.DevicePaths].
func (n *Node) Files(devices []AllocatedDevice) (paths []string, missing string) {
	return n.DevicePaths(devices)
}

// ByClock is the former name of [Job.IsPeriodicActive].
//
// Deprecated: Use [Job.IsPeriodicActive].
func (j *Job) ByClock() bool {
	return j.IsPeriodicActive()
}

// WentBackTo is the former name of [Deployment.RollbackVersion].
//
// Deprecated: Use [Deployment.RollbackVersion].
func (d *Deployment) WentBackTo() *uint64 {
	return d.RollbackVersion()
}

// Starved is the former name of [TaskEvent.IsChildOOMKill].
//
// Deprecated: Use [TaskEvent.IsChildOOMKill].
func (e *TaskEvent) Starved() bool {
	return e.IsChildOOMKill()
}

// Figure is the former name of [Metric].
//
// Deprecated: Use [Metric].
type Figure = Metric

// FigureCPU is the former name of [MetricCPU].
//
// Deprecated: Use [MetricCPU].
const FigureCPU = MetricCPU

// FigureRead is the former name of [MetricRead].
//
// Deprecated: Use [MetricRead].
const FigureRead = MetricRead

// FigureWritten is the former name of [MetricWritten].
//
// Deprecated: Use [MetricWritten].
const FigureWritten = MetricWritten

// FigureReceived is the former name of [MetricReceived].
//
// Deprecated: Use [MetricReceived].
const FigureReceived = MetricReceived

// FigureSent is the former name of [MetricSent].
//
// Deprecated: Use [MetricSent].
const FigureSent = MetricSent

// FigureMemory is the former name of [MetricMemory].
//
// Deprecated: Use [MetricMemory].
const FigureMemory = MetricMemory

// FigureDisk is the former name of [MetricDisk].
//
// Deprecated: Use [MetricDisk].
const FigureDisk = MetricDisk

// FigurePassed is the former name of [MetricPassed].
//
// Deprecated: Use [MetricPassed].
const FigurePassed = MetricPassed

// Given is the former name of [TaskInputs].
//
// Deprecated: Use [TaskInputs].
type Given = TaskInputs

// Found is the former name of [LookupResult].
//
// Deprecated: Use [LookupResult].
type Found = LookupResult

// TaskFound is the former name of [TaskLookupResults].
//
// Deprecated: Use [TaskLookupResults].
type TaskFound = TaskLookupResults

// Later is the former name of [Unsupported].
//
// Deprecated: Use [Unsupported].
type Later = Unsupported

// Laters is the former name of [UnsupportedSettings].
//
// Deprecated: Use [UnsupportedSettings].
func Laters() []Unsupported {
	return UnsupportedSettings()
}

// Missing is the former name of [Job.CheckSupported].
//
// Deprecated: Use [Job.CheckSupported].
func (j *Job) Missing() (refused, warned Problems) {
	return j.CheckSupported()
}

// Turn is the former name of [PeriodicAction].
//
// Deprecated: Use [PeriodicAction].
type Turn = PeriodicAction

// Turn is the former name of [Launches.NextAction].
//
// Deprecated: Use [Launches.NextAction].
func (l *Launches) Turn(s *Schedule, now time.Time) PeriodicAction {
	return l.NextAction(s, now)
}

// Lost is the former name of [LostPrefixes].
//
// Deprecated: Use [LostPrefixes].
func Lost(members []Member) (all []netip.Prefix) {
	return LostPrefixes(members)
}

// Doubts is the former name of [Namespace.Warnings].
//
// Deprecated: Use [Namespace.Warnings].
func (n *Namespace) Doubts(pools []string) []string {
	return n.Warnings(pools)
}

// Noun is the former name of [Field.BlockType].
//
// Deprecated: Use [Field.BlockType].
func (f Field) Noun() reflect.Type {
	return f.BlockType()
}

// Word is the former name of [Field.DisplayName].
//
// Deprecated: Use [Field.DisplayName].
func (f Field) Word() string {
	return f.DisplayName()
}

// ComposeWord is the former name of [ComposeHint].
//
// Deprecated: Use [ComposeHint].
func ComposeWord(name string) string {
	return ComposeHint(name)
}

// Unread is the former name of [UnknownFields].
//
// Deprecated: Use [UnknownFields].
func Unread(raw []byte) Problems {
	return UnknownFields(raw)
}

// AsksOutside is the former name of [HasIngressTags].
//
// Deprecated: Use [HasIngressTags].
func AsksOutside(tags []string) bool {
	return HasIngressTags(tags)
}

// AttributeSupplies is the former name of [AttributeTemplates].
//
// Deprecated: Use [AttributeTemplates].
const AttributeSupplies = AttributeTemplates

// Offering is the former name of [ServiceInstanceStatus].
//
// Deprecated: Use [ServiceInstanceStatus].
type Offering = ServiceInstanceStatus

// Offerings is the former name of [Allocation.ServiceStatuses].
//
// Deprecated: Use [Allocation.ServiceStatuses].
func (a *Allocation) Offerings(n *Node, name string) (all []ServiceInstanceStatus) {
	return a.ServiceStatuses(n, name)
}

// Absence is the former name of [NotReadyReason].
//
// Deprecated: Use [NotReadyReason].
type Absence = NotReadyReason

// Overlap is the former name of [TaskGroup.NoOverlapReason].
//
// Deprecated: Use [TaskGroup.NoOverlapReason].
func (g *TaskGroup) Overlap() string {
	return g.NoOverlapReason()
}

// Bound is the former name of [TaskGroup.PinnedReason].
//
// Deprecated: Use [TaskGroup.PinnedReason].
func (g *TaskGroup) Bound() string {
	return g.PinnedReason()
}

// Settling is the former name of [UpdateStrategy.HealthTimings].
//
// Deprecated: Use [UpdateStrategy.HealthTimings].
func (u *UpdateStrategy) Settling() (least, deadline time.Duration) {
	return u.HealthTimings()
}

// JudgedByHand is the former name of [TaskGroup.HasManualHealth].
//
// Deprecated: Use [TaskGroup.HasManualHealth].
func (g *TaskGroup) JudgedByHand() bool {
	return g.HasManualHealth()
}

// RunsToEnd is the former name of [Job.IsBatch].
//
// Deprecated: Use [Job.IsBatch].
func (j *Job) RunsToEnd() bool {
	return j.IsBatch()
}

// OnEveryNode is the former name of [Job.IsSystem].
//
// Deprecated: Use [Job.IsSystem].
func (j *Job) OnEveryNode() bool {
	return j.IsSystem()
}

// AskedPort is the former name of [PortRequest].
//
// Deprecated: Use [PortRequest].
type AskedPort = PortRequest

// AskedPorts is the former name of [TaskGroup.PortRequests].
//
// Deprecated: Use [TaskGroup.PortRequests].
func (g *TaskGroup) AskedPorts() []PortRequest {
	return g.PortRequests()
}

// Claim is the former name of [QuotaUsage].
//
// Deprecated: Use [QuotaUsage].
type Claim = QuotaUsage

// Claim is the former name of [TaskGroup.QuotaUsage].
//
// Deprecated: Use [TaskGroup.QuotaUsage].
func (g *TaskGroup) Claim(instances int) QuotaUsage {
	return g.QuotaUsage(instances)
}

// Claim is the former name of [QuotaResources.Usage].
//
// Deprecated: Use [QuotaResources.Usage].
func (r *QuotaResources) Claim() QuotaUsage {
	return r.Usage()
}

// LooksIn is the former name of [Job.AllowsDatacenter].
//
// Deprecated: Use [Job.AllowsDatacenter].
func (j *Job) LooksIn(datacenter string) bool {
	return j.AllowsDatacenter(datacenter)
}

// Reach is the former name of [Exposure].
//
// Deprecated: Use [Exposure].
type Reach = Exposure

// ReachOf is the former name of [ExposureOf].
//
// Deprecated: Use [ExposureOf].
func ReachOf(address string) Exposure {
	return ExposureOf(address)
}

// ReachNobody is the former name of [ExposureNone].
//
// Deprecated: Use [ExposureNone].
const ReachNobody = ExposureNone

// ReachMachine is the former name of [ExposureHost].
//
// Deprecated: Use [ExposureHost].
const ReachMachine = ExposureHost

// ReachCluster is the former name of [ExposureCluster].
//
// Deprecated: Use [ExposureCluster].
const ReachCluster = ExposureCluster

// ReachLAN is the former name of [ExposureLAN].
//
// Deprecated: Use [ExposureLAN].
const ReachLAN = ExposureLAN

// ReachEverybody is the former name of [ExposurePublic].
//
// Deprecated: Use [ExposurePublic].
const ReachEverybody = ExposurePublic

// Stay is the former name of [RebalanceSkip].
//
// Deprecated: Use [RebalanceSkip].
type Stay = RebalanceSkip

// Outside is the former name of [IngressTarget].
//
// Deprecated: Use [IngressTarget].
type Outside = IngressTarget

// ScalingLook is the former name of [AutoscalerStatus].
//
// Deprecated: Use [AutoscalerStatus].
type ScalingLook = AutoscalerStatus

// AskedRequests is the former name of [IngressQueryRequests].
//
// Deprecated: Use [IngressQueryRequests].
const AskedRequests = IngressQueryRequests

// AskedOpen is the former name of [IngressQueryOpen].
//
// Deprecated: Use [IngressQueryOpen].
const AskedOpen = IngressQueryOpen

// ScaleAsTold is the former name of [ScalePassThrough].
//
// Deprecated: Use [ScalePassThrough].
const ScaleAsTold = ScalePassThrough

// DemandsChecks is the former name of [TaskGroup.HasScriptOrGRPCChecks].
//
// Deprecated: Use [TaskGroup.HasScriptOrGRPCChecks].
func (g *TaskGroup) DemandsChecks() bool {
	return g.HasScriptOrGRPCChecks()
}

// Announced is the former name of [Job.UpstreamRules].
//
// Deprecated: Use [Job.UpstreamRules].
func (j *Job) Announced() (all []ServiceRule) {
	return j.UpstreamRules()
}

// SubnetAsk is the former name of [SubnetRequest].
//
// Deprecated: Use [SubnetRequest].
type SubnetAsk = SubnetRequest

// TellRoutes is the former name of [RoutesAttribute].
//
// Deprecated: Use [RoutesAttribute].
func TellRoutes(routes []netip.Prefix) string {
	return RoutesAttribute(routes)
}

// LeadsEverywhere is the former name of [IsDefaultRoute].
//
// Deprecated: Use [IsDefaultRoute].
func LeadsEverywhere(route netip.Prefix) bool {
	return IsDefaultRoute(route)
}

// Give is the former name of [AddressRange.Assign].
//
// Deprecated: Use [AddressRange.Assign].
func (r AddressRange) Give(node ID, have Subnet, known map[ID]Subnet, used map[ID]Subnet, nodes int, at int64) (given Subnet, changed map[ID]Subnet, err error) {
	return r.Assign(node, have, known, used, nodes, at)
}

// Lasts is the former name of [Task.IsLongRunning].
//
// Deprecated: Use [Task.IsLongRunning].
func (t *Task) Lasts() bool {
	return t.IsLongRunning()
}

// Timed is the former name of [TaskGroup.HasLifecycle].
//
// Deprecated: Use [TaskGroup.HasLifecycle].
func (g *TaskGroup) Timed() bool {
	return g.HasLifecycle()
}

// Particular is the former name of [TaskGroup.UsesExtendedResources].
//
// Deprecated: Use [TaskGroup.UsesExtendedResources].
func (g *TaskGroup) Particular() bool {
	return g.UsesExtendedResources()
}

// Supplied is the former name of [Task.NeedsFiles].
//
// Deprecated: Use [Task.NeedsFiles].
func (t *Task) Supplied() bool {
	return t.NeedsFiles()
}

// Informed is the former name of [Task.UsesClusterData].
//
// Deprecated: Use [Task.UsesClusterData].
func (t *Task) Informed() bool {
	return t.UsesClusterData()
}

// AttributeBoards is the former name of [AttributeNUMACores].
//
// Deprecated: Use [AttributeNUMACores].
const AttributeBoards = AttributeNUMACores

// Boards is the former name of [Node.NUMANodes].
//
// Deprecated: Use [Node.NUMANodes].
func (n *Node) Boards() [][]int {
	return n.NUMANodes()
}

// Review is the former name of [ValidationResult].
//
// Deprecated: Use [ValidationResult].
type Review = ValidationResult

// Alone is the former name of [VolumeRequest.Exclusive].
//
// Deprecated: Use [VolumeRequest.Exclusive].
func (r *VolumeRequest) Alone() bool {
	return r.Exclusive()
}

// Alone is the former name of [Volume.Exclusive].
//
// Deprecated: Use [Volume.Exclusive].
func (v *Volume) Alone() bool {
	return v.Exclusive()
}

// Of is the former name of [VolumeRequest.SourceFor].
//
// Deprecated: Use [VolumeRequest.SourceFor].
func (r *VolumeRequest) Of(index int) string {
	return r.SourceFor(index)
}

// Tell is the former name of [HostVolume.SetAttribute].
//
// Deprecated: Use [HostVolume.SetAttribute].
func (v HostVolume) Tell(attributes map[string]string) {
	v.SetAttribute(attributes)
}

// Standing is the former name of [Node.UnavailableClause].
//
// Deprecated: Use [Node.UnavailableClause].
func (n *Node) Standing() string {
	return n.UnavailableClause()
}

// AttributeMadeVolumes is the former name of [AttributeDynamicVolumes].
//
// Deprecated: Use [AttributeDynamicVolumes].
const AttributeMadeVolumes = AttributeDynamicVolumes

// ConditionWell is the former name of [ConditionHealthy].
//
// Deprecated: Use [ConditionHealthy].
const ConditionWell = ConditionHealthy

// ConditionIll is the former name of [ConditionUnhealthy].
//
// Deprecated: Use [ConditionUnhealthy].
const ConditionIll = ConditionUnhealthy

// Evidence is the former name of [DiagnosisInput].
//
// Deprecated: Use [DiagnosisInput].
type Evidence = DiagnosisInput

// RoleBeside is the former name of [RoleSurge].
//
// Deprecated: Use [RoleSurge].
const RoleBeside = RoleSurge

// RoleFirst is the former name of [RoleSystemCanary].
//
// Deprecated: Use [RoleSystemCanary].
const RoleFirst = RoleSystemCanary

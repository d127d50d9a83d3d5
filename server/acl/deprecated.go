package acl

import (
	"context"
	"iter"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// Notes is the former name of [AuditLog].
//
// Deprecated: Use [AuditLog].
type Notes = AuditLog

// Beside is the former name of [AuditLog.WithEntry].
//
// Deprecated: Use [AuditLog.WithEntry].
func (l *AuditLog) Beside(ctx context.Context, sn *state.Snapshot, command state.Command, now int64) ([]state.Command, error) {
	return l.WithEntry(ctx, sn, command, now)
}

// MaxNotes is the former name of [MaxAuditEntries].
//
// Deprecated: Use [MaxAuditEntries].
const MaxNotes = MaxAuditEntries

// WithNote is the former name of [WithAuditEntry].
//
// Deprecated: Use [WithAuditEntry].
func WithNote(ctx context.Context, entry *cluster.AuditEntry) context.Context {
	return WithAuditEntry(ctx, entry)
}

// Amend is the former name of [AuditCommand].
//
// Deprecated: Use [AuditCommand].
func Amend(entry cluster.AuditEntry) (*state.SetMeta, error) {
	return AuditCommand(entry)
}

// List is the former name of [AuditEntries].
//
// Deprecated: Use [AuditEntries].
func List(sn *state.Snapshot) iter.Seq[*cluster.AuditEntry] {
	return AuditEntries(sn)
}

// Rights is the former name of [Authorizer].
//
// Deprecated: Use [Authorizer].
type Rights = Authorizer

// RightsOf is the former name of [TokenAuthorizer].
//
// Deprecated: Use [TokenAuthorizer].
func RightsOf(sn *state.Snapshot, t *cluster.ACLToken) (*Authorizer, error) {
	return TokenAuthorizer(sn, t)
}

// RightsFrom is the former name of [PolicyAuthorizer].
//
// Deprecated: Use [PolicyAuthorizer].
func RightsFrom(sn *state.Snapshot, names ...string) (*Authorizer, error) {
	return PolicyAuthorizer(sn, names...)
}

// TaskRights is the former name of [TaskAuthorizer].
//
// Deprecated: Use [TaskAuthorizer].
func TaskRights(sn *state.Snapshot, alloc *cluster.Allocation, task string) (*Authorizer, error) {
	return TaskAuthorizer(sn, alloc, task)
}

// Subject is the former name of [Resource].
//
// Deprecated: Use [Resource].
type Subject = Resource

// Thing is the former name of [ObjectKind].
//
// Deprecated: Use [ObjectKind].
type Thing = ObjectKind

// NoThing is the former name of [KindNone].
//
// Deprecated: Use [KindNone].
const NoThing = KindNone

// ThingToken is the former name of [KindToken].
//
// Deprecated: Use [KindToken].
const ThingToken = KindToken

// ThingPolicy is the former name of [KindPolicy].
//
// Deprecated: Use [KindPolicy].
const ThingPolicy = KindPolicy

// ThingRole is the former name of [KindRole].
//
// Deprecated: Use [KindRole].
const ThingRole = KindRole

// ThingMethod is the former name of [KindAuthMethod].
//
// Deprecated: Use [KindAuthMethod].
const ThingMethod = KindAuthMethod

// ThingRule is the former name of [KindBindingRule].
//
// Deprecated: Use [KindBindingRule].
const ThingRule = KindBindingRule

// Closed is the former name of [Enforcement].
//
// Deprecated: Use [Enforcement].
type Closed = Enforcement

// IsClosed is the former name of [IsEnforced].
//
// Deprecated: Use [IsEnforced].
func IsClosed(sn *state.Snapshot) bool {
	return IsEnforced(sn)
}

// ClosedKey is the former name of [EnforcementKey].
//
// Deprecated: Use [EnforcementKey].
func ClosedKey() state.Key {
	return EnforcementKey()
}

// Close is the former name of [SetEnforced].
//
// Deprecated: Use [SetEnforced].
func Close(sn *state.Snapshot, closed bool, now int64) (state.MetaSwap, error) {
	return SetEnforced(sn, closed, now)
}

// Keeper is the former name of [NodeOperator].
//
// Deprecated: Use [NodeOperator].
func Keeper(node cluster.ID) *Authorizer {
	return NodeOperator(node)
}

// Ended is the former name of [IsExpired].
//
// Deprecated: Use [IsExpired].
func Ended(t *cluster.ACLToken, now time.Time) bool {
	return IsExpired(t, now)
}

// Over is the former name of [CollectExpired].
//
// Deprecated: Use [CollectExpired].
func Over(sn *state.Snapshot, before time.Time) ([]state.MetaSwap, error) {
	return CollectExpired(sn, before)
}

// First is the former name of [BootstrapIndex].
//
// Deprecated: Use [BootstrapIndex].
func First(sn *state.Snapshot) uint64 {
	return BootstrapIndex(sn)
}

// PutFirst is the former name of [PutBootstrap].
//
// Deprecated: Use [PutBootstrap].
func PutFirst(sn *state.Snapshot, accessor string) state.MetaSwap {
	return PutBootstrap(sn, accessor)
}

// Any is the former name of [HasEverHadToken].
//
// Deprecated: Use [HasEverHadToken].
func Any(sn *state.Snapshot) bool {
	return HasEverHadToken(sn)
}

// Basis is the former name of [DependencyKeys].
//
// Deprecated: Use [DependencyKeys].
func Basis(sn *state.Snapshot, t *cluster.ACLToken) []state.Key {
	return DependencyKeys(sn, t)
}

// Elsewhere is the former name of [Authorizer.NamespaceWith].
//
// Deprecated: Use [Authorizer.NamespaceWith].
func (a *Authorizer) Elsewhere(c api.Capability) string {
	return a.NamespaceWith(c)
}

package state

import (
	"iter"

	"github.com/cluster/cluster/cluster"
)

// News is the former name of [EventBatch].
//
// Deprecated: Use [EventBatch].
type News = EventBatch

// Listener is the former name of [Subscription].
//
// Deprecated: Use [Subscription].
type Listener = Subscription

// Listen is the former name of [Store.Subscribe].
//
// Deprecated: Use [Store.Subscribe].
func (s *Store) Listen(index uint64) *Subscription {
	return s.Subscribe(index)
}

// ListenSince is the former name of [Store.SubscribeSince].
//
// Deprecated: Use [Store.SubscribeSince].
func (s *Store) ListenSince(at int64, maxEntries int) *Subscription {
	return s.SubscribeSince(at, maxEntries)
}

// Fact is the former name of [ChangedMetaKey].
//
// Deprecated: Use [ChangedMetaKey].
type Fact = ChangedMetaKey

// Reap is the former name of [GC].
//
// Deprecated: Use [GC].
type Reap = GC

// KindReap is the former name of [KindGC].
//
// Deprecated: Use [KindGC].
const KindReap = KindGC

// Ruled is the former name of [WithAdmission].
//
// Deprecated: Use [WithAdmission].
type Ruled = WithAdmission

// KindRuled is the former name of [KindWithAdmission].
//
// Deprecated: Use [KindWithAdmission].
const KindRuled = KindWithAdmission

// Rule is the former name of [Snapshot.WrapForAdmission].
//
// Deprecated: Use [Snapshot.WrapForAdmission].
func (sn *Snapshot) Rule(c Command) Command {
	return sn.WrapForAdmission(c)
}

// SteerDeployment is the former name of [UpdateDeployment].
//
// Deprecated: Use [UpdateDeployment].
type SteerDeployment = UpdateDeployment

// KindSteerDeployment is the former name of [KindUpdateDeployment].
//
// Deprecated: Use [KindUpdateDeployment].
const KindSteerDeployment = KindUpdateDeployment

// ByClock is the former name of [Snapshot.PeriodicJobs].
//
// Deprecated: Use [Snapshot.PeriodicJobs].
func (sn *Snapshot) ByClock() iter.Seq2[*cluster.Job, *cluster.Launches] {
	return sn.PeriodicJobs()
}

// Answered is the former name of [Snapshot.CachedResult].
//
// Deprecated: Use [Snapshot.CachedResult].
func (sn *Snapshot) Answered(request string, at int64) (Result, bool) {
	return sn.CachedResult(request, at)
}

// GiveSubnet is the former name of [Snapshot.AssignSubnet].
//
// Deprecated: Use [Snapshot.AssignSubnet].
func (sn *Snapshot) GiveSubnet(node cluster.ID, request cluster.SubnetRequest, used map[cluster.ID]cluster.Subnet, seed [32]byte, at int64) (cluster.Subnet, []MetaSwap, error) {
	return sn.AssignSubnet(node, request, used, seed, at)
}

// Whole is the former name of [PlanResult.IsComplete].
//
// Deprecated: Use [PlanResult.IsComplete].
func (r PlanResult) Whole() bool {
	return r.IsComplete()
}

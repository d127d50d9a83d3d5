// This file decides the leader's requests.

package replicas

import (
	"cmp"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/internal/maintenance"
)

const (
	// connectedGrace is how long a primary whose node is down keeps its role while the pair is connected.
	// Its agent is probably restarting.
	connectedGrace = 60 * time.Second
	// requestTimeout is how long a failing primary may take to hand over or report, and how long a
	// failover request outlives its cause.
	requestTimeout = 30 * time.Second
	// settleDelay is how long a primary's node may be unable to start its users before the volumes move.
	settleDelay = 15 * time.Second
	// mountTimeout is how long a primary may fail to mount the volume before the secondary tries.
	mountTimeout = time.Minute
	// connectTimeout is how long a conversion, which has stopped the tasks, waits for its replicas to connect.
	connectTimeout = 2 * time.Minute

	defaultRebuildDelay = 10 * time.Minute
)

// Timers has the time at which the leader first saw each condition that still holds. They are not
// stored, so that no delay depends on another server's clock. A new leader waits again.
type Timers map[timerKey]time.Time

type timerKey struct {
	object    cluster.ID
	condition string
}

// Round is one pass of the policy over all sets.
type Round struct {
	Now      time.Time
	NewID    func() cluster.ID
	Previous Timers // of the previous round

	Timers Timers    // for the next round
	Next   time.Time // when the next timer expires, or zero
}

// lasted reports whether a condition, which holds now, has held in all rounds for d.
func (p *Round) lasted(object cluster.ID, condition string, d time.Duration) bool {
	key := timerKey{object, condition}
	if p.Timers == nil {
		p.Timers = Timers{}
	}
	p.Timers[key] = cmp.Or(p.Previous[key], p.Now)
	due := p.Timers[key].Add(d)
	if due.After(p.Now) && (p.Next.IsZero() || due.Before(p.Next)) {
		p.Next = due
	}
	return !due.After(p.Now)
}

// Decide changes the set's volumes as the leader should store them. It returns a description for the
// log, or "" if it has made no notable change.
func (p *Round) Decide(s *Set) string {
	if s.some(func(r *cluster.Replication) bool { return r.Has(cluster.ReplicaUnreported) }) {
		return ""
	}
	for _, v := range s.Volumes {
		s.tidy(v.Replication)
	}
	for _, rule := range []func(*Set) string{p.failOver, p.cancelRequests, (*Set).finishConversion, (*Set).cancelFailedConversion,
		p.cancelUnconnectedConversion} {
		if action := rule(s); action != "" {
			return action
		}
	}
	if s.some(func(r *cluster.Replication) bool {
		return !r.Target.IsZero() || r.Replacement != nil || !r.Formatted || r.Conversion != ""
	}) {
		return ""
	}
	if to, why := p.destination(s); why != "" {
		if action := s.moveTo(to, p.NewID); action != "" {
			return action + ": " + why
		}
	}
	return p.rebuild(s)
}

// tidy forgets retired replicas that are gone, and a move that has ended or cannot.
func (s *Set) tidy(r *cluster.Replication) {
	r.Retired = slices.DeleteFunc(r.Retired, func(old cluster.Replica) bool { return old.Status.Deleted || s.sn.Node(old.NodeID) == nil })
	if r.MoveTo == r.Primary || unavailable(s.sn, r.MoveTo) != "" {
		r.MoveTo = cluster.ID{}
	}
}

// finishConversion makes a volume local once its primary has exported it.
func (s *Set) finishConversion() string {
	for _, v := range s.Volumes {
		r := v.Replication
		primary := r.On(r.Primary)
		if r.Conversion == cluster.ConvertToLocal && r.Target.IsZero() && primary.CanTakeOver() && primary.Status.Exported {
			v.HostPath = primary.Status.MountPath
			makeLocal(v)
			return "converted " + v.Name + " to a local volume"
		}
	}
	return ""
}

// diskFailed reports whether the replica's disk, or its node's, has failed.
func (s *Set) diskFailed(replica *cluster.Replica) bool {
	n := s.sn.Node(replica.NodeID)
	return replica.Status.Disk == cluster.DiskDetached || replica.Status.DiskHung || n != nil && n.DiskFailure != nil
}

// failoverCause returns why the volume's secondary should take over without the primary, or "".
func (p *Round) failoverCause(s *Set, r *cluster.Replication) string {
	primary, secondary := r.On(r.Primary), r.Secondary()
	if !secondary.CanTakeOver() {
		return ""
	}
	connected := secondary.Status.Connection == cluster.ConnectionConnected
	serving := connected && r.Target.IsZero() // a switchover has already stopped the tasks
	switch {
	case primary.NodeDown && (!serving || p.lasted(primary.ID, "down", connectedGrace)):
		return "the primary's node is down"
	case primary.Status.DiskHung: // it cannot unmount
		return "the primary's disk does not respond"
	case !connected && (!primary.CanTakeOver() || s.diskFailed(primary)):
		return "the primary replica is unusable"
	case !connected && primary.Status.Connection == cluster.ConnectionConnected && p.lasted(primary.ID, "silent", requestTimeout):
		return "the primary has not reported that it lost its peer"
	case s.diskFailed(primary) && p.lasted(primary.ID, "disk failed", requestTimeout):
		return "the primary's disk has failed, and it did not hand over"
	}
	return ""
}

// canFailOver reports whether all volumes can become primary on the node, and any user can follow.
func (s *Set) canFailOver(to cluster.ID) bool {
	if unavailable(s.sn, to) != "" || s.some(func(r *cluster.Replication) bool { return r.Primary != to && !r.On(to).CanTakeOver() }) {
		return false
	}
	return len(s.users) == 0 || slices.ContainsFunc(s.users, func(u user) bool { return s.obstacle(u, s.sn.Node(to)) == "" })
}

func (p *Round) failOver(s *Set) string {
	for _, v := range s.Volumes {
		why := p.failoverCause(s, v.Replication)
		if why == "" || v.Replication.Failover {
			continue
		}
		to := v.Replication.Secondary().NodeID
		if !s.canFailOver(to) || s.some(func(r *cluster.Replication) bool { return r.Primary == to && p.failoverCause(s, r) != "" }) {
			continue
		}
		if s.request(to, arbiter.RequestFailover) {
			return "failing over to node " + NodeName(s.sn, to) + ": " + why
		}
	}
	return ""
}

// request makes a request for all volumes whose primary is not on the node, or else for none.
func (s *Set) request(to cluster.ID, change func(*cluster.Replication) (*cluster.Replication, error)) (made bool) {
	next := map[*cluster.Volume]*cluster.Replication{}
	for _, v := range s.Volumes {
		if v.Replication.Primary == to {
			continue
		}
		r, err := change(v.Replication)
		if err != nil || !r.On(to).CanTakeOver() {
			return false
		}
		next[v] = r
	}
	for v, r := range next {
		v.Replication = r
	}
	return len(next) > 0
}

// cancelRequests withdraws the set's requests if one of them cannot finish, or would now discard a
// working replica.
func (p *Round) cancelRequests(s *Set) string {
	if s.some(func(r *cluster.Replication) bool { return r.ReplacesLost && !SecondaryLost(r) }) {
		s.cancel()
		return "canceling a rebuild, because the lost replica has returned"
	}
	needsFailover := s.some(func(r *cluster.Replication) bool { return p.failoverCause(s, r) != "" })
	stuck := s.some(func(r *cluster.Replication) bool {
		switch target := r.On(r.Target); {
		case r.Replacement != nil:
			return !isAlive(s.sn.Node(r.Replacement.NodeID)) || !r.On(r.Primary).CanTakeOver()
		case target == nil:
			return false
		case !target.CanTakeOver() || unavailable(s.sn, r.Target) != "":
			return true
		case r.Failover:
			return !needsFailover && p.lasted(target.ID, "needless failover", requestTimeout)
		}
		return !r.Redundant()
	})
	if !stuck {
		return ""
	}
	s.cancel()
	return "canceling a request that its nodes cannot carry out"
}

func (s *Set) cancel() {
	for _, v := range s.Volumes {
		if r := v.Replication; !r.Target.IsZero() || r.Replacement != nil {
			v.Replication = arbiter.CancelRequest(r)
		}
	}
}

// running returns the allocations that should keep using the volume.
func (s *Set) running(v *cluster.Volume) []*cluster.Allocation {
	return slices.DeleteFunc(slices.Collect(s.sn.VolumeUsers(v)), (*cluster.Allocation).ServerTerminal)
}

// anchor returns the volume whose nodes the others should share: the oldest in use, or else the oldest.
func (s *Set) anchor() *cluster.Volume {
	return s.Volumes[max(0, slices.IndexFunc(s.Volumes, func(v *cluster.Volume) bool { return len(s.running(v)) > 0 }))]
}

// destination returns the node that should become the primary of all volumes, and why; or "".
func (p *Round) destination(s *Set) (to cluster.ID, why string) {
	for _, v := range s.Volumes {
		if to := v.Replication.MoveTo; !to.IsZero() {
			return to, "an operator moves the volume"
		}
	}
	anchor := s.anchor()
	home := anchor.Replication.Primary
	for _, v := range s.Volumes {
		if to, why := p.evacuation(s, v); why != "" {
			return to, why
		}
	}
	n := s.sn.Node(home)
	if !isAlive(n) {
		return home, ""
	}
	if why := cmp.Or(unavailable(s.sn, home), s.infeasible(n)); why != "" && s.hasWaitingUser(home) && p.lasted(anchor.ID, "unfit", settleDelay) {
		other, err := s.rebuildNode(nil, func(other *cluster.Node) string {
			if !n.Ready() && anchor.Replication.On(other.ID) == nil {
				return "maintenance does not justify a full copy"
			}
			return s.unfit(other.ID)
		})
		if err == nil {
			return other.ID, why
		}
	}
	if s.some(func(r *cluster.Replication) bool { return r.Primary != home }) {
		for _, node := range append([]cluster.ID{home}, s.replicaNodes()...) {
			if s.canGatherOn(node) {
				return node, "the volumes are used together"
			}
		}
	}
	return home, ""
}

// canGatherOn reports whether all volumes have a working replica on the node, or can get one.
func (s *Set) canGatherOn(node cluster.ID) bool {
	broken := s.some(func(r *cluster.Replication) bool {
		return r.On(node) != nil && (s.diskFailed(r.On(node)) || r.Primary != node && SecondaryLost(r))
	})
	return !broken && s.unfit(node) == "" && s.rebuildRejects(takeInventory(s.sn), s.sn.Node(node), nil) == ""
}

// evacuation returns the volume's secondary if the primary should hand over to it, and why; or "".
func (p *Round) evacuation(s *Set, v *cluster.Volume) (to cluster.ID, why string) {
	r := v.Replication
	primary, secondary := r.On(r.Primary), r.Secondary()
	if primary.NodeDown || secondary == nil || !s.canFailOver(secondary.NodeID) {
		return to, ""
	}
	switch drain := s.sn.Node(r.Primary).DrainStrategy; {
	case s.diskFailed(primary):
		why = "the primary's disk has failed"
	case primary.Status.Fault != "" && primary.Status.MountPath == "" && secondary.Status.Fault == "" &&
		p.lasted(primary.ID, "unmounted", mountTimeout):
		why = "the primary cannot mount the volume"
	case drain != nil && (drain.Forced(p.Now) || s.unfit(secondary.NodeID) == "" && !s.runsBatch()):
		why = "the primary's node is being drained"
	}
	return secondary.NodeID, why
}

// SwitchingFrom returns a volume whose primary is leaving the node, or is about to; or nil.
func (s *Set) SwitchingFrom(node cluster.ID, now time.Time) *cluster.Volume {
	for _, v := range s.Volumes {
		if r := v.Replication; r.Primary == node {
			if _, why := (&Round{Now: now}).evacuation(s, v); why != "" || !r.Target.IsZero() {
				return v
			}
		}
	}
	return nil
}

// runsBatch reports whether a batch job uses a volume. A drain lets it finish.
func (s *Set) runsBatch() bool {
	return slices.ContainsFunc(s.Volumes, func(v *cluster.Volume) bool {
		return slices.ContainsFunc(s.running(v), func(a *cluster.Allocation) bool { return a.Job.IsBatch() })
	})
}

// hasWaitingUser reports whether the newest version of a user should run, and has not started on the node.
func (s *Set) hasWaitingUser(node cluster.ID) bool {
	return slices.ContainsFunc(s.users, func(u user) bool {
		for a := range s.sn.AllocsByNode(node) {
			if u.has(a) && a.Job.Version == u.job.Version && (!a.Terminal() || a.RanToCompletion()) {
				return false
			}
		}
		return u.group.Count > 0 && !u.job.IsTemplate()
	})
}

// moveTo takes the next step to make the node the primary of all volumes. It returns "" if it must wait.
func (s *Set) moveTo(to cluster.ID, newID func() cluster.ID) string {
	n := s.sn.Node(to)
	needing := s.needingReplica(to, nil)
	switch {
	case s.some(func(r *cluster.Replication) bool { return r.On(r.Primary).NodeDown }):
	case len(needing) == 0:
		if s.request(to, arbiter.RequestSwitchover) {
			return "switching over to node " + n.Name
		}
	case !slices.ContainsFunc(needing, isCatchingUp) && s.rebuildRejects(takeInventory(s.sn), n, nil) == "":
		s.rebuildOn(n, nil, newID)
		return "building a replica on node " + n.Name
	}
	return ""
}

// isCatchingUp reports whether a resynchronization or a rebuild is under way.
func isCatchingUp(v *cluster.Volume) bool {
	r := v.Replication
	return !r.Redundant() && (!SecondaryLost(r) || len(r.Retired) > 0 && r.Secondary() != nil && !r.Secondary().NodeDown)
}

// rebuild replaces secondaries that are lost, or to which the users could not fail over.
func (p *Round) rebuild(s *Set) string {
	var lost []*cluster.Volume
	for _, v := range s.Volumes {
		r := v.Replication
		if secondary := r.Secondary(); SecondaryLost(r) && !SplitBrain(r) && r.On(r.Primary).CanTakeOver() &&
			(secondary == nil || s.sn.Node(secondary.NodeID) == nil ||
				p.lasted(secondary.ID, "lost", RebuildDelay(v)) && !maintenance.IsAwaited(s.sn, secondary.NodeID)) {
			lost = append(lost, v)
		}
	}
	if len(lost) == 0 {
		return p.realign(s)
	}
	n, err := s.NodeForLost(lost...)
	if err != nil { // the problem list reports it
		return ""
	}
	s.rebuildOn(n, lost, p.NewID)
	for _, v := range lost {
		v.Replication.ReplacesLost = v.Replication.Replacement != nil
	}
	for _, v := range s.Volumes {
		v.Replication.MoveTo = cluster.ID{}
	}
	return "rebuilding a lost replica on node " + n.Name
}

// realign moves current secondaries to one node on which the users can run.
func (p *Round) realign(s *Set) string {
	first := s.Volumes[0]
	if s.some(func(r *cluster.Replication) bool {
		return !r.Redundant() || !r.Secondary().CanTakeOver() || r.Primary != first.Replication.Primary || r.On(r.Primary).NodeDown
	}) {
		return ""
	}
	secondary := first.Replication.Secondary()
	veto := func(n *cluster.Node) string {
		return cmp.Or(s.infeasible(n), pairRejects(first.ReplicationSpec, s.sn.Node(first.Holder()), n))
	}
	why := "the volumes are used together"
	if len(s.needingReplica(secondary.NodeID, nil)) == 0 {
		if why = veto(s.sn.Node(secondary.NodeID)); why == "" || !p.lasted(secondary.ID, "unfit", RebuildDelay(first)) {
			return ""
		}
	}
	n, err := s.rebuildNode(nil, veto)
	if err != nil {
		return ""
	}
	s.rebuildOn(n, nil, p.NewID)
	return "moving the secondary replica to node " + n.Name + ": " + why
}

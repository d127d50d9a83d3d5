package scheduler

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Preview is the result of a dry run (job plan): a plan that is not applied, with its summary.
type Preview struct {
	Plan    Plan
	Desired map[string]cluster.DesiredUpdates // by group, including removed ones
	Scores  []float64                         // node score of each of Plan.Places; 1 is best
}

// DryRun is Schedule as a dry run.
func DryRun(in Input) Preview {
	p := newPlanner(in)
	defer p.close()
	p.dryRun = true
	p.run()
	return Preview{Plan: p.plan, Desired: p.desired(), Scores: p.placementScores}
}

// plannedChange is what a plan does with a running allocation.
type plannedChange uint8

const (
	changeNone plannedChange = iota
	changeStop
	changeInPlace
	changeMigrate
	changeReplace
	changeDisconnect
)

// desired counts the plan's changes, including those left to later steps of a deployment or drain.
func (p *planner) desired() map[string]cluster.DesiredUpdates {
	counts := map[string]cluster.DesiredUpdates{}
	count := func(group string, add func(*cluster.DesiredUpdates)) {
		u := counts[group]
		add(&u)
		counts[group] = u
	}
	changes := p.plannedChanges()
	known := make(map[cluster.ID]*cluster.Allocation, len(p.in.Allocs))
	for _, a := range p.in.Allocs {
		known[a.ID] = a
		if a.Terminal() && !(p.in.Job != nil && p.done(a)) {
			continue
		}
		count(a.TaskGroup, func(u *cluster.DesiredUpdates) {
			if changes[a.ID] == changeReplace && !p.stopped[a.ID] && p.awaitsPromotion(a.TaskGroup) {
				u.Ignore++
				u.AfterPromotion++
				return
			}
			*map[plannedChange]*uint64{changeNone: &u.Ignore, changeStop: &u.Stop, changeInPlace: &u.InPlaceUpdate, changeMigrate: &u.Migrate,
				changeReplace: &u.DestructiveUpdate, changeDisconnect: &u.Disconnect}[changes[a.ID]]++
		})
	}
	begins := func(group string, previous cluster.ID, role cluster.Role) {
		if role.Canary() {
			count(group, func(u *cluster.DesiredUpdates) { u.Canary++ })
			return
		}
		if f := changes[previous]; f == changeReplace || f == changeMigrate {
			return // counted with the allocation that it replaces
		}
		count(group, func(u *cluster.DesiredUpdates) {
			u.Place++
			if a := known[previous]; a != nil && a.ClientStatus == cluster.ClientFailed {
				u.RescheduleNow++
			}
		})
	}
	for i := range p.plan.Places {
		begins(p.plan.Places[i].TaskGroup, p.plan.Places[i].Previous, p.plan.Places[i].Role)
		if preemption := p.plan.Places[i].Preemption; preemption != nil {
			count(p.plan.Places[i].TaskGroup, func(u *cluster.DesiredUpdates) { u.Preemptions += uint64(len(preemption.Victims)) })
		}
	}
	for i := range p.groups {
		for _, a := range slices.Concat(p.groups[i].unplaced, p.groups[i].held) {
			previous := cluster.ID{}
			if a.previous != nil {
				previous = a.previous.ID
			}
			begins(p.groups[i].group.Name, previous, a.role)
		}
	}
	for _, wait := range p.plan.Waits {
		if a := known[wait.ID]; a != nil && a.ClientStatus == cluster.ClientFailed {
			count(a.TaskGroup, func(u *cluster.DesiredUpdates) { u.RescheduleLater++ })
		}
	}
	return counts
}

// plannedChanges returns the change for each allocation that is not ignored.
func (p *planner) plannedChanges() map[cluster.ID]plannedChange {
	changes := map[cluster.ID]plannedChange{}
	for _, stop := range p.plan.Stops {
		changes[stop.ID] = changeStop
	}
	for _, update := range p.plan.Updates {
		changes[update.ID] = changeInPlace
	}
	for _, id := range p.plan.Unknown {
		changes[id] = changeDisconnect
	}
	for i := range p.groups {
		for _, s := range p.groups[i].slots {
			if s.surge != nil && s.alloc != nil && !p.current(s.alloc) {
				changes[s.alloc.ID] = changeReplace
			}
			if s.displaced != nil {
				changes[s.displaced.ID] = changeReplace
				delete(changes, s.alloc.ID)
			}
			if s.outgoing != nil {
				changes[s.outgoing.ID] = changeReplace
				delete(changes, s.alloc.ID) // letting a prestaged allocation start is not an update
			}
		}
		for _, a := range p.groups[i].retries {
			changes[a.previous.ID] = changeReplace
		}
		for _, a := range p.groups[i].leaving {
			changes[a.previous.ID] = changeMigrate
		}
		for _, a := range p.groups[i].steps {
			if a.reason != "" {
				changes[a.previous.ID] = changeReplace
			}
		}
	}
	return changes
}

// This file implements rolling restarts after template and secret changes.

package web

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// restartSlots limits concurrent restarts caused by changed templates or secrets. If five hundred
// tasks read a variable that changes, each allocation requests a slot, and at most the group's
// max_parallel restart at once. The slots exist only in the leader's memory, so a new leader grants
// slots regardless of restarts in progress.
type restartSlots struct {
	mu     sync.Mutex                        // guards active
	active map[cluster.JobKey][]*restartSlot // by namespace and "job/group"
}

// restartSlot is held by one restarting allocation.
type restartSlot struct {
	alloc        cluster.ID
	restarts     uint32    // its restart count when it took the slot
	healthySince time.Time // zero while it is not healthy
}

// acquire gives the allocation a slot and returns "", or describes what it must wait for.
func (s *restartSlots) acquire(sn *state.Snapshot, alloc *cluster.Allocation, now time.Time) (waitsFor string) {
	group := alloc.Group()
	if group == nil || group.Update == nil || group.Update.MaxParallel <= 0 {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.active, func(_ cluster.JobKey, all []*restartSlot) bool { // drop groups whose slot holders have all stopped
		return !slices.ContainsFunc(all, func(one *restartSlot) bool { a := sn.Alloc(one.alloc); return a != nil && !a.Terminal() })
	})
	key := cluster.JobKey{Namespace: alloc.Namespace(), ID: alloc.JobID() + "/" + alloc.TaskGroup}
	active := slices.DeleteFunc(s.active[key], func(one *restartSlot) bool {
		return one.alloc == alloc.ID || one.isDone(sn.Alloc(one.alloc), group.Update.MinHealthyTime, now)
	})
	if s.active == nil {
		s.active = map[cluster.JobKey][]*restartSlot{}
	}
	if len(active) >= group.Update.MaxParallel {
		s.active[key] = active
		return fmt.Sprintf("allocation %s to be healthy again", active[0].alloc.Short())
	}
	s.active[key] = append(active, &restartSlot{alloc: alloc.ID, restarts: restartCount(alloc)})
	return ""
}

// isDone reports whether the allocation has restarted and been healthy for long enough, or has
// stopped.
func (s *restartSlot) isDone(alloc *cluster.Allocation, minHealthyTime time.Duration, now time.Time) bool {
	if alloc == nil || alloc.Terminal() {
		return true
	}
	group := alloc.Group()
	healthy := restartCount(alloc) > s.restarts && alloc.Registered()&^alloc.Passing == 0 &&
		!slices.ContainsFunc(alloc.TaskStates, func(s cluster.TaskState) bool {
			spec := group.Task(s.Name)
			return s.Failed || s.Starting || s.NotReady || s.State == cluster.TaskPending && (spec == nil || spec.Hook() != cluster.HookPoststop)
		})
	switch {
	case !healthy:
		s.healthySince = time.Time{}
	case s.healthySince.IsZero():
		s.healthySince = now
	}
	return healthy && now.Sub(s.healthySince) >= minHealthyTime
}

func restartCount(alloc *cluster.Allocation) (n uint32) {
	for _, s := range alloc.TaskStates {
		n += s.Restarts
	}
	return n
}

// acquireRestartSlot requests a slot for an allocation of the calling node. It supports blocking
// queries.
func (h *apiHandler) acquireRestartSlot(r *request, sn *state.Snapshot) (readResult, error) {
	var req api.SelfRestartSlotRequest
	if err := decodeJSON("turn", r.body, &req); err != nil {
		return readResult{}, err
	}
	alloc := sn.Alloc(req.Alloc)
	if alloc == nil || alloc.NodeID != r.caller.Node {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "coordinate restart: the allocation is not on this node")
	}
	return readResult{[]state.Key{state.JobAllocsKey(alloc.Namespace(), alloc.JobID())}, func(meta api.Meta) (any, error) {
		return api.SelfRestartSlotResponse{Index: meta.Index, WaitsFor: h.restarts.acquire(sn, alloc, time.Now())}, nil
	}}, nil
}

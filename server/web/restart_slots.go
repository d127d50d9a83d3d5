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

// restartSlots are the instances that are being started anew because something changed that they were given. When a variable changes that five hundred
// tasks read, each of them asks for its turn: no more are away at a time than an update of their group may have. It is only the leader's memory.
// Another leader lets the next ones begin beside those that are under way.
type restartSlots struct {
	mu     sync.Mutex                        // guards under
	active map[cluster.JobKey][]*restartSlot // by namespace and "job/group"
}

// restartSlot is one such instance.
type restartSlot struct {
	alloc        cluster.ID
	restarts     uint32    // that it had before
	healthySince time.Time // since when it is well again; zero: it is not
}

// acquire gives the instance its turn, or says for whom it waits.
func (s *restartSlots) acquire(sn *state.Snapshot, alloc *cluster.Allocation, now time.Time) (waitsFor string) {
	group := alloc.Group()
	if group == nil || group.Update == nil || group.Update.MaxParallel <= 0 {
		return ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.active, func(_ cluster.JobKey, all []*restartSlot) bool { // of jobs that have ended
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

// isDone reports whether the instance was started anew and is well since then for long enough, or runs no more.
func (s *restartSlot) isDone(alloc *cluster.Allocation, minHealthyTime time.Duration, now time.Time) bool {
	if alloc == nil || alloc.Terminal() {
		return true
	}
	group := alloc.Group()
	healthy := restartCount(alloc) > s.restarts && alloc.Registered()&^alloc.Passing == 0 &&
		!slices.ContainsFunc(alloc.TaskStates, func(s cluster.TaskState) bool {
			spec := group.Task(s.Name)
			return s.Failed || s.State == cluster.TaskPending && (spec == nil || spec.Hook() != cluster.HookPoststop)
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

// acquireRestartSlot answers an instance of the calling node that is to be started anew. It waits with ?index as other reads do.
func (h *apiHandler) acquireRestartSlot(r *request, sn *state.Snapshot) (readResult, error) {
	var req api.SelfTurnRequest
	if err := decodeJSON("turn", r.body, &req); err != nil {
		return readResult{}, err
	}
	alloc := sn.Alloc(req.Alloc)
	if alloc == nil || alloc.NodeID != r.caller.Node {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "coordinate restart: the allocation is not on this node")
	}
	return readResult{[]state.Key{state.JobAllocsKey(alloc.Namespace(), alloc.JobID())}, func(meta api.Meta) (any, error) {
		return api.SelfTurnResponse{Index: meta.Index, WaitsFor: h.restarts.acquire(sn, alloc, time.Now())}, nil
	}}, nil
}

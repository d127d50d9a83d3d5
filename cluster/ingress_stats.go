package cluster

import (
	"slices"
	"time"
)

// IngressCount is what an ingress has counted of what people outside ask for.
type IngressCount struct {
	// Age is for how long it has counted.
	Age time.Duration
	// Heir says that it has the place of another one, which may still finish requests that nobody counts.
	Heir   bool `json:",omitempty"`
	Groups []GroupCount
}

// GroupCount is what one group was asked for.
type GroupCount struct {
	Namespace, Job, Group string
	Total                 uint64 // requests, connections of TCP and clients of UDP since it counts
	Open                  int64  // those that are under way, or wait for an instance
}

// Outward reports whether people outside may reach a service of the group, where a node is an ingress.
func (g *TaskGroup) Outward() bool {
	return slices.ContainsFunc(g.AllServices(), func(s *Service) bool { return AsksOutside(s.Tags) })
}

// Wakes reports whether the group may be without an instance until somebody asks for it: its policy knows then, and its bounds allow it.
func (g *TaskGroup) Wakes() bool {
	if g.CheckCount(0) != nil || g.CheckCount(1) != nil || !g.Scales() {
		return false
	}
	return slices.ContainsFunc(g.ScalingRules().Checks, func(c ScalingCheck) bool { return c.Source == ScalingSourceIngress && c.Fault == "" })
}

// AwakeAt reports whether the policy of a group that Wakes has its effect at that time.
func (r *ScalingRules) AwakeAt(now time.Time) bool {
	return r.Hours.Open(now) && slices.ContainsFunc(r.Checks, func(c ScalingCheck) bool { return c.Source == ScalingSourceIngress && c.Hours.Open(now) })
}

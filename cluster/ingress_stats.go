package cluster

import (
	"slices"
	"time"
)

// IngressCount holds one ingress's request statistics by task group, for autoscaling.
type IngressCount struct {
	// Age is how long the ingress has been counting.
	Age time.Duration
	// Heir is set if the ingress replaced another process, which may still be finishing requests
	// that are not counted.
	Heir   bool `json:",omitempty"`
	Groups []GroupCount
}

// GroupCount holds the request statistics of one task group.
type GroupCount struct {
	Namespace, Job, Group string
	Total                 uint64 // HTTP requests, TCP connections and UDP clients since counting started
	Open                  int64  // in flight, or waiting for an allocation
}

// UsesIngress reports whether a service of the group has ingress tags.
func (g *TaskGroup) UsesIngress() bool {
	return slices.ContainsFunc(g.AllServices(), func(s *Service) bool { return HasIngressTags(s.Tags) })
}

// ScalesToZero reports whether the group can scale to zero: its limits allow it, and its policy has an
// ingress check that notices the next request.
func (g *TaskGroup) ScalesToZero() bool {
	if g.CheckCount(0) != nil || g.CheckCount(1) != nil || !g.Scales() {
		return false
	}
	return slices.ContainsFunc(g.ScalingRules().Checks, func(c ScalingCheck) bool { return c.Source == ScalingSourceIngress && c.Fault == "" })
}

// AwakeAt reports whether an ingress check of the policy is active at the given time.
func (r *ScalingRules) AwakeAt(now time.Time) bool {
	return r.Hours.Open(now) && slices.ContainsFunc(r.Checks, func(c ScalingCheck) bool { return c.Source == ScalingSourceIngress && c.Hours.Open(now) })
}

// This file defines how an allocation records why and how it is stopped.

package cluster

// DesiredTransition holds the facts about an allocation's stop that decisions depend on.
type DesiredTransition struct {
	Reschedule      bool `json:",omitzero"` // a user asked to reschedule it
	NoShutdownDelay bool `json:",omitzero"` // a user asked to skip its shutdown delay
	ScaleDown       bool `json:",omitzero"` // its group's count was lowered
}

// Transition returns the desired transition of an allocation of any release.
func (a *Allocation) Transition() DesiredTransition {
	switch {
	case a.Rare == nil:
		return DesiredTransition{}
	case a.Rare.DesiredTransition != DesiredTransition{}:
		return a.Rare.DesiredTransition
	}
	return decodeTransition(a.Rare.DesiredDescription)
}

// Releases up to 0.3.0 read the transition from DesiredDescription, so these texts are fixed.
const (
	// RescheduledByUser starts the description of an allocation that a user asked to reschedule.
	RescheduledByUser = "rescheduled by a user"
	// NoShutdownDelaySuffix ends the description of an allocation that skips its shutdown delay.
	NoShutdownDelaySuffix = ", without the shutdown delay"
)

// AttributeSkipShutdownDelay marks nodes that can stop and restart tasks without their shutdown
// delay.
const AttributeSkipShutdownDelay = "cluster.skip_shutdown_delay"

// SkipsShutdownDelay reports whether a user asked to stop the allocation without its shutdown delay.
func (a *Allocation) SkipsShutdownDelay() bool { return a.Transition().NoShutdownDelay }

// IsRescheduledByUser reports whether a user stopped the allocation in order to reschedule it.
func (a *Allocation) IsRescheduledByUser() bool { return a.Transition().Reschedule }

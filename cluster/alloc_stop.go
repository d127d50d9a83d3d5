// This file defines how an allocation records the options of a user's request to stop it.

package cluster

import "strings"

// The options are part of the allocation's DesiredDescription, which every version stores and sends
// to nodes. The texts are therefore fixed.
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
func (a *Allocation) SkipsShutdownDelay() bool {
	return a.Rare != nil && strings.HasSuffix(a.Rare.DesiredDescription, NoShutdownDelaySuffix)
}

// IsRescheduledByUser reports whether a user stopped the allocation in order to reschedule it.
func (a *Allocation) IsRescheduledByUser() bool {
	return a.Rare != nil && strings.HasPrefix(a.Rare.DesiredDescription, RescheduledByUser)
}

// Package scheduler computes the plan for one job: which allocations to stop, where to place new
// ones, how far a deployment may advance, and what has to wait for capacity or time. [Schedule] is
// the entry point, and [Watch] monitors deployments.
//
// The package is pure. Time and randomness come from the Input, equal inputs give equal plans, and
// scheduling again after a plan was applied yields an empty plan.
//
// # Allocations
//
//   - A group's indexes are always 0 to count-1. Scaling down stops the highest.
//   - A replacement is placed first. It runs beside the old allocation if both can overlap, and
//     otherwise takes over its capacity and static ports. If it cannot be placed, the old
//     allocation stays.
//   - A failed deployment leaves the old allocations alone. If they fail, they are replaced with
//     their own version.
//   - An ordered group starts, updates and stops one index at a time; see ordered.go.
//   - A placement that fits nowhere may preempt allocations of lower priority, if the
//     configuration allows it.
//
// # Scores
//
//   - A node's score is the mean of its scorers. A positive scorer never lowers it, and a negative
//     one never raises it.
//   - One allocation too many on a spread value outweighs bin packing and job anti-affinity. So
//     spread targets are met exactly, and even spreads within one.
//   - A group that can use more memory than it reserves avoids nodes whose memory is used up. This is
//     a preference, under either algorithm.
//   - With the spread algorithm, an update stays on its node; see update_node.go.
//   - The evaluation explains placement failures. Successful placements have no explanation,
//     because it would cost too much memory.
package scheduler

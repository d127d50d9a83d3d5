// Package scheduler decides, for one job at a time, what the cluster should change: which allocations to stop, where to
// place new ones, how far a rollout may go, and what has to wait for room or time.
//
// Everything here takes values and returns values. Time and identity come in with the Input; equal inputs give equal
// plans, and a plan that has been carried out leaves nothing to plan.
//
// Where things are:
//
//	schedule                   Schedule, a plan for one evaluation; preview has Look, for who asks what would be done
//	reconcile                  what becomes of each instance of a group
//	place, feasible, ports     where new ones may go
//	rank, order                which of these nodes is the best
//	spread, affinity, property what the job says of that
//	rollout, change            the way to a new version; watch has Watch, which judges a deployment
//	beside, standby            which of two instances goes first, and canaries
//	steer, goback              what people do to a deployment, and the way back to a version that ran well
//	scaled                     scaling while a deployment is failed, paused or waiting for promotion
//	brake                      bounds on what the cluster does by itself
//	reschedule                 replacing what failed
//	drain, absent, rebalance   nodes that are to be left, nodes that are not heard of, and nodes that have too much to do
//
// # Instances
//
//   - The indexes of a group are always 0 to count-1. Scaling down stops the highest.
//   - What replaces something is placed first. It runs beside the old instance where both may live, and gets its room and its static ports
//     elsewhere. Where there is no place, the old instance stays.
//   - A rollout that failed leaves the old instances alone; if they fail, they are replaced by their own version.
//
// # Scores
//
//   - A node's score is the mean of its scorers. None makes it worse by saying something good, or better by saying
//     something bad.
//   - One instance too many at a value of a spread outweighs packing and crowding: targets come out exact, and even spreads within
//     one.
//   - Why something was not placed stands in the evaluation. What was placed has no explanation: it would not be worth
//     its memory.
package scheduler

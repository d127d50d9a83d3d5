// Package incidents keeps the history of what went wrong or changed: problems, deployments, task
// failures, failovers, reboots and upgrades.
//
// The leader compares the state with the stored history, and commits the difference. That is a pure
// function (see observe), and a failure is recognized by its time, so a new leader neither repeats nor
// loses an incident while its allocation is in the state. Only the time at which a problem was first seen
// is in memory. Each incident has its own key, so a change writes a few hundred bytes, and a cluster
// in which nothing happens writes nothing.
//
// What repeats within ten minutes is one incident with a count. The history is bounded by age and by
// number, and the object with the most incidents loses its oldest first.
package incidents

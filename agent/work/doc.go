// Package work is the client: it runs the allocations that the servers assign to a node. It also
// fingerprints the host, sends heartbeats, runs health checks and reports allocation status.
//
// The state of an allocation is an allocRecord, which the journal persists. Only nextStep decides
// what to do next, one step at a time. An allocRunner performs each step and applies the result
// with the record's pure methods.
//
// # Crash safety
//
// A start attempt is journaled before the task starts, and an observed exit before it is acted on.
// An agent that is killed at any point can therefore continue from the journal. Successful starts
// and exits are also synced, so they survive a host crash; the start of a batch task after syncDelay.
// An attempt may not be, so after a reboot one more attempt than recorded is destroyed and skipped.
// A synced record is replaced only by a file whose content is synced.
// Tasks that ran before a reboot start again, which does not count as a failure.
package work

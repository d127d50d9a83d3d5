// Package template renders a task's templates. It is a pure function of the template and its
// inputs: it never waits, fetches or writes.
//
// The language is Go's text/template with the functions of Nomad's templates (consul-template).
// Each read of cluster data is a cluster.Lookup. A render that lacks a result produces no text, but
// returns all the lookups that it needs. The caller resolves them together and renders again.
//
// Templates come from any user with permission to run a job, and are rendered in the agent, which
// the whole node depends on. All their work is therefore metered (limits.go), so that no template
// can exhaust the agent's memory, stack or CPU time.
package template

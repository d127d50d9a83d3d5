// Package rawexec is the "raw_exec" driver, which runs commands as host processes without
// isolation.
//
// The processes belong to a supervisor that outlives the agent. The driver reaches it through
// [Processes], translates tasks for it and reports their exits. The driver has no state that an
// agent restart would lose.
package rawexec

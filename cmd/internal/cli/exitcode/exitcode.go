// Package exitcode defines the exit codes of the CLI.
package exitcode

// The exit statuses of all commands.
const (
	OK          = 0
	Error       = 1   // invalid command line or input, or an agent or network error
	Failed      = 2   // the job was accepted, but could not be placed or failed
	Unmonitored = 3   // the change was accepted and continues, but the caller may not monitor it
	Interrupted = 130 // the user interrupted the command; the operation continues
)

// The exit statuses of `job plan`, where both 0 and 1 are results.
const (
	PlanChanges = 1   // the job would start or stop allocations
	PlanError   = 255 // the plan failed
)

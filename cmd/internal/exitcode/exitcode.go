package exitcode

// The statuses that a command ends with.
const (
	OK          = 0
	Error       = 1   // the command line, the input, the agent or the network
	Failed      = 2   // the job was accepted, but could not be placed or failed
	Unmonitored = 3   // the change was accepted and goes on, but who asked for it may not follow it, or not any more
	Interrupted = 130 // the user stopped following; what was asked for goes on
)

// The statuses of `job plan`: 0 and 1 are answers.
const (
	PlanChanges = 1   // the job would begin or end instances
	PlanError   = 255 // there is no answer
)

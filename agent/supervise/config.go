package supervise

import (
	"encoding/json"
	"log/slog"
	"time"
)

// Config configures [Run]. Dir is required, and so is Agent unless Standing is set.
type Config struct {
	// Dir holds the supervisor's lock, journal and pipes. It is created with mode 0700.
	Dir string

	// Standing selects standalone mode: the supervisor starts no agent. A service manager starts
	// and stops agents, which connect with [Dial]. The supervisor remains the parent of all tasks
	// in between, so no exit status is lost on any kernel. When it is stopped, it first stops the
	// tasks gracefully. Listening, if not nil, is called once agents can connect.
	Standing  bool
	Listening func()

	// Stopping, if not nil, is called when a standalone supervisor begins to stop its tasks, with
	// the time that this can take.
	Stopping func(timeout time.Duration)

	// Agent is the argv of the agent process. Env is its environment; nil means the supervisor's.
	Agent []string
	Env   []string

	// Executable is the binary that an upgrade executes, with this process's arguments; empty means
	// the path this process was started from. Version holds the arguments with which it is first
	// run as a test; nil means "version".
	Executable string
	Version    []string

	// Check holds the arguments with which the new binary validates the current configuration while
	// the old agent is running. It exits with 0 on success, or writes the reason to stderr and
	// exits with a status other than 1. Status 1 means that it does not support the check, and the
	// running binary is asked instead. Nil skips the check.
	Check []string

	// StopTasks makes the supervisor kill all tasks when it is stopped.
	StopTasks bool

	// AgentGrace is how long an upgrade waits for the old agent before killing it; 0 means 30 s.
	AgentGrace time.Duration

	// BootID overrides the kernel's boot ID, for tests of reboots.
	BootID string

	// testHook, if not nil, is called at each startPoint. Tests kill the supervisor there.
	testHook func(p startPoint, task string)

	// Logger may be nil, which discards logs.
	Logger *slog.Logger

	// Flush returns nil once the host has no cached writes for the volume of a WatchdogSpec. It can block
	// for ever. Without it, an expired lease always resets the host.
	Flush func(json.RawMessage) error
}

// startPoint is a point in a task's start at which testHook is called.
type startPoint string

const (
	pointFork   startPoint = "fork"   // just before the fork
	pointForked startPoint = "forked" // the command is executing, but that is not journaled yet
)

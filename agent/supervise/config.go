package supervise

import (
	"log/slog"
	"time"
)

// Config says how [Run] is to live. Dir is required, and Agent unless it is Standing.
type Config struct {
	// Dir is the supervisor's own directory, made with mode 0700: lock, journal, pipes.
	Dir string

	// Standing says that this supervisor starts no agent: agents come and go on their own, as a service
	// manager has them, and find it with [Dial]. It stays the parent of all tasks while they do, so that no
	// kernel forgets how one ended. Asked to end, it ends the tasks first, politely. Listening is called
	// when agents can come; it may be nil.
	Standing  bool
	Listening func()

	// Agent is the argv of the agent process; Env its environment, nil meaning the supervisor's.
	Agent []string
	Env   []string

	// Executable is what an upgrade starts in place of this process, with the arguments of this
	// process; empty is the file this process was started from. Version is run before, to see that
	// the new file works: its arguments, nil meaning "version".
	Executable string
	Version    []string

	// Check are arguments with which the new file says whether an agent could start with what it is
	// told now, while this one runs: it ends with 0, or with any status but 1 after it wrote the reason
	// to standard error. With 1 it does not know the question, and this program's own file is asked.
	// Nil: nobody is asked.
	Check []string

	// StopTasks says that tasks end with the supervisor when it is asked to end.
	StopTasks bool

	// AgentGrace is how long an upgrade waits for the old agent before it kills it; 0: 30 s.
	AgentGrace time.Duration

	// BootID stands for the kernel's, in tests of what happens after a reboot.
	BootID string

	// testHook is called at each point of a task's start: tests end the supervisor there. It may be nil.
	testHook func(p startPoint, task string)

	// Logger may be nil: nothing is logged.
	Logger *slog.Logger
}

// startPoint is a place in a task's start.
type startPoint string

const (
	pointFork   startPoint = "fork"   // all is ready, nothing is forked
	pointForked startPoint = "forked" // the program executes, which is not on record
)

// Package supervise implements the supervisor: a small process that is the parent of all tasks on a
// node and outlives the agent.
//
// The process that the user starts calls [Run] and becomes the supervisor. It starts the agent as
// its child and restarts it after a crash. It also does everything that must survive the agent: it
// forks tasks, places them in cgroups, copies their output to log files, reaps them and records
// their exit status. The agent connects with [Inherited], over an inherited socket.
//
// A standalone supervisor (see [Config].Standing) is a separate service, to which the agent
// connects with [Dial]. The agent can then be stopped and started while the supervisor keeps
// reaping tasks and collecting their output.
//
// # Crash safety
//
// Nothing is lost when the agent dies, or when the supervisor upgrades itself by re-exec.
//
// If the supervisor is killed, with or without the agent, tasks keep running, block when their
// pipes are full, and are recovered by the next supervisor. Their output is neither lost nor
// duplicated, because the kernel splices it from pipe to file, and a separate descriptor holder
// process (the "keeper" in logs) keeps the pipes open. The status of a task that exits in between
// is known on Linux 6.15 and newer, and unknown on older kernels.
//
// If the descriptor holder is killed too, a task that exits before the next supervisor starts loses
// what is still in its pipe: up to 64 KiB, or 1 MiB for a busy task. A task with a terminal is then
// hung up.
package supervise

// This file defines the types that describe tasks, their exits and their resource usage.

package supervise

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/driver/container"
)

// MarkerEnv is set to the task's ID in the environment of every task. Descendants inherit it, which
// is how they are found without cgroups.
const MarkerEnv = "CLUSTER_TASK_ID"

// StopStatus is the exit status with which a ready agent also stops the supervisor. Any other
// unrequested exit is a crash, after which the agent is restarted.
const StopStatus = 86

// ErrUnknownTask is returned by [Client] methods for an ID that the supervisor has no record of.
var ErrUnknownTask = errors.New("unknown task")

// ErrExited is returned for an operation on a task whose main process has exited.
var ErrExited = errors.New("task has exited")

// ErrUnrunnable marks a start that would fail the same way again: the binary is not for this host,
// or the task's user may not execute it.
var ErrUnrunnable = errors.New("the command cannot be executed")

// TaskError is a failure to start a task or to execute a command in it. Err is only the cause, for
// callers whose users know the task by another name.
type TaskError struct {
	Verb, ID string
	Err      error
}

func (e *TaskError) Error() string { return fmt.Sprintf("%s task %q: %v", e.Verb, e.ID, e.Err) }

// Unwrap returns the cause.
func (e *TaskError) Unwrap() error { return e.Err }

// Spec describes a task to run. The supervisor persists all of it except the environment.
type Spec struct {
	// ID uniquely identifies this attempt: "<alloc>/<task>/<n>". A second Start with the same ID
	// starts nothing. It must be 1 to 512 bytes long, without NUL.
	ID string

	// Command is a path, or a name that is looked up in the PATH of Env. Args follow the name.
	Command string
	Args    []string

	// Env is the whole environment, as "KEY=value". Nothing is inherited, but MarkerEnv is added.
	Env []string

	// Dir is the working directory, which must exist; empty is "/".
	Dir string

	// User is a name or number, with an optional ":group"; empty is the supervisor's own.
	User string `json:",omitempty"`

	CPUShares    int64 `json:",omitempty"` // weight relative to other tasks, in MHz; 0: the kernel's default
	CPUHardLimit int64 `json:",omitempty"` // percent of one core; 0: none
	Cores        []int `json:",omitempty"` // CPU affinity; empty: any core
	MemoryLimit  int64 `json:",omitempty"` // bytes; 0: none
	MemoryLow    int64 `json:",omitempty"` // bytes protected from reclaim, if possible; 0: none
	PidsLimit    int64 `json:",omitempty"` // processes and threads; 0: none
	OOMScoreAdj  int   `json:",omitempty"` // -1000 to 1000; ignored if not permitted

	// CPUQuota is the CPU time that the task may use per CPUPeriod, both in microseconds. If both are
	// set, they override CPUHardLimit. Set that too: a supervisor of version 0.2.0 ignores these.
	CPUQuota, CPUPeriod int64 `json:",omitempty"`

	Stdout, Stderr Output

	// Mounts are bind mounts that only this task sees. A task with mounts that runs as another user
	// than the supervisor cannot gain privileges, for example with sudo.
	Mounts []Mount `json:",omitempty"`

	// Network is the network namespace that the task and its exec commands join. It also prevents
	// gaining privileges.
	Network Network `json:",omitzero"`

	// Box, if not nil, runs the task in a container. Command, Dir and User then refer to the
	// container.
	Box *container.Spec `json:",omitempty"`
}

// StopPolicy is how a standalone supervisor stops a task when it shuts down.
type StopPolicy struct {
	Signal      syscall.Signal
	GracePeriod time.Duration // until the task is killed
}

// Mount is a bind mount of a host directory or file into a task.
type Mount = container.Mount

// Network is a network namespace and its files, which a task uses instead of the host's.
type Network = container.Network

// view returns the task's private mounts, network and container.
func (s Spec) view() container.Isolation {
	return container.Isolation{Mounts: s.Mounts, Network: s.Network, Box: s.Box}
}

// Output says where one stream of a task goes: files Dir/Name.0, Dir/Name.1, … of at most MaxBytes
// each, of which the newest MaxFiles are kept. Tasks with the same Dir and Name continue each
// other's files. Without a Name the stream is discarded.
type Output struct {
	Dir, Name string
	MaxBytes  int64 // 0: 10 MiB
	MaxFiles  int   // 0: 10
}

// Status is the state of one task.
type Status struct {
	ID        string
	PID       int       // 0 if the task never started
	StartedAt time.Time // zero if the task never started
	Exit      *Exit     `json:",omitempty"` // nil while the task or any descendant is alive
}

// Exit describes how a task's main process exited. By the time it is reported, all descendants are
// gone and all output is in the log files.
type Exit struct {
	Code      int  `json:",omitempty"` // exit status; meaningless when Signal or Unknown is set
	Signal    int  `json:",omitempty"` // the signal that killed it, or 0
	OOMKilled bool `json:",omitempty"` // the OOM killer killed one of its processes because of MemoryLimit
	Unknown   bool `json:",omitempty"` // it is gone, but its exit was not observed
	Reboot    bool `json:",omitempty"` // it is gone because the host rebooted
	At        time.Time
	Message   string `json:",omitempty"` // human-readable; always set if Unknown

	Interrupted bool `json:",omitempty"` // the supervisor's shutdown stopped it
}

// Stats is the resource usage of a task and all its descendants.
type Stats struct {
	CPU           time.Duration // since the start
	Memory        int64         // resident anonymous bytes
	MemoryCurrent int64         // all charged bytes, page cache included; 0 without a memory cgroup
	Cache         int64         `json:",omitempty"` // page cache bytes; 0 without a memory cgroup
	Pids          int64         // processes; with a pids cgroup, threads too
	Throttled     time.Duration // time spent waiting because of the CPU limit
	ThrottledN    int64         // number of throttled periods
	OOMKills      int64         // processes that the kernel killed because of MemoryLimit
	Read, Written int64         // disk bytes, of live processes only
	Apart         bool          // the task has its own network namespace
	Received      int64         // bytes in that namespace, like Sent
	Sent          int64
}

// Mode describes how the supervisor tracks the processes of tasks.
type Mode struct {
	// Cgroup is true when each task has its own cgroup. Otherwise tasks are process groups: their
	// descendants are found by session, ancestry and MarkerEnv, and there are no limits.
	Cgroup bool

	// Controllers lists those available for limits and stats, sorted: cpu, cpuacct, memory, pids.
	Controllers []string

	// Missing lists the controllers whose limits are not enforced. Without root, these are only the
	// ones that the host lacks, because Docker Engine can use the others.
	Missing []string `json:",omitempty"`

	// Reason explains why a feature is unavailable; it is empty if all are available.
	Reason string
}

// String returns "cgroup" or "process group".
func (m Mode) String() string {
	if m.Cgroup {
		return "cgroup"
	}
	return "process group"
}

func (s Spec) validate() error {
	switch {
	case s.ID == "" || len(s.ID) > 512 || strings.ContainsRune(s.ID, 0):
		return fmt.Errorf("start task: the ID must be 1 to 512 bytes long and contain no NUL, got %d bytes", len(s.ID))
	case s.Command == "":
		return &TaskError{"start", s.ID, errors.New("no command given")}
	}
	for _, o := range []Output{s.Stdout, s.Stderr} {
		if strings.ContainsRune(o.Name, '/') {
			return &TaskError{"start", s.ID, fmt.Errorf("output name %q contains a slash", o.Name)}
		}
		if o.Name != "" && o.Dir == "" {
			return &TaskError{"start", s.ID, fmt.Errorf("output %q has no directory", o.Name)}
		}
	}
	return nil
}

// fileName turns a task's ID into a name for files and cgroups: readable, short and unique.
func fileName(id string) string {
	var b strings.Builder
	for _, r := range id {
		if b.Len() == 60 {
			break
		}
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-':
			b.WriteRune(r)
		default:
			b.WriteByte('-')
		}
	}
	sum := sha256.Sum256([]byte(id))
	return b.String() + "-" + hex.EncodeToString(sum[:8])
}

// Package driver defines the task driver interface. A driver starts, monitors and stops one kind of
// task on a node. Package drivertest has the conformance suite that every driver must pass.
package driver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Driver runs tasks. All methods may be called concurrently, including for the same task.
//
// A task is identified by an ID that is unique to each start ("<alloc>/<task>/<attempt>"). Tasks
// outlive the process that called Start: after an agent restart, the same IDs refer to the same
// tasks. A task exits when its main process does, and any remaining processes are killed.
//
// A driver can implement optional interfaces:
//
//   - [Mounter], if tasks have their own file system
//   - [Preparer], to check in advance that a task can start
//   - [Executor], to run commands in a running task
//   - [VolumeMounter], to mount volumes
//   - [HealthReporter], if tasks report their own health
//   - [Freezer], to pause tasks
//   - [NetworkJoiner], if tasks can join their allocation's network
//   - [Cleaner], for garbage collection
type Driver interface {
	// Fingerprint reports whether the driver can run tasks on this node, and its node attributes.
	// The caller sets UpdateTime. It may block for a few seconds. If the host lacks what the driver
	// needs, Detected is false, which is not an error. A driver that has stopped responding is
	// Detected but not Healthy.
	Fingerprint(ctx context.Context) cluster.DriverState
	// Start starts the task. It also succeeds if a task with this ID is running or has exited.
	// notice, which may be nil, receives progress of slow steps ("pulling image … 40 %"). A failed
	// Start leaves nothing behind, unless the runtime did not respond; call Destroy to be sure. An
	// error that a retry cannot fix wraps ErrInvalid. Canceling ctx aborts the attempt, but never
	// stops the task.
	Start(ctx context.Context, t Task, notice func(string)) error
	// Wait blocks until all of the task's processes have exited and its output is in the log files.
	// Drivers that copy output themselves do so only during Wait. It may be called again after it
	// has returned. It keeps waiting while the task's state is unknown, as when Docker Engine is
	// unavailable. It returns ErrUnknown if there is no such task.
	Wait(ctx context.Context, id string) (Exit, error)
	// Signal sends a signal such as "SIGHUP" to the task's main process. "" is the driver's default
	// stop signal, used unless the task sets kill_signal. Signaling a task that has exited is not
	// an error. The error for an unknown signal wraps ErrInvalid. It returns ErrUnknown if there is
	// no such task.
	Signal(ctx context.Context, id, signal string) error
	// Destroy forcibly kills the task and discards its state. A concurrent Wait returns the exit or
	// ErrUnknown. Destroying an unknown task is not an error. Once Destroy has returned nil, only
	// the task's log files remain.
	Destroy(ctx context.Context, id string) error
	// Stats returns the resource usage of a running task. It returns ErrUnknown if there is no such
	// task or it has exited.
	Stats(ctx context.Context, id string) (Stats, error)
}

// Mounter is a driver whose tasks have their own file system. Tasks of other drivers use host
// paths.
type Mounter interface {
	// Mounts returns the paths of the task directories as seen by a task.
	Mounts() Mounts
}

// BindMounter is a [Mounter] whose task configs can mount single files. Such a mount keeps the file
// that it was made of, so the node rewrites it in place when a template changes.
type BindMounter interface {
	// BindSources returns the host paths that a task with this config mounts. Relative paths start at
	// the task directory. name is the driver name used in the job.
	BindSources(name string, config map[string]any) []string
}

// StopSignaler is a driver that can name its default stop signal, for task events.
type StopSignaler interface {
	// StopSignal returns the signal that Signal sends to the task for "".
	StopSignal(ctx context.Context, id string) (string, error)
}

// DefaultUserProvider is a driver that runs tasks as a default user other than the agent's.
type DefaultUserProvider interface {
	// User returns the name or UID of the host user for tasks that do not set one.
	User() string
}

// Preparer is a driver that can fetch what a task needs, and detect that it cannot start, before
// the task is started.
type Preparer interface {
	// Prepare performs the steps of Start that run nothing and cannot disturb an older allocation
	// of the task that is still running. It returns the same errors as Start, and leaves nothing
	// for Destroy to remove. Start may be called much later, or never.
	Prepare(ctx context.Context, t Task, notice func(string)) error
}

// Executor is a driver that can run commands in running tasks, for `cluster alloc exec` and
// template change scripts.
type Executor interface {
	// Exec runs a command in a running task. t must be the task as it was passed to Start. The
	// command has the task's user, environment, working directory, container and limits. Exec
	// blocks until the command and, without KeepBackground, all its descendants have exited and its
	// output is written. The command is killed when ctx is canceled or the task exits. If the command
	// cannot be run, the error wraps ErrInvalid. If the task is not running, it is ErrUnknown.
	Exec(ctx context.Context, t Task, e ExecRequest) (Exit, error)
}

// HealthReporter is a driver whose tasks can report their own health, as containers with an image
// health check do.
type HealthReporter interface {
	// Examine returns the health of a running task, or ErrUnknown if there is no such task.
	Examine(ctx context.Context, id string) (Health, error)
}

// Health is the health that a task reports.
type Health struct {
	Status string // cluster.CheckSuccess, CheckFailure or CheckPending; "" if the task has no health check
	Output string // output of the latest check
}

// HealthChecker is an [Executor] whose tasks define a health check command that the caller must
// run.
type HealthChecker interface {
	// HealthCheck returns the health check of a running task as a script check, or nil if it has
	// none. name is the driver name used in the job. Failures are ignored while the task is younger
	// than grace and has not passed yet.
	HealthCheck(id, name string, config map[string]any) (check *cluster.Check, grace time.Duration)
}

// StartIntervalProvider is a [HealthChecker] whose checks have another interval until they first pass.
type StartIntervalProvider interface {
	// StartInterval returns that interval. The arguments are those of HealthCheck.
	StartInterval(id, name string, config map[string]any) time.Duration
}

// VolumeMounter is a driver that can mount volumes. Only such a driver starts tasks that have volumes.
type VolumeMounter interface {
	// Attaches returns nil if the driver can mount volumes on this host. It must not block.
	Attaches() error
}

// Freezer is a driver that can pause a task while its files are read.
type Freezer interface {
	// Freeze pauses or resumes all processes of a running task. It is not an error if the task is
	// already in that state or has exited. Once pausing has succeeded, the task writes nothing
	// more. Destroy works on a paused task. Freeze returns ErrUnknown if there is no such task.
	Freeze(ctx context.Context, id string, frozen bool) error
}

// ScratchDirProvider is a driver whose tasks are isolated from the host's file system. The node
// stops such a task if it fills the disk.
type ScratchDirProvider interface {
	// Scratch returns the directory that holds what a running task wrote outside its allocation
	// directory and volumes, or "" if it can write nowhere else. Destroy removes the directory.
	// Scratch must not block.
	Scratch(id string) string
}

// NetworkJoiner is a driver whose tasks can join their allocation's network. Only such a driver starts
// tasks that have one.
type NetworkJoiner interface {
	// Networks returns nil if tasks can join allocation networks on this host. It must not block.
	Networks() error
	// Disband removes the driver's resources for an allocation's network, after all its tasks have
	// exited. It is not an error if there are none.
	Disband(ctx context.Context, alloc cluster.ID) error
}

// NetworkIsolator is a [NetworkJoiner] whose tasks get an allocation network even if their group
// requests none, as Docker containers do.
type NetworkIsolator interface {
	// Secludes reports whether a task with this config gets such a network. name is the driver name
	// used in the job. inside maps the group's port labels to container ports, where the config
	// sets them.
	Secludes(name string, config map[string]any) (inside map[string]int, secluded bool)
}

// Network is the network configuration that a task sees. Empty fields mean that the host's is used.
type Network struct {
	Namespace string // path of the network namespace to join
	Hostname  string
	Hosts     string // host file to mount at /etc/hosts
	Resolv    string // host file to mount at /etc/resolv.conf
}

// Volume is a host directory or file that is mounted into a task.
type Volume struct {
	Source      string // existing path on the host
	Target      string // absolute path in the task
	ReadOnly    bool
	Propagation string // mount propagation: private, host-to-task or bidirectional
	// Unclaimed is true if the directory is new and has no configured owner. A driver that resolves
	// the task's user itself makes that user the owner.
	Unclaimed bool
	// Populate asks a driver that runs images to fill an empty Source with the image's directory at
	// Target, including its owner and mode. Unclaimed then applies only if there is no such directory.
	Populate bool `json:",omitempty"`
}

// ExecRequest is a request to an [Executor] to run a command in a task.
type ExecRequest struct {
	Command []string // program, named as in the driver's task config, and arguments
	// Stdin is read until EOF or until the command exits, and is then closed. Close must unblock a
	// pending Read. If nil, the command has no input.
	Stdin io.ReadCloser
	// Stdout and Stderr receive the output, each from a single goroutine; nil discards it. Write
	// must return once ctx is canceled. After a failed Write, the command's own writes fail.
	Stdout, Stderr io.Writer
	// Terminal, if not nil, gives the command a TTY and delivers its size changes. All output then
	// goes to Stdout. A size that is already in the channel becomes the initial size.
	Terminal <-chan cluster.TerminalSize
	// KeepBackground asks that processes which the command leaves behind run until the task exits,
	// as with `docker exec`. Exec then does not wait for them or their output. A driver may ignore it.
	KeepBackground bool
	// Env is added to the task's environment, and WorkDir replaces its working directory. Only drivers
	// that run images apply them.
	Env     map[string]string
	WorkDir string
}

// Cleaner is a driver that garbage collects resources such as images.
type Cleaner interface {
	// Run removes unused resources, and the tasks of allocations for which known returns false,
	// until ctx is canceled.
	Run(ctx context.Context, known func(alloc cluster.ID) bool)
}

// Mounts holds the paths of the task directories as seen by the task.
type Mounts struct{ AllocDir, LocalDir, SecretsDir string }

var (
	// ErrUnknown means that there is no task with the given ID.
	ErrUnknown = errors.New("no such task")
	// ErrInvalid marks a start failure that a retry cannot fix, such as an invalid config or a
	// missing image. Use [Invalidf] to wrap it.
	ErrInvalid = errors.New("invalid task configuration")
)

// Invalidf returns an error that matches ErrInvalid and has only the formatted text. The format may
// wrap a cause with %w.
func Invalidf(format string, args ...any) error { return &invalidError{fmt.Errorf(format, args...)} }

type invalidError struct{ error }

func (e *invalidError) Is(target error) bool { return target == ErrInvalid }
func (e *invalidError) Unwrap() error        { return errors.Unwrap(e.error) }

// warningPrefix starts the notices of [Warn].
const warningPrefix = "warning: "

// Warn passes a warning to the notice function of Start or Prepare, which may be nil. Unlike
// progress, a warning stays in the task's events when the next notice arrives.
func Warn(notice func(string), text string) {
	if notice != nil && text != "" {
		notice(warningPrefix + text)
	}
}

// IsWarning reports whether a notice came from [Warn].
func IsWarning(notice string) bool { return strings.HasPrefix(notice, warningPrefix) }

// Task describes a task to start. Config, Env and User are already interpolated.
type Task struct {
	ID         string // "<alloc>/<task>/<attempt>"
	AllocID    cluster.ID
	Namespace  string
	JobID      string
	Group      string
	Name       string
	Driver     string // driver name as written in the job
	NodeID     cluster.ID
	NodeName   string
	User       string
	Config     map[string]any    // the `config` block with JSON value types; see Decode
	NodeConfig map[string]any    // for a Mounter: Config interpolated with host paths; nil means the same as Config
	Env        map[string]string // complete; drivers without isolation merge it over the agent's environment
	Resources  cluster.Resources // as allocated; MemoryMaxMB is 0 if MemoryMB is the limit
	Cores      []int             // cores to pin the task to; empty means no pinning
	Devices    []string          // absolute paths in /dev of the assigned devices
	Ports      []cluster.AllocatedPort
	AllocDir   string // shared by the allocation's tasks; logs are in its logs/
	LocalDir   string // "<task dir>/local"
	SecretsDir string // "<task dir>/secrets"
	LogConfig  cluster.LogConfig
	Volumes    []Volume // for an [VolumeMounter]
	Network    Network  // for a [NetworkJoiner]
	// DNS is the group's dns block, or nil. Network.Resolv, if set, already reflects it.
	DNS *cluster.DNSConfig `json:",omitempty"`

	// IPCNamespace is the path of an IPC namespace, if the container shares one with the others of its
	// allocation. A driver that cannot join it shares one in its own way.
	IPCNamespace string `json:",omitempty"`

	// JobMeta is the job's meta block, and Index the allocation's position in its group.
	JobMeta map[string]string `json:",omitempty"`
	Index   int               `json:",omitempty"`

	// Allowance is what the node allows the containers of the namespace; see cluster.AttributeAllowance.
	Allowance string `json:",omitempty"`

	// NoNewPrivileges keeps a task that runs the host's binaries from gaining privileges through
	// setuid bits and file capabilities.
	NoNewPrivileges bool `json:",omitempty"`

	// KillSignal and KillTimeout are for a runtime that stops tasks by itself when the host shuts
	// down. Zero values mean its defaults.
	KillSignal  string        `json:",omitempty"`
	KillTimeout time.Duration `json:",omitempty"`

	// Verbatim lists, for each variable in Env, the sorted byte offsets at which "$" is literal.
	// See [Task.ExpandEnv].
	Verbatim map[string][]int `json:",omitempty"`

	// SetOwner changes the owner of the files that the node wrote for the task. A driver that
	// resolves users in an image calls it in Start before the task runs, and fails if it returns an
	// error. It may be nil.
	SetOwner func(uid, gid int) error `json:"-"`

	// SetLogTarget makes the node send what the task writes to its log files to a log system. A driver
	// calls it in Start before the task runs. The zero target ends that. It may be nil.
	SetLogTarget func(LogTarget) `json:"-"`
}

// LogTarget is a log system that receives a task's output.
type LogTarget struct {
	Type    string            // "journald" or "syslog"
	Options map[string]string // those of Docker's log driver of that name
	Tag     string
	Fields  map[string]string // sent with each line; names consist of a-z, 0-9 and _
}

// PlainHosts is the part of /etc/hosts that every container has, regardless of its network.
const PlainHosts = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\nfe00:: ip6-localnet\nff00:: ip6-mcastprefix\nff02::1 ip6-allnodes\nff02::2 ip6-allrouters\n"

// Exit describes how a task exited.
type Exit struct {
	Code      int
	Signal    int // 0 unless the task was killed by a signal
	OOMKilled bool
	// Unknown is true if the exit was not observed. Code is then meaningless, and the exit counts
	// as a failure.
	Unknown bool
	Message string // optional details
	At      time.Time
	// Interrupted is true if the host stopped the task. A service then starts again, regardless of
	// its restart policy.
	Interrupted bool `json:",omitempty"`
}

// Successful reports whether the task is known to have exited on its own with code 0.
func (e Exit) Successful() bool { return e.Code == 0 && e.Signal == 0 && !e.Unknown && !e.OOMKilled }

// Stats is the current resource usage of a task.
type Stats struct {
	CPUTime          time.Duration // total since the task started
	MemoryBytes      uint64        // resident memory, excluding the page cache
	CacheBytes       uint64        // page cache that is charged to the task, if known
	Pids             int
	ThrottledPeriods uint64
	ThrottledTime    time.Duration
	OOMKills         int              // processes OOM-killed since the task started, if known
	Disk, Network    *cluster.Traffic // nil if unknown or shared with other tasks
}

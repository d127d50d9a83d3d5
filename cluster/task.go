// This file defines the blocks of a task: lifecycle, actions, hooks, artifacts, templates, secrets
// and identities.

package cluster

import (
	"slices"
	"time"
)

// Values of Lifecycle.Hook.
const (
	HookPrestart  = "prestart"  // before the main tasks
	HookPoststart = "poststart" // once they are running
	HookPoststop  = "poststop"  // after they have stopped
)

// Lifecycle runs a task before, alongside or after the main tasks, as an init, sidecar or cleanup
// task.
type Lifecycle struct {
	// Hook specifies when the task starts: before the main tasks, after they have started, or after
	// they have stopped.
	Hook string `hcl:"hook,required" enum:"prestart poststart poststop"`
	// Sidecar keeps the task running for as long as the main tasks.
	Sidecar bool `hcl:"sidecar"`
	// WaitForHealthy starts a poststart task only while the health checks of the main tasks pass.
	WaitForHealthy bool `hcl:"wait_for_healthy" json:",omitempty"`
	// Order starts a prestart task only when those with a lower order have completed or, if they are
	// sidecars, have started and passed their startup probe. Sidecars stop in the reverse order.
	Order int `hcl:"order" json:",omitempty"`
}

func (t *Task) waitsForHealthy() bool { return t.Lifecycle != nil && t.Lifecycle.WaitForHealthy }

// Hook returns the task's lifecycle hook, or "" for a main task.
func (t *Task) Hook() string {
	if t.Lifecycle == nil {
		return ""
	}
	return t.Lifecycle.Hook
}

// StartOrder returns the order of a prestart task, and 0 for other tasks.
func (t *Task) StartOrder() int {
	if t.Lifecycle == nil {
		return 0
	}
	return t.Lifecycle.Order
}

// IsLongRunning reports whether the task runs for the life of its allocation: a main task or a sidecar.
func (t *Task) IsLongRunning() bool {
	return t.Lifecycle == nil || t.Lifecycle.Sidecar && t.Lifecycle.Hook != HookPoststop
}

// Leads reports whether the other tasks stop when this one exits.
func (t *Task) Leads() bool { return t.Leader && t.Lifecycle == nil }

// HasLifecycle reports whether the group has a leader task or lifecycle hooks.
func (g *TaskGroup) HasLifecycle() bool {
	return slices.ContainsFunc(g.Tasks, func(t Task) bool { return t.Leader || t.Lifecycle != nil })
}

// UsesExtendedResources reports whether a task of the group uses a schedule, reserved cores,
// devices or a task network, which version 0.1.0 does not support.
func (g *TaskGroup) UsesExtendedResources() bool {
	return slices.ContainsFunc(g.Tasks, func(t Task) bool {
		return t.Schedule != nil || t.Resources.Cores > 0 || len(t.Resources.Devices)+len(t.Resources.Networks) > 0
	})
}

// Signals is the comma-separated list of signals that can be sent to a task. Nodes report it as
// ${attr.os.signals}.
const Signals = "SIGABRT,SIGALRM,SIGBUS,SIGCHLD,SIGCONT,SIGFPE,SIGHUP,SIGILL,SIGINT,SIGIO,SIGIOT,SIGKILL,SIGNULL,SIGPIPE," +
	"SIGPROF,SIGQUIT,SIGSEGV,SIGSTOP,SIGSYS,SIGTERM,SIGTRAP,SIGTSTP,SIGTTIN,SIGTTOU,SIGURG,SIGUSR1,SIGUSR2,SIGWINCH,SIGXCPU,SIGXFSZ"

// Action defines a command that users can run in a task.
type Action struct {
	// Name is the action name, unique within the task. Actions named before-backup and after-backup
	// run around each backup of a volume that the task mounts. The output of backup-dump is the backup of
	// the one volume that it writes to, and backup-load reads it.
	Name string `hcl:"name,label"`
	// Command is the command to run.
	Command string `hcl:"command,required"`
	// Args are the command's arguments.
	Args []string `hcl:"args"`
}

// Action returns the task's action with that name, or nil.
func (t *Task) Action(name string) *Action {
	for i := range t.Actions {
		if t.Actions[i].Name == name {
			return &t.Actions[i]
		}
	}
	return nil
}

// TaskHook is a command in the task's container, a wait or an HTTP request, after the task starts or
// before it stops.
type TaskHook struct {
	// Command is the command to run. A hook has one of command, sleep and http_get.
	Command string `hcl:"command"`
	// Args are the command's arguments.
	Args []string `hcl:"args"`
	// Sleep is a time to wait. It needs no binary in the image.
	Sleep time.Duration `hcl:"sleep" json:",omitempty"`
	// HTTPGet is a URL that the node requests from the allocation, such as http://:8080/drain.
	HTTPGet string `hcl:"http_get" json:",omitempty"`
	// User is the container's user that runs the command. The default is the task's.
	User string `hcl:"user"`
	// WorkDir is the working directory. The default is the task's.
	WorkDir string `hcl:"work_dir"`
	// Env sets environment variables, in addition to the task's.
	Env map[string]string `hcl:"env"`
}

// Artifact downloads a file or directory before the task starts.
type Artifact struct {
	// GetterSource is the URL to download, using a protocol such as http, https, git or s3. The source
	// image://NAME:TAG unpacks an image that was pushed to the job's namespace.
	GetterSource string `hcl:"source"`
	// GetterOptions are download options, such as checksum.
	GetterOptions map[string]string `hcl:"options"`
	// GetterHeaders are HTTP request headers.
	GetterHeaders map[string]string `hcl:"headers"`
	// GetterMode specifies whether the source is a file or a directory, or is detected
	// automatically.
	GetterMode string `hcl:"mode" enum:"any file dir" default:"any"`
	// GetterInsecure skips TLS certificate verification.
	GetterInsecure bool `hcl:"insecure"`
	// RelativeDest is the destination path inside the allocation directory. Defaults to "local/".
	RelativeDest string `hcl:"destination"`
	// Chown makes the task's user the owner of the downloaded files.
	Chown bool `hcl:"chown"`
}

// Template renders a file from variables, services and other cluster data, and renders it again
// when that data changes.
type Template struct {
	// SourcePath is the path of a file that contains the template.
	SourcePath string `hcl:"source"`
	// EmbeddedTmpl is the template text.
	EmbeddedTmpl string `hcl:"data"`
	// DestPath is the path of the rendered file.
	DestPath string `hcl:"destination"`
	// ChangeMode is the action to take when the rendered file changes.
	ChangeMode string `hcl:"change_mode" enum:"noop restart signal script" default:"restart"`
	// ChangeSignal is the signal to send with change_mode = "signal".
	ChangeSignal string `hcl:"change_signal"`
	// ChangeScript is the command to run with change_mode = "script".
	ChangeScript *ChangeScript `hcl:"change_script,block"`
	// Once renders the template only when the task starts.
	Once bool `hcl:"once"`
	// Splay is the maximum random delay before a change takes effect.
	Splay time.Duration `hcl:"splay" default:"5s"`
	// Perms are the file's permissions, in octal. The setuid and setgid bits apply only to tasks with
	// an image.
	Perms string `hcl:"perms" default:"0644"`
	// Uid is the user ID of the file's owner.
	Uid *int `hcl:"uid"`
	// Gid is the file's group ID.
	Gid *int `hcl:"gid"`
	// LeftDelim is the opening delimiter of template actions.
	LeftDelim string `hcl:"left_delimiter" default:"{{"`
	// RightDelim is the closing delimiter of template actions.
	RightDelim string `hcl:"right_delimiter" default:"}}"`
	// Envvars loads the rendered lines as environment variables.
	Envvars bool `hcl:"env"`
	// VaultGrace is accepted for older job files.
	VaultGrace time.Duration `hcl:"vault_grace" deprecated:"it has no effect"`
	// Wait specifies how long to wait for further changes before rendering.
	Wait *WaitConfig `hcl:"wait,block"`
	// ErrMissingKey makes a missing key an error, instead of rendering "<no value>".
	ErrMissingKey bool `hcl:"error_on_missing_key"`
}

// ChangeScript runs a command in the task when a template changes.
type ChangeScript struct {
	// Command is the command to run.
	Command string `hcl:"command"`
	// Args are the command's arguments.
	Args []string `hcl:"args"`
	// Timeout is the time limit for the command.
	Timeout time.Duration `hcl:"timeout" default:"5s"`
	// FailOnError stops the task if the script fails.
	FailOnError bool `hcl:"fail_on_error"`
	// RunOnFirstRender also runs the script when the task starts.
	RunOnFirstRender bool `hcl:"run_on_first_render"`
}

// WaitConfig delays rendering a template until its data has stopped changing.
type WaitConfig struct {
	// Min is how long the data must be unchanged.
	Min time.Duration `hcl:"min"`
	// Max is the longest time to wait.
	Max time.Duration `hcl:"max"`
}

// Secret fetches values that a task can reference as ${secret.<name>.<key>}.
type Secret struct {
	// Name is the secret's name, unique within the task.
	Name string `hcl:"name,label"`
	// Provider is the secret provider.
	Provider string `hcl:"provider"`
	// Path is the secret's path in the provider.
	Path string `hcl:"path"`
	// Config holds provider-specific options.
	Config map[string]any `hcl:"config,body"`
	// Env sets environment variables for the provider's plugin.
	Env map[string]string `hcl:"env"`
}

// DefaultIdentity is the name of the identity that every task has. "" means the same.
const DefaultIdentity = "default"

// WorkloadIdentity configures a workload identity: a signed token (JWT) that identifies a task.
type WorkloadIdentity struct {
	// Name is the identity's name. An identity without a name is the task's default identity.
	Name string `hcl:"name,key"`
	// Audience lists the token's intended recipients.
	Audience []string `hcl:"aud"`
	// ChangeMode is the action to take when the token is renewed.
	ChangeMode string `hcl:"change_mode" enum:"noop restart signal"`
	// ChangeSignal is the signal to send with change_mode = "signal".
	ChangeSignal string `hcl:"change_signal"`
	// Env exposes the token as an environment variable.
	Env bool `hcl:"env"`
	// File writes the token to a file in secrets/.
	File bool `hcl:"file"`
	// Filepath is the path of that file.
	Filepath string `hcl:"filepath"`
	// ServiceName is the service that the identity is for.
	ServiceName string `hcl:"service_name"`
	// TTL is the token's lifetime.
	TTL time.Duration `hcl:"ttl"`
	// ExtraClaims are additional claims.
	ExtraClaims []string `hcl:"extra_claims"`
}

// Vault requests a HashiCorp Vault token.
type Vault struct {
	// Policies are the token's Vault policies.
	Policies []string `hcl:"policies"`
	// Role is the Vault role.
	Role string `hcl:"role"`
	// Namespace is the Vault namespace.
	Namespace string `hcl:"namespace"`
	// Cluster is the Vault cluster.
	Cluster string `hcl:"cluster" default:"default"`
	// Env exposes the token as an environment variable.
	Env bool `hcl:"env" default:"true"`
	// DisableFile prevents the token from being written to secrets/.
	DisableFile bool `hcl:"disable_file"`
	// ChangeMode is the action to take when the token changes.
	ChangeMode string `hcl:"change_mode" enum:"noop restart signal" default:"restart"`
	// ChangeSignal is the signal to send with change_mode = "signal".
	ChangeSignal string `hcl:"change_signal" default:"SIGHUP"`
	// AllowTokenExpiration lets the token expire.
	AllowTokenExpiration bool `hcl:"allow_token_expiration"`
}

// Consul holds Nomad's Consul settings for a group or task. It has no effect, because service
// discovery is built in.
type Consul struct {
	// Namespace is the Consul namespace.
	Namespace string `hcl:"namespace"`
	// Cluster is the Consul cluster.
	Cluster string `hcl:"cluster" default:"default"`
	// Partition is the Consul admin partition.
	Partition string `hcl:"partition"`
}

// TaskSchedule restricts a task to recurring time windows.
type TaskSchedule struct {
	// Cron defines the windows. The task is stopped outside them.
	Cron *TaskScheduleCron `hcl:"cron,block"`
}

// TaskScheduleCron defines when each time window starts and ends.
type TaskScheduleCron struct {
	// Start is a cron expression for the start times, such as "0 9 * * MON-FRI".
	Start string `hcl:"start"`
	// End is the minute and hour of the end, such as "30 17". If that is not after the start, it
	// falls on the next day.
	End string `hcl:"end"`
	// Timezone is the time zone of start and end, such as "Europe/Berlin". Defaults to UTC.
	Timezone string `hcl:"timezone"`
}

// NeedsFiles reports whether the task has secrets, identity tokens, templates or artifacts.
func (t *Task) NeedsFiles() bool { return len(t.Artifacts) > 0 || t.UsesClusterData() }

// UsesClusterData reports whether the task depends on cluster data that can change: secrets, identity
// tokens or templates.
func (t *Task) UsesClusterData() bool {
	return len(t.Templates)+len(t.Secrets)+len(t.Identities)+t.Resources.SecretsMB > 0 || t.Identity != nil && (t.Identity.Env || t.Identity.File)
}

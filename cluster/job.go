// This file defines the job specification: jobs, task groups and tasks.

package cluster

import "time"

// Job types.
const (
	JobTypeService  = "service"  // long-running; replaced when it exits
	JobTypeBatch    = "batch"    // runs to completion
	JobTypeSystem   = "system"   // one allocation on every eligible node
	JobTypeSysBatch = "sysbatch" // runs to completion once on every eligible node
)

// Job statuses, derived from the job's allocations and evaluations.
const (
	JobStatusPending = "pending"
	JobStatusRunning = "running"
	JobStatusDead    = "dead"
)

// Default and wildcard names.
const (
	DefaultNamespace  = "default"
	DefaultNodePool   = "default"
	AllNodePool       = "all"
	DefaultDatacenter = "dc1"
	GlobalRegion      = "global"
	AllNamespaces     = "*"
)

// Job is a workload that a user wants to run. The same type serves the job file, the API, the Raft
// log, the scheduler and the drivers. A stored job has all defaults filled in by DecodeJob, and is
// immutable.
//
// The struct tags drive the decoder, the diff and the reference page, which shows each field's
// comment. The `hcl` tag, which package jobspec also reads, has these forms:
//
//   - "name": an attribute
//   - "name,block": a block; repeated for a slice, labelled for a map
//   - "name,label": the block's label
//   - "name,body": a free-form body
//   - "-": not available in job files
//
// These options can follow:
//
//   - as=NAME: the name to use in messages
//   - key: distinguishes blocks that have no label
//   - required: must be set
//   - inherit: can also be set in an enclosing block
//   - replace: a change requires new allocations; other fields are updated in place
//   - state: written by the servers, and not part of the job's Spec
//
// The `default` tag is the value of an unset field; defaults that depend on the job type are in
// DefaultJob and related functions. The `enum` tag lists the allowed values.
type Job struct {
	// ID identifies the job in its namespace. It may contain slashes, but not spaces.
	ID string `hcl:"id,label"`
	// Name is the display name. Defaults to the ID.
	Name string `hcl:"name"`
	// Namespace is the job's namespace, which must exist.
	Namespace string `hcl:"namespace"`
	// Region is the job's region.
	Region string `hcl:"region"`
	// Type is the scheduler type. A service job runs until it is stopped, and a batch job until it
	// completes. System and sysbatch jobs do the same on every eligible node.
	Type string `hcl:"type" enum:"service batch system sysbatch"`
	// Priority is the scheduling priority, from 1 to 100. Jobs with a higher priority are placed
	// first, and can preempt jobs whose priority is at least 10 lower if the scheduler configuration
	// allows it.
	Priority int `hcl:"priority"`
	// AllAtOnce requests that either all allocations of a plan are placed or none.
	AllAtOnce bool `hcl:"all_at_once"`
	// Datacenters are the datacenters that may run the job. Wildcards such as "dc*" are allowed.
	Datacenters []string `hcl:"datacenters"`
	// NodePool is the node pool that runs the job; "all" includes every node.
	NodePool string `hcl:"node_pool"`
	// Meta is user-defined metadata, available to tasks as NOMAD_META_<KEY>.
	Meta map[string]string `hcl:"meta"`
	// Constraints are requirements that nodes must meet.
	Constraints []Constraint `hcl:"constraint,block"`
	// Affinities are preferences for or against nodes.
	Affinities []Affinity `hcl:"affinity,block"`
	// Spreads are preferences for distributing allocations across the values of node attributes.
	Spreads []Spread `hcl:"spread,block"`
	// Update is the rolling update strategy that groups inherit.
	Update UpdateStrategy `hcl:"update,block"`
	// Reschedule is the reschedule policy for failed allocations that groups inherit.
	Reschedule *ReschedulePolicy `hcl:"reschedule,block"`
	// Migrate is the migration strategy for node drains that groups inherit.
	Migrate *MigrateStrategy `hcl:"migrate,block"`
	// TaskGroups are the job's task groups.
	TaskGroups []TaskGroup `hcl:"group,block"`
	// Periodic makes the job a periodic (cron) job.
	Periodic *PeriodicConfig `hcl:"periodic,block"`
	// ParameterizedJob makes the job a template for `cluster job dispatch`.
	ParameterizedJob *ParameterizedJobConfig `hcl:"parameterized,block"`
	// Multiregion holds Nomad's multi-region settings.
	Multiregion *Multiregion `hcl:"multiregion,block"`
	// UI holds a description and links for the web UI.
	UI *JobUI `hcl:"ui,block"`
	// ConsulNamespace and VaultNamespace are kept for tools that send them.
	ConsulNamespace string `hcl:"-"`
	VaultNamespace  string `hcl:"-"`

	// Only the servers write the remaining fields.

	// ParentID is the periodic or parameterized job that launched this one.
	ParentID string `hcl:"-"`
	// Dispatched is set for the child of a parameterized job.
	Dispatched bool `hcl:"-"`
	// DispatchIdempotencyToken is the token of the dispatch request.
	DispatchIdempotencyToken string `hcl:"-"`
	// Payload is the payload of the dispatch request, at most 16 KB.
	Payload []byte `hcl:"-"`
	// HostAccess says whether the job may use options that give control of a host.
	HostAccess HostAccess `hcl:"-" json:",omitempty"`
	// VersionTag is the name that a user gave this version; tagged versions are kept.
	VersionTag *JobVersionTag `hcl:"-,state"`

	Stop              bool   `hcl:"-"` // a user has stopped the job
	Status            string `hcl:"-,state"`
	StatusDescription string `hcl:"-,state"`
	Stable            bool   `hcl:"-,state"` // a deployment of this version succeeded
	Version           uint64 `hcl:"-,state"` // starts at 0 and increases with each registration that changes the job
	SubmitTime        int64  `hcl:"-,state"` // unix nanoseconds of the registration of this version
	CreateIndex       uint64 `hcl:"-,state"` // index of the first registration; differs after a purge
	ModifyIndex       uint64 `hcl:"-,state"` // index of the last change of any field
	JobModifyIndex    uint64 `hcl:"-,state"` // index of the last registration
}

// Group returns the named task group, or nil. Do not modify the result.
func (j *Job) Group(name string) *TaskGroup {
	for i := range j.TaskGroups {
		if j.TaskGroups[i].Name == name {
			return &j.TaskGroups[i]
		}
	}
	return nil
}

// Key returns the job's namespace and ID.
func (j *Job) Key() JobKey { return JobKey{j.Namespace, j.ID} }

// JobKey identifies a job across namespaces. Every ordering sorts by namespace first.
type JobKey struct{ Namespace, ID string }

// TaskGroup defines a set of tasks that always run together on one node. Each running copy of a
// group is an allocation.
type TaskGroup struct {
	// Name is the group name, unique within the job.
	Name string `hcl:"name,label"`
	// Count is the number of allocations (replicas). Defaults to 1, or to min of the scaling block.
	Count int `hcl:"count"`
	// Meta is metadata available to tasks as NOMAD_META_<KEY>. It overrides the job's.
	Meta map[string]string `hcl:"meta"`
	// Constraints are requirements that nodes must meet.
	Constraints []Constraint `hcl:"constraint,block"`
	// Affinities are preferences for or against nodes.
	Affinities []Affinity `hcl:"affinity,block"`
	// Spreads are preferences for distributing allocations across the values of node attributes.
	Spreads []Spread `hcl:"spread,block"`
	// Networks is the group's network mode and ports. A group has at most one network.
	Networks []Network `hcl:"network,block,replace"`
	// Services are the services to register for service discovery.
	Services []Service `hcl:"service,block"`
	// Aliases are host names in the group's named networks, with port maps and readiness rules.
	Aliases []Alias `hcl:"alias,block" json:",omitempty"`
	// Labels identify the group to the selectors in the network policies of other groups.
	Labels map[string]string `hcl:"labels" json:",omitempty"`
	// NetworkPolicy restricts the connections to and from the group. It requires an attach block.
	NetworkPolicy *GroupNetworkPolicy `hcl:"network_policy,block" json:",omitempty"`
	// ScratchVolumes are empty directories that tasks can mount, and that last as long as the
	// allocation.
	ScratchVolumes []ScratchVolume `hcl:"scratch,block,replace" json:",omitempty"`
	// Volumes are the persistent volumes that tasks can mount.
	Volumes map[string]*VolumeRequest `hcl:"volume,block,replace"`
	// RestartPolicy is the restart policy that tasks inherit.
	RestartPolicy RestartPolicy `hcl:"restart,block"`
	// ReschedulePolicy controls how failed allocations are replaced. Service and batch jobs only.
	ReschedulePolicy *ReschedulePolicy `hcl:"reschedule,block"`
	// Update is the rolling update strategy. Service and system jobs only.
	Update *UpdateStrategy `hcl:"update,block"`
	// Migrate controls how allocations move off a draining node. Service jobs only.
	Migrate *MigrateStrategy `hcl:"migrate,block"`
	// Disconnect controls what happens when a node becomes unreachable. By default, its allocations
	// are marked lost immediately; those whose volume exists only on that node wait for it to
	// return.
	Disconnect *DisconnectStrategy `hcl:"disconnect,block"`
	// EphemeralDisk is the disk space for the allocation directory.
	EphemeralDisk EphemeralDisk `hcl:"ephemeral_disk,block,replace"`
	// Scaling sets the limits for `cluster job scale` and configures autoscaling.
	Scaling *ScalingPolicy `hcl:"scaling,block"`
	// ShutdownDelay is the delay between deregistering the group's services and stopping its tasks.
	ShutdownDelay time.Duration `hcl:"shutdown_delay"`
	// MaxRunDuration is the time after which an allocation of a batch or sysbatch job is stopped. 0
	// means no limit.
	MaxRunDuration time.Duration `hcl:"max_run_duration"`
	// Pod makes each allocation behave like a Kubernetes pod. Its containers share IPC and /dev/shm, its
	// prestart tasks run again after a reboot, and in a batch job, reschedule attempts count for the whole
	// group. The guide to the task lifecycle lists all effects.
	Pod bool `hcl:"pod" json:",omitempty"`
	// FailurePolicy changes how the failures of a batch job's pods count.
	FailurePolicy *FailurePolicy `hcl:"failure_policy,block" json:",omitempty"`
	// Ordered starts each allocation of a service job only when those with lower indexes are ready.
	// Updates and scaling down begin with the highest index.
	Ordered bool `hcl:"ordered" json:",omitempty"`
	// Parallelism limits how many allocations of a batch job run at a time. 0 means no limit.
	Parallelism int `hcl:"parallelism" json:",omitempty"`
	// Deadline is the time from the submission or launch of a batch job after which the group's
	// unfinished allocations fail, and no further ones start. A new version of the job starts it again.
	// A pod of a service job can have one too. 0 means no limit.
	Deadline time.Duration `hcl:"deadline" json:",omitempty"`
	// Consul holds Nomad's Consul settings, which are only stored.
	Consul *Consul `hcl:"consul,block,replace"`
	// Tasks are the group's tasks.
	Tasks []Task `hcl:"task,block"`

	// The remaining fields are older forms of Disconnect. The decoder converts them if the group
	// has no disconnect block.

	// StopAfterClientDisconnect is the older form of stop_on_client_after in the disconnect block.
	StopAfterClientDisconnect time.Duration `hcl:"stop_after_client_disconnect" deprecated:"use a disconnect block with stop_on_client_after"`
	// MaxClientDisconnect is the older form of lost_after in the disconnect block.
	MaxClientDisconnect time.Duration `hcl:"max_client_disconnect" deprecated:"use a disconnect block with lost_after"`
	// PreventRescheduleOnLost is the older, inverted form of replace in the disconnect block.
	PreventRescheduleOnLost bool `hcl:"prevent_reschedule_on_lost" deprecated:"use a disconnect block with replace = false"`
}

// Task returns the named task, or nil. Do not modify the result.
func (g *TaskGroup) Task(name string) *Task {
	for i := range g.Tasks {
		if g.Tasks[i].Name == name {
			return &g.Tasks[i]
		}
	}
	return nil
}

// EphemeralDisk reserves disk space for an allocation. The size is not a hard limit: an allocation
// can use more while the disk has free space.
type EphemeralDisk struct {
	// SizeMB is the size in MB, at least 10.
	SizeMB int `hcl:"size" default:"300"`
	// Sticky places a replacement on the same node if it fits, and gives it the previous
	// allocation's alloc/data directory and the tasks' local directories.
	Sticky bool `hcl:"sticky"`
	// Migrate copies that data to the replacement's node, if it is a different one, before the
	// tasks start.
	Migrate bool `hcl:"migrate"`
}

// Task defines one process or container.
type Task struct {
	// Name is the task name, unique within the group. It is also the name of the task directory.
	Name string `hcl:"name,label"`
	// Driver is the task driver, such as docker, exec or raw_exec.
	Driver string `hcl:"driver,replace"`
	// User is the user that the task runs as. The default depends on the driver.
	User string `hcl:"user,replace"`
	// Config holds the driver's options, which the driver validates on the node.
	Config map[string]any `hcl:"config,body,replace"`
	// Env sets environment variables.
	Env map[string]string `hcl:"env,replace"`
	// Meta is metadata available to the task as NOMAD_META_<KEY>. It overrides the group's and the
	// job's.
	Meta map[string]string `hcl:"meta"`
	// Constraints are requirements that nodes must meet.
	Constraints []Constraint `hcl:"constraint,block"`
	// Affinities are preferences for or against nodes.
	Affinities []Affinity `hcl:"affinity,block"`
	// Services are the services to register for service discovery.
	Services []Service `hcl:"service,block"`
	// RestartPolicy is the task's restart policy, merged over the group's.
	RestartPolicy RestartPolicy `hcl:"restart,block"`
	// Resources are the CPU, memory and devices that the task reserves.
	Resources Resources `hcl:"resources,block"`
	// Artifacts are files to download before the task starts.
	Artifacts []Artifact `hcl:"artifact,block,replace"`
	// Templates are files rendered from variables, services and other cluster data.
	Templates []Template `hcl:"template,block,replace"`
	// VolumeMounts are the group's volumes to mount in the task.
	VolumeMounts []VolumeMount `hcl:"volume_mount,block,replace"`
	// AnonymousVolumes are paths in a container whose files survive restarts and updates on its node.
	// Each replica has its own, and starts with the image's files on another node.
	AnonymousVolumes []string `hcl:"anonymous_volumes,replace" json:",omitempty"`
	// PostStart are commands that run in the container after each start, in order. The task is pending
	// until they have succeeded, and a failure counts as a failure of the task.
	PostStart []TaskHook `hcl:"post_start,block,replace" json:",omitempty"`
	// PreStop are commands that run in the container before it gets its kill signal, in order. Together
	// they have kill_timeout, or grace_period, to finish. A failure skips the rest, and does not prevent the stop.
	PreStop []TaskHook `hcl:"pre_stop,block" json:",omitempty"`
	// StartupProbe delays the other probes until it has passed. If it fails, the task is restarted.
	StartupProbe *Probe `hcl:"startup_probe,block,replace" json:",omitempty"`
	// ReadinessProbe decides whether the allocation receives traffic, and is healthy in a deployment.
	ReadinessProbe *Probe `hcl:"readiness_probe,block,replace" json:",omitempty"`
	// LivenessProbe restarts the task if it fails. Its results do not affect traffic.
	LivenessProbe *Probe `hcl:"liveness_probe,block,replace" json:",omitempty"`
	// Identity is the task's default identity: the identity block without a name.
	Identity *WorkloadIdentity `hcl:"-,as=identity,replace"`
	// Identities are workload identities. An identity without a name is the task's default
	// identity.
	Identities []WorkloadIdentity `hcl:"identity,block,replace"`
	// Secrets are secrets that the task can reference as ${secret.<name>.<key>}.
	Secrets []Secret `hcl:"secret,block,inherit,replace"`
	// Actions are predefined commands that users can run in the task.
	Actions []Action `hcl:"action,block"`
	// KillTimeout is the grace period between the kill signal and a forced kill.
	KillTimeout time.Duration `hcl:"kill_timeout" default:"5s"`
	// GracePeriod replaces kill_timeout. It is the total time for the pre_stop hooks and the graceful
	// shutdown, and only a max_kill_timeout that the node's configuration sets limits it.
	GracePeriod time.Duration `hcl:"grace_period" json:",omitempty"`
	// KillSignal is the signal for a graceful shutdown. The default depends on the driver.
	KillSignal string `hcl:"kill_signal"`
	// TerminationLog is a file in the container to which the task can write why it exits. The text becomes
	// part of its exit event. In a pod, it defaults to /dev/termination-log.
	TerminationLog string `hcl:"termination_log" json:",omitempty"`
	// TerminationLogFallback uses the end of the task's output if it fails with an empty termination log. Tokens
	// that can read the job then see that output, even without the capability read-logs.
	TerminationLogFallback bool `hcl:"termination_log_fallback" json:",omitempty"`
	// Leader stops the group's other tasks when this task exits.
	Leader bool `hcl:"leader"`
	// ShutdownDelay is the delay between deregistering the task's services and sending the kill
	// signal.
	ShutdownDelay time.Duration `hcl:"shutdown_delay"`
	// LogConfig configures log rotation.
	LogConfig LogConfig `hcl:"logs,block"`
	// Lifecycle makes the task an init, sidecar or cleanup task instead of a main task.
	Lifecycle *Lifecycle `hcl:"lifecycle,block,replace"`
	// DispatchPayload specifies where the payload of a dispatched job is written.
	DispatchPayload *DispatchPayload `hcl:"dispatch_payload,block"`
	// Vault requests a HashiCorp Vault token.
	Vault *Vault `hcl:"vault,block,inherit,replace"`
	// Consul holds Nomad's Consul settings, which are only stored.
	Consul *Consul `hcl:"consul,block,replace"`
	// CSIPluginConfig runs the task as a CSI plugin.
	CSIPluginConfig *CSIPluginConfig `hcl:"csi_plugin,block,replace"`
	// Schedule restricts the times at which the task runs.
	Schedule *TaskSchedule `hcl:"schedule,block"`
	// ScalingPolicies are policies for CPU and memory recommendations.
	ScalingPolicies []TaskScalingPolicy `hcl:"scaling,block"`
	// Kind is the task's role in a service mesh.
	Kind string `hcl:"kind"`
}

// LogConfig configures log rotation, which limits the disk space that a task's output uses. The
// limits apply to stdout and stderr separately.
type LogConfig struct {
	// MaxFiles is the number of log files to keep for each of stdout and stderr.
	MaxFiles int `hcl:"max_files" default:"10"`
	// MaxFileSizeMB is the size in MB at which a log file is rotated.
	MaxFileSizeMB int `hcl:"max_file_size" default:"10"`
	// Disabled discards the task's output.
	Disabled bool `hcl:"disabled,replace"`
	// Enabled is the older, inverted form of disabled.
	Enabled *bool `hcl:"enabled" json:",omitempty"`
}

// Resources specifies the CPU, memory and devices that a task reserves on its node.
type Resources struct {
	// CPU is the CPU reservation in MHz; 0 if cores is set.
	CPU int `hcl:"cpu,replace"`
	// Cores is the number of CPU cores reserved exclusively for the task.
	Cores int `hcl:"cores,replace"`
	// MemoryMB is the memory reservation in MB.
	MemoryMB int `hcl:"memory,replace" default:"300"`
	// MemoryMaxMB is the memory limit in MB while the host has free memory, if the cluster or the
	// node pool enables memory oversubscription. -1 means no limit.
	MemoryMaxMB int `hcl:"memory_max,replace"`
	// SecretsMB is the size of the in-memory secrets directory, in MB.
	SecretsMB int `hcl:"secrets,replace"`
	// DiskMB is accepted for older job files.
	DiskMB int `hcl:"disk" deprecated:"it has no effect; set ephemeral_disk { size = … } in the group"`
	// IOPS is accepted for older job files.
	IOPS int `hcl:"iops" deprecated:"it has no effect"`
	// Devices are devices such as GPUs.
	Devices []RequestedDevice `hcl:"device,block,replace"`
	// NUMA controls the NUMA placement of reserved cores.
	NUMA *NUMA `hcl:"numa,block,replace"`
	// Networks is the older location of the group's network block.
	Networks []Network `hcl:"network,block,replace" deprecated:"move the network block to the group"`
}

// RequestedDevice requests a device, such as a GPU, for a task.
type RequestedDevice struct {
	// Name is a device type such as "gpu", or "vendor/type", or "vendor/type/model".
	Name string `hcl:"name,label"`
	// Count is the number of devices.
	Count int `hcl:"count" default:"1"`
	// Constraints are requirements that the devices must meet.
	Constraints []Constraint `hcl:"constraint,block"`
	// Affinities are preferences for or against devices.
	Affinities []Affinity `hcl:"affinity,block"`
}

// NUMA controls which NUMA nodes a task's reserved cores come from.
type NUMA struct {
	// Affinity specifies how strictly the cores must share a NUMA node.
	Affinity string `hcl:"affinity" enum:"none prefer require" default:"none"`
	// Devices are the names of the task's devices that should be on the same NUMA node as the
	// cores.
	Devices []string `hcl:"devices"`
}

// Network configures a group's network mode and ports. Each port is a `port "label" {}` block;
// those with a static value appear as ReservedPorts in JSON.
type Network struct {
	// Mode is the network mode: host (the host's network), bridge (a network namespace with its own
	// IP address), none, or cni/<name>.
	Mode string `hcl:"mode"`
	// Hostname is the host name that tasks see in a bridge network. The default is the short
	// allocation ID, with the prefix "a" if that has only digits.
	Hostname string `hcl:"hostname"`
	// DNS configures DNS resolution in every mode, except for raw_exec tasks on the host network.
	DNS *DNSConfig `hcl:"dns,block"`
	// Attachments are the named networks that the allocations join, in mode bridge.
	Attachments []NetworkAttachment `hcl:"attach,block" json:",omitempty"`
	// Macvlans are further interfaces with an address on a LAN of the node, in mode bridge.
	Macvlans []Macvlan `hcl:"macvlan,block" json:",omitempty"`
	// CNI holds arguments for CNI plugins.
	CNI *CNIConfig `hcl:"cni,block"`
	// ReservedPorts are ports with a static host port.
	ReservedPorts []Port `hcl:"reserved_ports,block,as=port"`
	// DynamicPorts are the group's ports. The host port is assigned dynamically unless static is
	// set.
	DynamicPorts []Port `hcl:"port,block"`
	// Device is accepted for older job files.
	Device string `hcl:"device" deprecated:"it has no effect"`
	// CIDR is accepted for older job files.
	CIDR string `hcl:"cidr" deprecated:"it has no effect"`
	// IP is accepted for older job files.
	IP string `hcl:"ip" deprecated:"it has no effect"`
	// MBits is accepted for older job files.
	MBits int `hcl:"mbits" deprecated:"it has no effect"`
}

// NetworkAttachment joins a named network, like a user-defined network in Docker. Its members reach
// each other by their aliases, on all ports and across nodes. An allocation with attachments accepts
// no connections from allocations outside its networks, except on its published ports.
type NetworkAttachment struct {
	// Name identifies the network in the job's namespace. A network exists while it has members.
	Name string `hcl:"name,label"`
	// Aliases are the host names under which the network's other members reach the group.
	Aliases []string `hcl:"aliases"`
	// Internal denies connections that leave the group's networks, if all of its attachments set it.
	Internal bool `hcl:"internal"`
	// EndpointMode selects what the aliases resolve to: a stable virtual IP (vip, the default), or the
	// addresses of the allocations (dnsrr).
	EndpointMode string `hcl:"endpoint_mode" enum:"vip dnsrr" json:",omitempty"`
	// IPv4Address is a fixed address at which the network's members reach the group on any node, and
	// from which they see its connections. The group's count must be at most 1.
	IPv4Address string `hcl:"ipv4_address" json:",omitempty"`
	// Subnet is the range of the network's fixed addresses, such as 172.29.5.0/24. The group sees it as
	// directly connected, and reaches only members in it.
	Subnet string `hcl:"subnet" json:",omitempty"`
	// Domain joins the networks of all namespaces that have this name and domain, such as
	// cluster.local. Their members reach each other, and resolve ALIAS.NAMESPACE.svc.DOMAIN.
	Domain string `hcl:"domain" json:",omitempty"`
	// Subdomain is the headless alias in the allocation's fully qualified host name,
	// HOSTNAME.SUBDOMAIN.NAMESPACE.svc.DOMAIN. It requires domain.
	Subdomain string `hcl:"subdomain" json:",omitempty"`
}

// DNSConfig sets the contents of a task's resolv.conf.
type DNSConfig struct {
	// Servers are the addresses of DNS servers.
	Servers []string `hcl:"servers"`
	// Searches are the search domains.
	Searches []string `hcl:"searches"`
	// Options are resolver options, such as "ndots:2".
	Options []string `hcl:"options"`
}

// CNIConfig holds arguments for the plugins of a cni/ network.
type CNIConfig struct {
	// Args are the CNI arguments.
	Args map[string]string `hcl:"args"`
}

// Port requests a port for the group.
type Port struct {
	// Label is the port's name, also used in environment variable names.
	Label string `hcl:"label,label"`
	// Value is a static host port. 0 assigns a dynamic port from the node's range.
	Value int `hcl:"static"`
	// To is the port that the task listens on. 0 means the same as the host port.
	To int `hcl:"to"`
	// HostNetwork is the node's host network to bind the port to.
	HostNetwork string `hcl:"host_network"`
	// HostIP is the IP address to publish the port on, in mode bridge. Only nodes with that address
	// are eligible. By default, and with 0.0.0.0 or ::, the port is published on all addresses.
	HostIP string `hcl:"host_ip" json:",omitempty"`
	// Protocol restricts a port in mode bridge to one protocol. By default, both are published.
	Protocol string `hcl:"protocol" enum:"tcp udp" json:",omitempty"`
	// IgnoreCollision allows several allocations on a node to use the same host port.
	IgnoreCollision bool `hcl:"ignore_collision"`
}

// Constraint restricts placement to nodes that meet a condition.
type Constraint struct {
	// LTarget is the node attribute to test, such as ${attr.kernel.name}.
	LTarget string `hcl:"attribute"`
	// RTarget is the value to compare with.
	RTarget string `hcl:"value"`
	// Operand is the comparison operator.
	Operand string `hcl:"operator" default:"="`
}

// Affinity prefers nodes that meet a condition, or avoids them if the weight is negative
// (anti-affinity).
type Affinity struct {
	// LTarget is the node attribute to test, such as ${node.class}.
	LTarget string `hcl:"attribute"`
	// RTarget is the value to compare with.
	RTarget string `hcl:"value"`
	// Operand is the comparison operator.
	Operand string `hcl:"operator" default:"="`
	// Weight is the strength of the preference, from -100 to 100, excluding 0.
	Weight int `hcl:"weight" default:"50"`
}

// String formats the constraint as placement failures show it: `${attr.kernel.name} = linux`.
func (c Constraint) String() string {
	text := c.LTarget
	for _, part := range []string{c.Operand, c.RTarget} {
		if part != "" {
			if text != "" {
				text += " "
			}
			text += part
		}
	}
	return text
}

// Spread distributes allocations across the values of a node attribute.
type Spread struct {
	// Attribute is the node attribute, such as ${node.datacenter}.
	Attribute string `hcl:"attribute"`
	// Weight is the importance relative to other spread blocks, from 1 to 100.
	Weight int `hcl:"weight" default:"50"`
	// SpreadTarget sets target percentages for individual values. Without targets, allocations are
	// spread evenly.
	SpreadTarget []SpreadTarget `hcl:"target,block"`
}

// SpreadTarget sets the percentage of allocations to place on nodes with one attribute value.
type SpreadTarget struct {
	// Value is the attribute value.
	Value string `hcl:"value,label"`
	// Percent is the target percentage. Values without a target share the remainder.
	Percent int `hcl:"percent"`
}

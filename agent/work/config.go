// This file defines the client's configuration and its interface to the servers.

package work

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"time"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
)

// ServerClient is the node's client interface to the servers. All methods may be called concurrently.
// Errors are treated as temporary and retried. An error with cluster.CodeNotFound means that the
// servers do not know the node, which then registers again.
type ServerClient interface {
	// Register registers or updates the node. Status, StatusDescription, Events,
	// SchedulingEligibility and the indexes belong to the servers and are zero. The node must not
	// be modified.
	Register(ctx context.Context, node *cluster.Node) error
	// Heartbeat renews the node's lease and returns its status on the servers. A node that is
	// marked down registers again.
	Heartbeat(ctx context.Context, node cluster.ID) (NodeStatus, error)
	// Allocations is a blocking query for the node's allocations. It returns after a change later
	// than index, or after a few minutes. With index 0 it returns immediately, with every
	// allocation in Changed. It must never respond from a state older than that of an earlier
	// response, unless the cluster was restored from an older copy. Indexes of different epochs are
	// not comparable: epoch is the epoch of index, and the call returns immediately if the state
	// has another.
	Allocations(ctx context.Context, node cluster.ID, epoch, index uint64) (Assignments, error)
	// Report sends allocation updates and returns when the servers have stored them. The servers
	// ignore updates of unknown allocations.
	Report(ctx context.Context, node cluster.ID, updates []cluster.AllocUpdate) error
	// Lookups returns the data that the node's tasks read in templates, secrets and identities. If
	// the node already has results for every task, it blocks until one changes after index, or for
	// a few minutes. epoch and index are as for Allocations.
	Lookups(ctx context.Context, node cluster.ID, epoch, index uint64, tasks []cluster.TaskLookups) (LookupResults, error)
	// Turn blocks until the allocation may restart for a changed template or secret, so that the
	// allocations of a group do not all restart at once. It calls waiting with the reason for a
	// delay.
	Turn(ctx context.Context, node, alloc cluster.ID, waiting func(what string)) error
	// Forebears returns the chain of previous allocations that alloc replaces, newest first. It
	// blocks until the chain changes after index, or for a few seconds.
	Forebears(ctx context.Context, node, alloc cluster.ID, index uint64) (line []cluster.PreviousAlloc, at uint64, err error)
	// Heritage streams the ephemeral disk of a finished allocation on another node, as that node's
	// Handler archives it. An error with cluster.CodeNotFound means that there is no data.
	Heritage(ctx context.Context, alloc cluster.ID) (io.ReadCloser, error)
}

// NodeStatus is a node's status on the servers, as returned by a heartbeat.
type NodeStatus struct {
	Status string // "" if no responding server knows the node yet
	Leader bool   // the leader responded, so the lease was renewed
}

// LookupResults holds the servers' results for the lookups of a node's tasks.
type LookupResults struct {
	Epoch uint64 // changes each time the cluster is restored
	Index uint64
	Tasks []cluster.TaskLookupResults // in the order of the request
}

// Assignments lists the allocations that the servers have assigned to a node.
type Assignments struct {
	Epoch   uint64 // changes each time the cluster is restored
	Index   uint64
	IDs     []cluster.ID          // all of the node's allocations that the servers still have
	Changed []*cluster.Allocation // those that changed after the requested index; read-only
	Standby []cluster.ID          // those in Changed that prepare, but do not start until they change again
}

// Config configures a Node. Only Dir, AllocDir, Control and Drivers are required.
type Config struct {
	Dir string // the node's state; created with mode 0700
	// parent of the allocation directories; created with mode 0711 so that tasks of any user can
	// traverse it
	AllocDir string

	NodeID     cluster.ID // zero: the ID stored in Dir, generated at the first start
	ClusterID  cluster.ID // recorded in backups of volumes; may be zero
	Name       string     // "": the hostname
	Datacenter string     // "": dc1
	NodePool   string     // "": default
	NodeClass  string
	Meta       map[string]string
	HTTPAddr   string // host:port of the node's HTTP API
	TLSEnabled bool   // the API uses HTTPS

	// for published ports; "": the source address of the default route, else 127.0.0.1
	Address        string
	Total          cluster.Capacity  // non-zero values override the detected capacity
	MemoryLimit    int64             // of the node's cgroup, in bytes; caps the detected memory; 0: none
	Clock          *hostclock.Clock  // task schedules wait while it is behind; nil is always trusted
	Reserved       cluster.Capacity  // withheld from the scheduler
	ReservedCores  []int             // cores that no task is pinned to
	ReservedPorts  string            // ports withheld from the scheduler, such as "22,80-90"
	MinDynamicPort int               // 0: 20000
	MaxDynamicPort int               // 0: 32000
	Attributes     map[string]string // extra attributes; they override detected ones
	// DetectAttributes, if set, is called at the start and every 30 seconds. "" removes an attribute.
	DetectAttributes func(context.Context) map[string]string
	Drivers          map[string]driver.Driver // by name
	OtherNames       map[string]string        // maps each alias in Drivers to the driver's primary name
	Control          ServerClient
	Artifacts        artifact.Config       // limits and rules for artifact downloads
	Volumes          []cluster.HostVolume  // host volumes that jobs may mount; each must exist
	HostNetworks     []cluster.HostNetwork // host networks that jobs may use; their addresses are detected
	VolumeDir        string                // for dynamic volumes; "" disables them
	DataDirs         []string              // other directories that tasks depend on; nil disables all disk checks
	Movers           VolumeMigrator        // nil disables volume migration
	Replicas         Replicas              // nil disables replicated volumes; requires VolumeDir
	Shares           Shares                // nil disables shared volumes; requires VolumeDir
	Networks         Networks              // nil disables bridge networking
	FirewallWarning  func() string         // why a firewall blocks bridge networks, or ""; nil: never
	Resolvers        func() []netip.Addr   // DNS servers for allocations with their own network; nil: none
	Routes           func() []netip.Prefix // the host's routes, except those to allocations; nil: not reported
	MachineFiles     bool                  // templates may read any file on the host
	TaskAPI          TaskAPI               // nil: tasks get no API socket
	Fence            Fence                 // nil: tasks of groups with stop_on_client_after are not started
	StopPolicies     StopPolicies          // nil if nothing stops tasks at a host shutdown

	// OnUsage, if set, receives the samples of the host and the running tasks every 30 seconds.
	OnUsage func(context.Context, []UsageSample)

	interfaces []net.Interface // replace the host's in tests

	// RelaxedHeartbeat returns a longer interval and timeout for large clusters. They do not apply
	// while an allocation has stop_on_client_after. It may be nil.
	RelaxedHeartbeat func() (interval, timeout time.Duration)

	Heartbeat      time.Duration // heartbeat interval; 0: 1 s
	StopTasks      bool          // stop all tasks when Run ends; otherwise they keep running and are recovered
	MaxKillTimeout time.Duration // upper limit for kill_timeout; 0: 30 s
	MaxGracePeriod time.Duration // upper limit for grace_period; 0: none
	GCInterval     time.Duration // garbage collection interval; 0: 1 minute
	GCMaxAllocs    int           // finished allocations to keep on disk; 0: 50
	GCDiskUsage    float64       // percent of AllocDir's disk above which finished allocations are removed; 0: 80
	Logger         *slog.Logger  // nil discards logs
	BootID         string        // identifies the host's current boot; "": the kernel's boot ID

	// LogRetention and LogRetentionBytes limit the archive of the logs of garbage-collected
	// allocations. If either is 0, there is no archive.
	LogRetention      time.Duration
	LogRetentionBytes int64

	ampleFreeBytes int64 // tests set it; 0: the constant of that name
}

func (c Config) withDefaults() (Config, error) {
	if c.Dir == "" || c.AllocDir == "" || c.Control == nil {
		return c, errors.New("open node: Dir, AllocDir and Control must be set")
	}
	if c.Address != "" && net.ParseIP(c.Address) == nil {
		return c, cluster.Errorf(cluster.CodeInvalid, "open node: %q is not an IP address", c.Address)
	}
	if _, err := cluster.ParsePorts(c.ReservedPorts); err != nil {
		return c, err
	}
	c.Datacenter = cmp.Or(c.Datacenter, cluster.DefaultDatacenter)
	c.NodePool = cmp.Or(c.NodePool, cluster.DefaultNodePool)
	c.MinDynamicPort = cmp.Or(c.MinDynamicPort, 20000)
	c.MaxDynamicPort = cmp.Or(c.MaxDynamicPort, 32000)
	c.Heartbeat = cmp.Or(c.Heartbeat, time.Second)
	c.MaxKillTimeout = cmp.Or(c.MaxKillTimeout, 30*time.Second)
	c.GCInterval = cmp.Or(c.GCInterval, time.Minute)
	c.GCMaxAllocs = cmp.Or(c.GCMaxAllocs, 50)
	c.GCDiskUsage = cmp.Or(c.GCDiskUsage, 80)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c, nil
}

// Package config defines the agent configuration, and parses and validates its HCL and JSON files.
//
// To configure an agent, a program calls [Default], then [Agent.Load] for any files, then applies
// its own settings, and finally calls [Agent.Finish].
//
// The comments of fields with an hcl tag are user documentation:
// docs/reference/agent-configuration.md is generated from them.
package config

//go:generate go run ./reference

import (
	"cmp"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Agent is the agent configuration. Its keys are those of Nomad's configuration files. Files
// override defaults, and flags override files. After Finish it is valid and complete, and DataDir
// is absolute, or may be "" with Dev. It may then be copied, but copies share maps and slices,
// which must not be modified.
type Agent struct {
	Dev bool // use a temporary directory; the directory and all tasks go away when the agent exits
	// RolesUnsaid is true if neither the server nor the client role was configured. A join token
	// may then decide the roles.
	RolesUnsaid bool
	Bootstrap   bool // bootstrap a single-server cluster if the data directory has no cluster
	// Drivers are the custom drivers built into this binary. They must be set before Load, so that
	// their plugin blocks can be decoded.
	Drivers []driver.Plugin

	// The cluster's region. Only one region is supported.
	Region string `hcl:"region"`
	// The datacenter of this node. Jobs select datacenters with `datacenters`.
	Datacenter string `hcl:"datacenter"`
	// The name of this node. It should be unique in the cluster.
	Name string `hcl:"name" default:"the host name"`

	// The directory for all agent state and task data. A reload that changes it is rejected. To
	// move it, stop the agent, move the directory and start the agent.
	DataDir string `hcl:"data_dir" default:"'/var/lib/cluster'; '~/.local/share/cluster' for non-root users; a temporary directory with '-dev'" reload:"no"`

	// The IP address that the RPC, gossip and DNS ports listen on. The HTTP API uses it too if it
	// is a loopback address (127.0.0.0/8 or ::1). It can be a go-sockaddr template such as `{{
	// GetInterfaceIP "eth0" }}`.
	Bind      string    `hcl:"bind_addr"`
	Ports     Ports     `hcl:"ports"`
	Addresses Addresses `hcl:"addresses"`
	Advertise Advertise `hcl:"advertise"`
	Server    Server    `hcl:"server"`
	Client    Client    `hcl:"client"`
	Plugins   Plugins   `hcl:"plugin"`
	Telemetry Telemetry `hcl:"telemetry"`
	TLS       TLS       `hcl:"tls"`
	ACL       ACL       `hcl:"acl"`
	Ingress   Ingress   `hcl:"ingress"`
	// Answers Consul's DNS names, such as `web.service.consul`, for the services of this cluster.
	// Other names under `consul` are forwarded. Set it to `false` to forward all of them to a real
	// Consul.
	ConsulDNS bool `hcl:"consul_dns"`
	// The minimum level of the agent's log: `DEBUG`, `INFO`, `WARN` or `ERROR`.
	LogLevel string `hcl:"log_level"`
	// Writes the log as JSON, one object per line.
	LogJSON bool     `hcl:"log_json"`
	_       noEffect `later:"plugin_dir log_file log_include_location log_rotate_duration log_rotate_bytes log_rotate_max_files enable_syslog syslog_facility leave_on_interrupt leave_on_terminate enable_debug http_api_response_headers autopilot limits rpc ui keyring consul vault sentinel audit reporting eventlog" moot:"disable_update_check disable_anonymous_signature"`
}

// noEffect is the type of blank fields whose tags list keys that are accepted but ignored.
type noEffect = struct{}

const defaultTunnelPort = 4649

// Ports sets the ports that the agent listens on. 0 selects any free port.
type Ports struct {
	// The HTTP API (TCP).
	HTTP int `hcl:"http"`
	// RPC between nodes (TCP). New nodes also join through this port.
	RPC int `hcl:"rpc"`
	// Gossip between nodes (TCP and UDP).
	Serf int `hcl:"serf"`
	// The WireGuard tunnel of the overlay network (UDP). It carries encrypted traffic between
	// allocations in bridge mode on different nodes.
	Tunnel int `hcl:"tunnel"`
	// The DNS server for service and node names (TCP and UDP).
	DNS int `hcl:"dns"`
}

// Addresses overrides `bind_addr` for individual ports. Each value can be a template.
type Addresses struct {
	// One or more space-separated addresses for the HTTP API. `0.0.0.0` or any other non-loopback
	// address enables remote access, which always requires HTTPS and a token. Local clients can
	// still use plain HTTP on 127.0.0.1.
	HTTP string `hcl:"http" default:"'bind_addr' if it is a loopback address, otherwise '127.0.0.1'"`
	// The address for RPC.
	RPC string `hcl:"rpc" default:"'bind_addr'"`
	// The address for gossip.
	Serf string `hcl:"serf" default:"'bind_addr'"`
	// The address for DNS.
	DNS string `hcl:"dns" default:"'bind_addr'"`
}

// Advertise sets the addresses at which this node is reached. Each value is an IP address, a host
// name, a network interface such as `eth0`, or a template, optionally followed by `:PORT`.
type Advertise struct {
	// The address at which remote clients reach the API over HTTPS, if it differs from the host's
	// address. Login tokens from `cluster access` contain it. Nodes use `rpc` to reach each other.
	HTTP string `hcl:"http" default:"the API's listen address"`
	// The address for RPC from other nodes. If it is an address of this host, task ports are
	// published on it too.
	RPC string `hcl:"rpc" default:"the source address of connections to other nodes, otherwise the host's only address"`
	// The address for gossip.
	Serf string `hcl:"serf" default:"same as 'rpc'"`
}

// Server configures the server role: servers store the cluster state and schedule jobs. A cluster
// has one server, or three or five for high availability.
type Server struct {
	// Whether this node is a server. It applies only when the node bootstraps or joins a cluster;
	// if it is unset, the join token decides. After that the node keeps its role.
	Enabled Role `hcl:"enabled" default:"'true', or 'false' if only 'client.enabled' is set" reload:"no"`
	// 1 bootstraps a new cluster if the data directory does not contain one, like `-bootstrap`.
	// Other servers join with a join token.
	BootstrapExpect int `hcl:"bootstrap_expect" reload:"no"`
	// The number of versions to keep for each job, in addition to tagged versions and the latest
	// stable version. The leader's value applies.
	TrackedVersions int `hcl:"job_tracked_versions"`
	// The maximum size of a job file that is stored with its job, up to `1M`; `0` stores none. The
	// values of its input variables are stored with it as given, and anyone allowed to read the job
	// can see them.
	MaxSource string `hcl:"job_max_source_size"`
	// The file to which this server writes the audit log, one JSON object per change. The file can
	// be moved at any time, for example for log rotation. The cluster always keeps the latest 4096
	// changes: see `cluster access log`.
	ChangeLog string `hcl:"change_log" default:"none"`
	// The public URL of the cluster's API, such as `https://cluster.example.com:4646`. Workload
	// identity tokens use it as their OIDC issuer. The API serves
	// `/.well-known/openid-configuration` there, so other systems can discover the signing keys.
	// Use the same value on all servers.
	OIDCIssuer string     `hcl:"oidc_issuer" default:"none" mild:"yes"`
	Backup     Backup     `hcl:"backup"`
	Prometheus Prometheus `hcl:"prometheus"`
	_          noEffect   `later:"server_join encrypt heartbeat_grace min_heartbeat_ttl max_heartbeats_per_second failover_heartbeat_ttl job_gc_interval job_gc_threshold eval_gc_threshold batch_eval_gc_threshold deployment_gc_threshold node_gc_threshold csi_plugin_gc_threshold csi_volume_claim_gc_threshold acl_token_gc_threshold root_key_gc_threshold root_key_rotation_threshold num_schedulers enabled_schedulers default_scheduler_config enable_event_broker event_buffer_size job_default_priority job_max_priority job_max_count search plan_rejection_tracker raft_protocol raft_multiplier raft_snapshot_threshold raft_snapshot_interval raft_trailing_logs raft_logstore raft_boltdb rejoin_after_leave authoritative_region upgrade_version redundancy_zone non_voting_server license_path client_introduction start_timeout data_dir start_join retry_join retry_interval retry_max"`
}

// Backup schedules automatic backups of the cluster state on this server, like `cluster operator
// snapshot save`, and verifies each one. Configure it on all servers, so that a backup for disaster
// recovery survives the loss of a host.
type Backup struct {
	// The directory for the backups. File names are `cluster-` followed by the time. Other files in
	// the directory are left alone.
	Dir string `hcl:"dir" default:"none (backups are disabled)"`
	// A file whose first line is the passphrase that encrypts the backups. Keep a copy elsewhere.
	PassphraseFile string `hcl:"passphrase_file"`
	// The time between backups, unless `cron` is set.
	Interval time.Duration `hcl:"interval"`
	// A cron expression for the times of the backups, as in a periodic job, such as `0 3 * * *`.
	// The first backup, and one that was missed while the agent was down, are made at once.
	Cron string `hcl:"cron" default:"none"`
	// The time zone of `cron`, such as `Europe/Berlin`.
	TimeZone string `hcl:"time_zone" default:"'UTC'"`
	// The number of backups to keep.
	Keep int `hcl:"keep"`
	// The retention period: older backups are deleted. `0` means no age limit. The latest backup is
	// always kept.
	KeepFor time.Duration `hcl:"keep_for"`
}

// Client configures the client role: clients run tasks.
type Client struct {
	// Whether this node runs tasks. Drain the node before you disable it.
	Enabled Role `hcl:"enabled" default:"'true', or 'false' if only 'server.enabled' is set"`
	// The class of this node, available to constraints as `${node.class}`.
	NodeClass string `hcl:"node_class"`
	// The node pool that this node belongs to. A job runs on the nodes of one pool.
	NodePool string `hcl:"node_pool"`
	// Node metadata, available to constraints as `${meta.NAME}`.
	Meta map[string]string `hcl:"meta"`
	// The total CPU capacity of all cores, in MHz.
	CPUTotalCompute int `hcl:"cpu_total_compute" default:"detected"`
	// The memory available to tasks, in MB. The detected value is the host's memory, or the limit of the
	// cgroup in which the node was started, if that is lower.
	MemoryTotalMB int `hcl:"memory_total_mb" default:"detected"`
	// The disk space available to tasks, in MB.
	DiskTotalMB int      `hcl:"disk_total_mb" default:"detected"`
	Reserved    Reserved `hcl:"reserved"`
	// The lowest dynamic port to assign to tasks.
	MinDynamicPort int `hcl:"min_dynamic_port"`
	// The highest dynamic port to assign to tasks.
	MaxDynamicPort int `hcl:"max_dynamic_port"`
	// The upper limit for the `kill_timeout` of tasks on this node. If it is set, it also limits
	// their `grace_period`.
	MaxKillTimeout time.Duration `hcl:"max_kill_timeout"`
	// MaxGracePeriod is MaxKillTimeout if a file sets that, and otherwise 0 for no limit.
	MaxGracePeriod time.Duration
	// The interval between garbage collection runs, which remove the directories of finished
	// allocations.
	GCInterval time.Duration `hcl:"gc_interval"`
	// The disk usage, in percent, at which garbage collection removes finished allocations, oldest
	// first. Allocations that finished in the last ten minutes are kept until usage reaches 95%.
	GCDiskUsage float64 `hcl:"gc_disk_usage_threshold"`
	// The number of finished allocations to keep. Garbage collection removes the oldest ones beyond
	// it.
	GCMaxAllocs int `hcl:"gc_max_allocs"`
	// How long the node keeps the logs of an allocation after garbage collection has removed its
	// directory. `0` turns the log archive off, and deletes it.
	LogRetention time.Duration `hcl:"log_retention"`
	// The size limit of the compressed log archive, at least `1MB`. The job that uses the most loses
	// its oldest logs first. `0` turns the archive off, and deletes it.
	LogRetentionSize string `hcl:"log_retention_size"`
	// Host directories that jobs may mount, by name.
	HostVolumes map[string]HostVolume `hcl:"host_volume" mild:"yes"`
	// Host addresses on which jobs may publish ports, by name.
	HostNetworks map[string]HostNetwork `hcl:"host_network" mild:"yes"`
	Backup       VolumeBackup           `hcl:"backup"`
	Replication  Replication            `hcl:"replication"`
	Watchdog     Watchdog               `hcl:"watchdog"`
	Artifact     Artifacts              `hcl:"artifact" mild:"yes"`
	Template     Templates              `hcl:"template" mild:"yes"`
	_            noEffect               `later:"network_interface gc_inode_usage_threshold gc_parallel_destroys servers server_join state_dir alloc_dir alloc_mounts_dir host_volumes_dir host_volume_plugin_dir preferred_address_family network_speed disk_free_mb reservable_cores gc_volumes_on_node_gc bind_wildcard_default_host_network cni_path cni_config_dir bridge_network_name bridge_network_subnet bridge_network_subnet_ipv6 bridge_network_hairpin_mode nomad_service_discovery disable_remote_exec drain_on_shutdown chroot_env options users node_max_allocs no_host_uuid cgroup_parent default_ineligible fingerprint client_min_port client_max_port"`
}

// HostVolume declares a host directory that jobs may mount. A group requests it with a `volume`
// block of type `host`. See [Persistent volumes](../guides/volumes.md).
type HostVolume struct {
	// The absolute path of the directory, file or socket. It must exist when the agent starts, so
	// that an unmounted disk is not mistaken for an empty volume.
	Path string `hcl:"path"`
	// Makes the volume read-only. Groups that request write access are placed on other nodes.
	ReadOnly bool `hcl:"read_only"`
}

// HostNetwork names an address of this host. A port with `port "http" { host_network = "NAME" }` is
// published only on that address; other ports use the node's address. While the host has no
// matching address, jobs that use the network are not placed on this node. See
// [Networking](../concepts/networking.md).
type HostNetwork struct {
	// The network interface that has the address, such as `eth1` or `tailscale0`.
	Interface string `hcl:"interface" default:"any"`
	// The range that contains the address, such as `192.168.1.0/24`. If several addresses match,
	// the first is used, and IPv4 is preferred.
	CIDR string `hcl:"cidr" default:"any"`
	// Ports on this network that are never assigned to jobs, such as `22,80-90`.
	ReservedPorts string `hcl:"reserved_ports"`
}

// VolumeBackup schedules automatic backups of the dynamic volumes on this node, like `cluster
// volume backup`, and verifies each one. If a backup fails, `cluster volume status` shows why. See
// [Backups](backup-policies.md#backup-blocks).
type VolumeBackup struct {
	// The destination: an existing directory, preferably mounted from another host, or
	// `s3://BUCKET/PREFIX`. All nodes can use the same destination.
	To string `hcl:"to" default:"none (backups are disabled)"`
	// The names of the volumes to back up, with `*` as a wildcard.
	Volumes []string `hcl:"volumes" default:"all"`
	// The time between backups of a volume, unless `cron` is set.
	Interval time.Duration `hcl:"interval"`
	// A cron expression for the times of the backups, as in a periodic job, such as `0 3 * * *`.
	// The first backup, and one that was missed while the agent was down, are made at once.
	Cron string `hcl:"cron" default:"none"`
	// The time zone of `cron`, such as `Europe/Berlin`.
	TimeZone string `hcl:"time_zone" default:"'UTC'"`
	// The age public keys (`age1…`) to encrypt the backups to. A restore needs the private key of
	// one of them, which the node does not.
	Recipients []string `hcl:"recipients" default:"none (backups are not encrypted)"`
	// The number of backups to keep for each volume, encrypted or not.
	Keep int `hcl:"keep"`
	// The retention period: older backups are deleted. `0` means no age limit. The latest backup is
	// always kept.
	KeepFor time.Duration `hcl:"keep_for"`
	// A file with the S3 settings as `NAME=VALUE` lines: `AWS_ACCESS_KEY_ID`,
	// `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and, for providers other than Amazon,
	// `AWS_ENDPOINT_URL`.
	EnvFile string `hcl:"env_file" default:"the agent's environment"`
}

// Replication configures this node's replicas of replicated volumes.
type Replication struct {
	// The most data per second with which one replica is resynchronized or compared. A change applies
	// to a primary replica after its next switchover.
	ResyncRate string `hcl:"resync_rate"`
	// The interval between comparisons of the replicas, for volumes whose primary is on this node. `0`
	// disables scheduled comparisons.
	CompareInterval time.Duration `hcl:"compare_interval"`
}

// Watchdog lets the single writers of [shared volumes](../guides/shared-volumes.md) fail over without an
// operator. After 20 seconds without contact with the servers, the node kills them and flushes their
// writes. If that fails, **the watchdog resets the host**. It runs only while the node has such a writer.
type Watchdog struct {
	// Enables the watchdog. The agent must run as root.
	Enabled bool `hcl:"enabled"`
	// The device, which no other program may use. `modprobe softdog` provides one on any host.
	Device string `hcl:"device"`
	// The time for which the device waits before it resets the host, from `5s` to `5m`. A failover takes
	// 27 seconds plus twice this time.
	Timeout time.Duration `hcl:"timeout"`
}

// Artifacts configures the downloads of `artifact` blocks.
type Artifacts struct {
	// The timeout for downloading one artifact.
	Timeout time.Duration `hcl:"http_read_timeout"`
	// The maximum download size of one artifact.
	MaxSize string `hcl:"http_max_size"`
	// The maximum total size of an unpacked archive.
	MaxUnpacked string `hcl:"decompression_size_limit"`
	// The maximum number of files, directories and links in an archive.
	MaxFiles int `hcl:"decompression_file_count_limit"`
	// The URL of an HTTP proxy for all downloads except Git over SSH, such as
	// `http://USER:PASSWORD@proxy.example:3128`. See [proxies](../guides/artifacts.md#use-a-proxy).
	Proxy string `hcl:"proxy" default:"none"`
	// Comma-separated hosts, domains and CIDR ranges to reach without the proxy.
	NoProxy string `hcl:"no_proxy" default:"none"`
	// Whether the proxy gets host names instead of IP addresses that the node has checked. The proxy
	// must then block loopback, link-local and cloud metadata addresses itself.
	ProxyResolvesNames bool `hcl:"proxy_resolves_names"`
	// Comma-separated variables of the agent's environment that apply if `proxy` or `no_proxy` is
	// unset: `HTTP_PROXY`, `HTTPS_PROXY`, `NO_PROXY` or their lowercase forms.
	Variables string   `hcl:"set_environment_variables" default:"none"`
	_         noEffect `later:"gcs_timeout git_timeout hg_timeout s3_timeout disable_artifact_inspection disable_filesystem_isolation filesystem_isolation_extra_paths"`
}

// Templates controls which files `template` blocks may read.
type Templates struct {
	// Allows a template's `source` and the `file` function to read any host file by its absolute
	// path, as the agent's user. Anyone allowed to submit jobs can then read those files.
	DisableFileSandbox bool     `hcl:"disable_file_sandbox"`
	_                  noEffect `later:"function_denylist max_stale block_query_wait wait wait_bounds nomad_retry consul_retry vault_retry"`
}

// Reserved sets resources aside for the host. The scheduler does not allocate them to tasks.
type Reserved struct {
	// Reserved CPU, in MHz.
	CPU int `hcl:"cpu"`
	// Cores that no task is pinned to, such as `0,2-3`. Their CPU capacity is reserved too, unless
	// `cpu` reserves more.
	Cores Cores `hcl:"cores"`
	// Reserved memory, in MB.
	MemoryMB int `hcl:"memory"`
	// Reserved disk space, in MB.
	DiskMB int `hcl:"disk"`
	// Ports and port ranges that are never assigned to tasks, such as `22,8000-8080`.
	ReservedPorts string `hcl:"reserved_ports"`
}

// Cores is a list of CPU cores in the format of [cluster.ParseCoreList]. An invalid value in a file
// is ignored with a warning, because the first release ignored the key.
type Cores string

// Plugins holds the driver configuration.
type Plugins struct {
	RawExec Plugin   `hcl:"raw_exec"`
	Docker  Plugin   `hcl:"docker"`
	Exec    Plugin   `hcl:"exec"`
	Exec2   Plugin   `hcl:"exec2"`
	Java    Plugin   `hcl:"java"`
	Qemu    Plugin   `hcl:"qemu"`
	_       noEffect `later:"*"`

	Others map[string]Plugin // for Agent.Drivers, by name
}

// Plugin is the body of one driver's `config` block, which the driver validates. Values are string,
// bool, int64, float64, []any or map[string]any.
type Plugin struct {
	Config map[string]any `hcl:"config"`
	_      noEffect       `later:"args"`

	pos position // start of the last block for the driver; zero for a default
}

// messagePrefix returns "FILE:LINE: " for messages about the plugin, or "" if no file configures
// it.
func (p *Plugin) messagePrefix() string {
	if p.pos.File == "" {
		return ""
	}
	return p.pos.String() + ": "
}

// TLS configures HTTPS for remote access to the API (see `addresses.http`). Traffic between nodes
// always uses TLS with certificates from the cluster's certificate authority (CA).
type TLS struct {
	// Also serves HTTPS on 127.0.0.1 and ::1. All other addresses always serve only HTTPS.
	HTTP bool `hcl:"http"`
	// A custom TLS certificate for the API in PEM format, followed by its intermediate
	// certificates. A reload reads it again.
	CertFile string `hcl:"cert_file" default:"issued by the cluster's CA and renewed automatically"`
	// The certificate's private key in PEM format.
	KeyFile string `hcl:"key_file"`
	// The CA certificates, in PEM format, that `verify_https_client` verifies client certificates
	// with.
	CAFile string `hcl:"ca_file"`
	// Requires HTTPS clients to present a certificate signed by `ca_file` (mutual TLS). They still
	// need a token.
	VerifyClient bool     `hcl:"verify_https_client"`
	_            noEffect `moot:"rpc verify_server_hostname rpc_upgrade_mode" later:"tls_min_version tls_cipher_suites tls_prefer_server_cipher_suites"`
}

// ACL configures access control for the API. See [Access control](../guides/access-control.md) and
// `cluster access -h`.
type ACL struct {
	// `false` bootstraps a cluster that does not require authentication: every user and every task
	// on its nodes may do almost everything. It has no effect on an existing cluster; use `cluster
	// access close` and `cluster access open` for that.
	Enabled Role     `hcl:"enabled" default:"'true'" reload:"no"`
	_       noEffect `later:"token_ttl policy_ttl role_ttl replication_token token_min_expiration_ttl token_max_expiration_ttl"`
}

// Telemetry has no settings, because metrics are always enabled. The API serves them as JSON at
// `/v1/metrics` and in Prometheus format at `/v1/metrics?format=prometheus`.
type Telemetry struct {
	_ noEffect `moot:"prometheus_metrics" later:"collection_interval publish_allocation_metrics publish_node_metrics disable_hostname use_node_name in_memory_collection_interval in_memory_retention_period statsd_address statsite_address datadog_address datadog_tags prefix_filter filter_default include_alloc_metadata_in_metrics allowed_metadata_keys_in_metrics disable_dispatched_job_summary_metrics disable_rpc_rate_metrics_labels disable_allocation_hook_metrics circonus_api_token circonus_api_app circonus_api_url circonus_submission_interval circonus_submission_url circonus_check_id circonus_check_force_metric_activation circonus_check_instance_id circonus_check_search_tag circonus_check_tags circonus_check_display_name circonus_broker_id circonus_broker_select_tag"`
}

// Role is an on/off setting that can also be unset. If neither the server nor the client role is
// set, both are enabled. If one is set, the other stays off.
type Role uint8

// The values of a Role.
const (
	RoleUnset Role = iota
	RoleOn
	RoleOff
)

// On reports whether the role is enabled.
func (r Role) On() bool { return r == RoleOn }

// hostInfo holds the properties of the host that defaults depend on.
type hostInfo struct {
	hostname string
	root     bool   // the process runs as root
	dataHome string // the default data directory for other users
}

// Default returns the default configuration for this host, to which files and flags are applied.
// dev selects development mode. getenv is used to look up XDG_DATA_HOME.
func Default(dev bool, getenv func(string) string) Agent {
	return defaultsFor(currentHost(getenv), dev)
}

func defaultsFor(m hostInfo, dev bool) Agent {
	c := Agent{
		Dev:        dev,
		Bootstrap:  dev,
		Region:     cluster.GlobalRegion,
		Datacenter: cluster.DefaultDatacenter,
		Name:       m.hostname,
		Bind:       "0.0.0.0",
		LogLevel:   "INFO",
		ConsulDNS:  true,
		Ports:      Ports{HTTP: 4646, RPC: 4647, Serf: 4648, Tunnel: defaultTunnelPort, DNS: 8600},
		Ingress:    Ingress{HTTP: 80, HTTPS: 443, ACME: ACME{Authority: "https://acme-v02.api.letsencrypt.org/directory", PropagationTimeout: 2 * time.Minute}},
		Server:     Server{TrackedVersions: 6, MaxSource: "1M", Backup: Backup{Interval: defaultBackupInterval, Keep: 14}},
		Client: Client{
			NodePool:       cluster.DefaultNodePool,
			MinDynamicPort: 20000, MaxDynamicPort: 32000,
			MaxKillTimeout: 30 * time.Second,
			GCInterval:     time.Minute, GCDiskUsage: 80, GCMaxAllocs: 50,
			LogRetention: 7 * 24 * time.Hour, LogRetentionSize: "1GB",
			Backup:      VolumeBackup{Interval: defaultBackupInterval, Keep: 14},
			Replication: Replication{ResyncRate: defaultResyncRate, CompareInterval: 7 * 24 * time.Hour},
			Watchdog:    Watchdog{Device: "/dev/watchdog", Timeout: 15 * time.Second},
			Artifact:    Artifacts{Timeout: 30 * time.Minute, MaxSize: "100GB", MaxUnpacked: "100GB", MaxFiles: 100_000},
		},
	}
	switch {
	case dev:
		c.Bind = "127.0.0.1"
		c.Plugins.RawExec.Config = map[string]any{"enabled": true}
	case m.root:
		c.DataDir = "/var/lib/cluster"
	default:
		c.DataDir = m.dataHome
	}
	return c
}

// Level returns LogLevel as a slog.Level.
func (c *Agent) Level() slog.Level {
	return logLevels[strings.ToUpper(c.LogLevel)]
}

var logLevels = map[string]slog.Level{
	"TRACE": slog.LevelDebug, "DEBUG": slog.LevelDebug, "INFO": slog.LevelInfo, "WARN": slog.LevelWarn, "ERROR": slog.LevelError,
}

// HTTPAddresses returns the host:port addresses of the HTTP API: the configured ones, or else the
// bind address if it is loopback, or else 127.0.0.1. The result is either one wildcard address, or
// ends with at least one loopback address.
func (c *Agent) HTTPAddresses() []string {
	var hosts []string
	for _, host := range strings.Fields(c.Addresses.HTTP) {
		if ip, err := netip.ParseAddr(host); err == nil && !slices.Contains(hosts, ip.String()) {
			hosts = append(hosts, ip.String())
		}
	}
	if len(hosts) == 0 && isLoopback(c.Bind) {
		hosts = []string{c.Bind}
	}
	if i := slices.IndexFunc(hosts, func(host string) bool { return netip.MustParseAddr(host).IsUnspecified() }); i >= 0 {
		hosts = hosts[i : i+1] // a wildcard covers all addresses, including IPv6
	} else if !slices.ContainsFunc(hosts, isLoopback) {
		hosts = append(hosts, "127.0.0.1")
	}
	loopbacks := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return !isLoopback(host) })
	hosts = append(slices.DeleteFunc(hosts, isLoopback), loopbacks...)
	for i, host := range hosts {
		hosts[i] = net.JoinHostPort(host, strconv.Itoa(c.Ports.HTTP))
	}
	return hosts
}

// Remote reports whether the API listens on a non-loopback address.
func (c *Agent) Remote() bool {
	return slices.ContainsFunc(strings.Fields(c.Addresses.HTTP), func(host string) bool { return !isLoopback(host) })
}

// HTTPS reports whether the API serves HTTPS on any address.
func (c *Agent) HTTPS() bool { return c.TLS.HTTP || c.Remote() }

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}

// RPCAddress returns the host:port for RPC between nodes.
func (c *Agent) RPCAddress() string { return c.listenAddress(c.Addresses.RPC, c.Ports.RPC) }

// SerfAddress returns the host:port for gossip, over TCP and UDP.
func (c *Agent) SerfAddress() string { return c.listenAddress(c.Addresses.Serf, c.Ports.Serf) }

// DNSAddress returns the host:port of the DNS server, over TCP and UDP.
func (c *Agent) DNSAddress() string { return c.listenAddress(c.Addresses.DNS, c.Ports.DNS) }

func (c *Agent) listenAddress(host string, port int) string {
	host = cmp.Or(host, c.Bind)
	return net.JoinHostPort(host, strconv.Itoa(port))
}

// currentHost returns the hostInfo of this host.
func currentHost(getenv func(string) string) hostInfo {
	m := hostInfo{root: os.Geteuid() == 0}
	m.hostname, _ = os.Hostname() // on error the name stays empty, which check reports
	m.hostname = strings.TrimRight(m.hostname, ".")
	if base := getenv("XDG_DATA_HOME"); filepath.IsAbs(base) {
		m.dataHome = filepath.Join(base, "cluster")
	} else if home, err := os.UserHomeDir(); err == nil {
		m.dataHome = filepath.Join(home, ".local", "share", "cluster")
	}
	return m
}

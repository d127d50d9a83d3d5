// This file defines the docker plugin's options in the agent configuration.

package docker

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// Options is the node's `plugin "docker" { config { … } }` block. DecodeOptions fills in the
// defaults. The reference manual is generated from the field comments.
type Options struct {
	// The container runtime: `docker` for Docker Engine, or `built-in` for the agent's own runtime,
	// which needs nothing installed. If unset, the node uses Docker Engine if it finds one at its
	// first start, and otherwise the built-in runtime. That choice persists even if Docker is
	// installed or stopped later. If you change the engine of a drained node, its named volumes are
	// migrated.
	Engine string `config:"engine"`
	// The address of Docker Engine, such as `unix:///run/user/1000/docker.sock`. Defaults to
	// `DOCKER_HOST`, or else `unix:///var/run/docker.sock`.
	Endpoint string         `config:"endpoint"`
	TLS      tlsOptions     `config:"tls"`
	Auth     authOptions    `config:"auth"`
	Volumes  volumesOptions `config:"volumes"`
	GC       gcOptions      `config:"gc"`
	Logging  loggingOptions `config:"logging"`
	// Allows tasks to set `privileged = true`, and to use any device, `security_opt` and namespace
	// mode. It does not extend `allow_caps` or `allow_runtimes`. An explicit `false` also overrides
	// `cluster node allow`.
	AllowPrivileged bool `config:"allow_privileged"`
	// The complete list of the Linux capabilities that containers may have; `all` allows every
	// capability. To allow another one, add it to the default list: all containers on the node lose
	// the default capabilities that are not listed, and the agent warns of that. If it is set,
	// `cluster node allow` cannot add to it.
	AllowCaps []string `config:"allow_caps"`
	// Keeps image builds off this node. Builds always use the built-in runtime, with the registry
	// settings, `allow_caps` and `pids_limit` of this plugin.
	DisableBuilds bool `config:"disable_builds"`
	// Turns off standby images on this node. It keeps no images for the services of other nodes, and
	// the images of its own services are not copied, so their failover needs the registry.
	DisableStandbyImages bool `config:"disable_standby_images"`
	// The OCI runtimes that tasks may select.
	AllowRuntimes []string     `config:"allow_runtimes"`
	AllowedModes  modesOptions `config:"allowed_modes"`
	// The maximum number of processes in a container. A task can set a lower limit. 0 means no
	// limit with Docker Engine, and a quarter of the host's limit with the built-in runtime.
	PidsLimit int64 `config:"pids_limit"`
	// The default OOM score adjustment for containers, from -1000 (killed last when memory runs
	// out) to 1000 (killed first). A task can override it.
	OOMScoreAdj int `config:"oom_score_adj"`
	// The timeout for an image pull. If unset, a pull continues as long as it makes progress.
	ImagePullTimeout string `config:"image_pull_timeout"`
	// Cancels an image pull that makes no progress for this long.
	PullActivityTimeout string `config:"pull_activity_timeout"`
	// Registry mirrors that the built-in runtime tries first: `https://mirror.example` for Docker
	// Hub, or `ghcr.io=https://mirror.example` for another registry. The address can have a
	// path, such as a Harbor project. Docker Engine uses its own configuration.
	RegistryMirrors []string `config:"registry_mirrors"`
	// Registries that the built-in runtime may access over plain HTTP or without verifying their
	// certificate, such as `registry.lan:5000` or `10.0.0.0/8`. Loopback addresses are always
	// allowed.
	InsecureRegistries []string `config:"insecure_registries"`
	// CA certificates that the built-in runtime trusts for a registry or mirror, such as
	// `registry.lan:5000=/etc/cluster.d/registry-ca.pem`. Both runtimes also read
	// `/etc/docker/certs.d`.
	RegistryCAFiles []string `config:"registry_ca_files"`
	// Token servers that the built-in runtime may contact for a registry although they have a
	// private address on another host, such as `10.0.0.5:5050=https://10.0.0.6`.
	RegistryTokenServers []string `config:"registry_token_servers"`
	// Labels to add to containers: `job_name`, `job_id`, `task_group_name`, `task_name`,
	// `namespace`, `node_name`, `node_id`, or patterns such as `job*`.
	ExtraLabels []string `config:"extra_labels"`
	// Discards container output instead of writing it to task logs.
	DisableLogCollection bool `config:"disable_log_collection"`
	// The number of attempts to create a container while its name is in use.
	ContainerExistsAttempts int `config:"container_exists_attempts"`

	selinux   bool                      // SELinux labels have an effect in the container runtime
	refusals  []string                  // see explicitRefusals
	allowance containerpolicy.Allowance // see forTask
}

// WithSELinux returns the options for a runtime in which SELinux labels do or do not have an effect.
func (o Options) WithSELinux(enabled bool) Options {
	o.selinux = enabled
	return o
}

// The values of [Options.Engine].
const EngineDocker, EngineBuiltIn = "docker", "built-in"

type tlsOptions struct {
	// The client certificate file for connecting to Docker Engine over TLS.
	Cert string `config:"cert"`
	// The private key file of the client certificate.
	Key string `config:"key"`
	// The CA certificate file to verify Docker Engine with.
	CA string `config:"ca"`
}

type authOptions struct {
	// A file with registry credentials, as written by `docker login`. If neither this nor `helper`
	// is set, the file of the agent's user is used.
	Config string `config:"config"`
	// Runs the credential helper `docker-credential-HELPER` for registries that are not in the
	// file.
	Helper string `config:"helper"`
}

type volumesOptions struct {
	// Allows tasks to mount host paths, and volumes with driver options. If unset, tasks can still
	// mount a `tmpfs`, and read `/etc/localtime`, `/etc/timezone` and `/usr/share/zoneinfo`. An
	// explicit `false` refuses those too, and the paths of `cluster node allow`.
	Enabled bool `config:"enabled"`
}

// gcOptions configures garbage collection.
type gcOptions struct {
	// Enables garbage collection of images that the agent pulled and that no container uses.
	Image bool `config:"image"`
	// How long an image is kept after its last container is removed.
	ImageDelay string `config:"image_delay"`
	// Containers are always removed with their tasks; `false` has no effect.
	Container bool            `config:"container"`
	Dangling  danglingOptions `config:"dangling_containers"`
}

type danglingOptions struct {
	// Removes containers that this node created and that no longer belong to a task.
	Enabled bool `config:"enabled"`
	// The interval between checks for dangling containers.
	Period string `config:"period"`
	// The minimum age of a container before it counts as dangling.
	CreationGrace string `config:"creation_grace"`
	// Logs dangling containers instead of removing them.
	DryRun bool `config:"dry_run"`
}

// modesOptions lists the namespace modes that tasks may use in addition to the isolated ones.
type modesOptions struct {
	// The values that tasks may use for `pid_mode`, such as `host`.
	Pid []string `config:"pid"`
	// The values that tasks may use for `ipc_mode`.
	Ipc []string `config:"ipc"`
	// The values that tasks may use for `uts_mode`.
	Uts []string `config:"uts"`
	// The values that tasks may use for `userns_mode`.
	Userns []string `config:"userns"`
}

// unsupportedPluginOptions are options of Nomad's docker plugin that are not supported yet.
var unsupportedPluginOptions = []string{
	"nvidia_runtime", "infra_image", "infra_image_pull_timeout", "volumes.selinuxlabel",
	"windows_allow_insecure_container_admin",
}

// defaultCaps are Docker's default capabilities.
var defaultCaps = slices.Sorted(slices.Values(append(containerpolicy.DefaultCaps(), "NET_RAW")))

// DefaultOptions returns the default plugin options.
func DefaultOptions() Options {
	return Options{
		AllowCaps:               containerpolicy.DefaultCaps(),
		AllowRuntimes:           []string{"runc", "nvidia"},
		PullActivityTimeout:     "2m",
		ContainerExistsAttempts: 5,
		GC: gcOptions{
			Image: true, ImageDelay: "3m", Container: true,
			Dangling: danglingOptions{Enabled: true, Period: "5m", CreationGrace: "5m"},
		},
	}
}

// labelNames are the valid values of extra_labels, which also accepts patterns ending in "*".
var labelNames = []string{"job_name", "job_id", "task_group_name", "task_name", "namespace", "node_name", "node_id"}

// DecodeOptions decodes the plugin options over the defaults. It also returns the options that were
// set but are not supported yet. Unknown options and wrong types are all reported in one error.
func DecodeOptions(from map[string]any) (Options, []string, error) {
	o := DefaultOptions()
	unsupported, err := driver.Decode(from, &o, unsupportedPluginOptions...)
	if err != nil {
		return Options{}, nil, err
	}
	o.refusals = explicitRefusals(from)
	if !o.GC.Container {
		unsupported = append(unsupported, "gc.container")
	}
	ignored, err := o.Logging.check()
	if err != nil {
		return Options{}, nil, err
	}
	unsupported = append(unsupported, ignored...)
	for name, value := range map[string]string{
		"image_pull_timeout": o.ImagePullTimeout, "pull_activity_timeout": o.PullActivityTimeout, "gc.image_delay": o.GC.ImageDelay,
		"gc.dangling_containers.period": o.GC.Dangling.Period, "gc.dangling_containers.creation_grace": o.GC.Dangling.CreationGrace,
	} {
		if _, err := parseDuration(value); err != nil {
			return Options{}, nil, fmt.Errorf("option %q must be a duration such as \"2m\", not %q", name, value)
		}
	}
	if o.Engine != "" && o.Engine != EngineDocker && o.Engine != EngineBuiltIn {
		return Options{}, nil, fmt.Errorf("option \"engine\" must be %q or %q, not %q", EngineDocker, EngineBuiltIn, o.Engine)
	}
	if err := o.validateRegistries(); err != nil {
		return Options{}, nil, err
	}
	for _, label := range o.ExtraLabels {
		if !slices.ContainsFunc(labelNames, func(name string) bool { return labelMatches(label, name) }) {
			return Options{}, nil, fmt.Errorf("option \"extra_labels\": unknown label %q (valid labels: %s)", label, strings.Join(labelNames, ", "))
		}
	}
	return o, unsupported, nil
}

func labelMatches(pattern, name string) bool {
	prefix, ok := strings.CutSuffix(pattern, "*")
	return pattern == name || ok && strings.HasPrefix(name, prefix)
}

// parseDuration parses a positive duration; "" is 0.
func parseDuration(text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	d, err := time.ParseDuration(text)
	if err == nil && d <= 0 {
		err = fmt.Errorf("duration %q is not positive", text)
	}
	return d, err
}

// capName normalizes a capability name to Docker's form.
func capName(c string) string { return strings.TrimPrefix(strings.ToUpper(c), "CAP_") }

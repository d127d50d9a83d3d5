// This file lists the Compose keys that are translated, and reports all others. A key that a later
// version of the Compose specification adds is therefore reported too.

package compose

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// keyTree is a set of key paths. A key without children covers everything below it, "*" is any name
// in a mapping, and lists are transparent.
type keyTree map[string]keyTree

func newKeyTree(paths string) keyTree {
	root := keyTree{}
	for path := range strings.FieldsSeq(paths) {
		at := root
		for key := range strings.SplitSeq(path, ".") {
			if at[key] == nil {
				at[key] = keyTree{}
			}
			at = at[key]
		}
	}
	return root
}

// The keys that are translated, or whose meaning holds without translation.
const (
	serviceKeys = `attach cap_add cap_drop cgroup command configs container_name cpu_period cpu_quota cpu_shares cpus depends_on devices
		dns dns_opt dns_search domainname entrypoint env_file environment expose extends extra_hosts gpus.capabilities gpus.count gpus.driver
		group_add healthcheck hostname image init ipc label_file labels links logging mac_address mem_limit mem_reservation network_mode
		oom_score_adj pid pids_limit platform ports privileged profiles pull_policy read_only restart runtime scale secrets security_opt
		shm_size stdin_open stop_grace_period stop_signal storage_opt sysctls tmpfs tty ulimits user userns_mode uts volumes_from working_dir
		post_start pre_stop external_links networks.*.aliases networks.*.ipv4_address networks.*.mac_address networks.*.use_service_name_alias
		build.additional_contexts build.args build.cache_from build.context build.dockerfile build.dockerfile_inline build.extra_hosts
		build.labels build.network build.no_cache build.pull build.secrets.source build.secrets.target build.shm_size build.ssh build.target
		deploy.endpoint_mode deploy.labels deploy.mode deploy.replicas deploy.placement deploy.restart_policy.condition
		deploy.restart_policy.delay deploy.restart_policy.max_attempts deploy.restart_policy.window
		deploy.resources.limits.cpus deploy.resources.limits.memory deploy.resources.limits.pids deploy.resources.reservations.cpus
		deploy.resources.reservations.memory deploy.resources.reservations.devices.capabilities deploy.resources.reservations.devices.count
		deploy.resources.reservations.devices.driver deploy.update_config.delay deploy.update_config.failure_action
		deploy.update_config.monitor deploy.update_config.order deploy.update_config.parallelism
		volumes.type volumes.source volumes.target volumes.read_only volumes.consistency volumes.tmpfs volumes.volume.nocopy
		volumes.volume.subpath volumes.bind.create_host_path volumes.bind.propagation volumes.bind.selinux`
	projectKeys = `name networks.*.name networks.*.external networks.*.internal networks.*.attachable networks.*.driver networks.*.ipam.config.subnet
		volumes.*.name volumes.*.external volumes.*.driver volumes.*.driver_opts
		secrets.*.name secrets.*.file secrets.*.environment secrets.*.content secrets.*.external
		configs.*.name configs.*.file configs.*.environment configs.*.content configs.*.external`
)

// keyAdvice says what to do about an unsupported key, by its last name.
var keyAdvice = map[string]string{
	"ipv6_address":        "use ipv4_address, or the service's name",
	"gateway":             "containers reach their node at host-gateway in extra_hosts",
	"ip_range":            "the cluster assigns all addresses except ipv4_address",
	"enable_ipv6":         "see `cluster operator network status`",
	"memswap_limit":       "mem_limit also limits swap",
	"rollback_config":     "a rollback follows update_config",
	"max_failure_ratio":   "an update stops at the first replica that does not become healthy",
	"develop":             "run `cluster up --build` after a change",
	"cpuset":              "use cpus",
	"device_ids":          "use count",
	"device_cgroup_rules": "list the devices, or their directory, in devices",
	"platforms":           "the image is built for the nodes' architecture, or for platform",
	"pre_start":           "use a service that this one depends on with service_completed_successfully", // only without the CLI's loader
	"jobs":                "write a periodic or batch job file",
	"use_api_socket":      "mount /var/run/docker.sock",
}

// requiredKeys are unsupported keys that a service cannot work without.
var requiredKeys = []string{"provider", "models", "pre_start", "use_api_socket", "credential_spec"}

func (t *translator) checkProjectKeys() {
	top := *t.Project
	top.Services = nil
	top.Networks = maps.Clone(top.Networks)
	maps.DeleteFunc(top.Networks, func(_ string, n types.NetworkConfig) bool { return isMacvlan(n) })
	for name, n := range top.Networks {
		if n.Ipam.Driver == "default" {
			n.Ipam.Driver = ""
			top.Networks[name] = n
		}
	}
	t.checkKeys(&top, projectKeys, nil)
	t.readExtension(nil, t.Project.Extensions)
	for _, name := range sortedKeys(t.Project.Volumes) {
		t.volumeExtension(name)
	}
	for _, name := range sortedKeys(t.Project.Networks) {
		n := t.Project.Networks[name]
		if isMacvlan(n) {
			t.checkMacvlan(name)
			continue
		}
		t.checkAddresses(name)
		if !isPrivate(n) {
			t.warn([]string{"networks", name, "driver"}, "%q has no effect, and the network is a private one: to be on the LAN, use macvlan, ports or network_mode: host", n.Driver)
		}
	}
}

func (t *translator) checkServiceKeys(s types.ServiceConfig) {
	t.checkKeys(s, serviceKeys, serviceKey(s.Name))
	ignored := func(set bool, key, reason string) {
		if set {
			t.warn(serviceKey(s.Name, strings.Split(key, ".")...), "has no effect %s", reason)
		}
	}
	deploy := cmp.Or(s.Deploy, &types.DeployConfig{})
	ignored(s.Build != nil && len(s.Build.CacheFrom) > 0, "build.cache_from", "when a node builds the image: nodes use their own cache")
	ignored(s.CPUPeriod != 0 && s.CPUQuota <= 0, "cpu_period", "without cpu_quota: set both, or use cpus")
	ignored(s.NetworkMode == "none" && len(s.Ports) > 0, "ports", "with network_mode: none: remove it")
	ignored(slices.ContainsFunc(sortedKeys(deploy.Labels), func(key string) bool { return !isTraefikLabel(key) }), "deploy.labels", "except for Traefik's labels: remove the others")
	ignored(deploy.UpdateConfig != nil && t.networkOwner(s).Name != s.Name, "deploy.update_config", "in a service that shares another's network: set it there")
	ignored(!slices.Contains([]string{"", "vip", "dnsrr"}, deploy.EndpointMode), "deploy.endpoint_mode", "with this value: use vip or dnsrr")
	ignored(deploy.EndpointMode == "dnsrr" && s.NetworkMode != "" && !onDefaultBridge(s), "deploy.endpoint_mode", "with this network_mode, in which the service has no name: remove it")
	const gpuOnly = "except for gpu: the service gets a GPU, and NVIDIA_DRIVER_CAPABILITIES in environment selects its features"
	ignored(hasOtherCapability(s.Gpus), "gpus.capabilities", gpuOnly)
	if r := deploy.Resources.Reservations; r != nil {
		ignored(hasOtherCapability(r.Devices), "deploy.resources.reservations.devices.capabilities", gpuOnly)
	}
	for _, name := range sortedKeys(s.DependsOn) {
		_, disabled := t.Project.DisabledServices[name]
		if disabled && s.DependsOn[name].Required {
			t.warn(serviceKey(s.Name, "depends_on", name), "has no effect, because that service is not enabled: activate its profile")
		}
	}
}

func hasOtherCapability(requests []types.DeviceRequest) bool {
	return slices.ContainsFunc(requests, func(r types.DeviceRequest) bool {
		return slices.ContainsFunc(r.Capabilities, func(name string) bool { return name != "gpu" })
	})
}

// checkKeys reports the keys of value that are set and not listed in supported.
func (t *translator) checkKeys(value any, supported string, at []string) {
	var tree any
	text, err := json.Marshal(value)
	if err == nil {
		err = json.Unmarshal(text, &tree)
	}
	if err != nil {
		t.fail(at, "%v", err)
	}
	t.walkKeys(tree, newKeyTree(supported), at)
}

func (t *translator) walkKeys(value any, supported keyTree, at []string) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			t.walkKeys(item, supported, at)
		}
	case map[string]any:
		for _, name := range sortedKeys(value) {
			key := append(slices.Clone(at), name)
			below, known := supported[name]
			if supported["*"] != nil {
				below, known = supported["*"], true
			}
			switch {
			case len(below) > 0:
				t.walkKeys(value[name], below, key)
			case known, isEmpty(value[name]), strings.HasPrefix(name, "x-"):
			case slices.Contains(requiredKeys, name):
				t.fail(key, "is not supported: %s", cmp.Or(keyAdvice[name], "remove it"))
			default:
				t.warn(key, "has no effect: %s", cmp.Or(keyAdvice[name], "remove it"))
			}
		}
	}
}

func isEmpty(value any) bool {
	object, isObject := value.(map[string]any)
	return value == nil || isObject && !slices.ContainsFunc(slices.Collect(maps.Values(object)), func(v any) bool { return !isEmpty(v) })
}

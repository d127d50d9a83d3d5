// This file finds what a job asks for beyond its own containers. It reads the job as submitted, so a value
// that a node interpolates counts as the most permissive one.

package projects

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/internal/policy/hostaccess"
	"github.com/cluster/cluster/server/api"
)

// need is a setting that requires an opt-in.
type need struct {
	optIn api.ProjectOptIn
	what  string // such as `task "web" sets privileged`
}

// containerOptions are the options of container drivers that stay inside the container, whatever their
// value. Any other one needs an opt-in unless containerNeed accepts its value, so that a new option is
// refused until it is classified.
var containerOptions = strings.Fields(`image command args entrypoint unset_env container_name ports port_map mac_address hostname
	dns_servers dns_search_domains dns_options extra_hosts auth auth_soft_fail force_pull image_pull_timeout cap_drop
	cpu_hard_limit cpu_cfs_period cpu_limit memory_hard_limit pids_limit shm_size oom_score_adj ulimit sysctl storage_opt
	readonly_rootfs init tty interactive attach work_dir labels group_add run_as_group run_as_non_root healthchecks logging
	container_exists_attempts cpuset_cpus
	working_dir dns tmpfs static_mac arch os variant memory_reservation memory_swap memory_swappiness cwd host_dns seccomp`)

// hostAccessOptIns maps the options that package hostaccess finds.
var hostAccessOptIns = map[string]api.ProjectOptIn{"devices": api.OptInDevices, "logging": api.OptInHostPaths, "user": api.OptInPrivileged,
	"cap_add": api.OptInCapabilities, "pid_mode": api.OptInHostNamespaces, "ipc_mode": api.OptInHostNamespaces}

// jobNeeds returns the opt-ins that a job's own text needs.
func jobNeeds(job *cluster.Job) (needs []need) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, n := range g.Networks {
			if len(n.Macvlans) > 0 || strings.HasPrefix(n.Mode, "cni/") {
				needs = append(needs, need{api.OptInMacvlan, fmt.Sprintf("group %q joins a network of the host", g.Name)})
			}
		}
		for k := range g.Tasks {
			needs = append(needs, taskNeeds(&g.Tasks[k])...)
		}
	}
	return needs
}

func taskNeeds(t *cluster.Task) (needs []need) {
	add := func(optIn api.ProjectOptIn, format string, args ...any) {
		needs = append(needs, need{optIn, fmt.Sprintf("task %q ", t.Name) + fmt.Sprintf(format, args...)})
	}
	switch {
	case t.Driver == "raw_exec":
		add(api.OptInRawExec, "uses the driver raw_exec")
	case t.HasImage():
		for _, option := range slices.Sorted(maps.Keys(t.Config)) {
			for _, value := range hostaccess.Elements(t.Config[option]) {
				if optIn := containerNeed(strings.ToLower(option), value); optIn != "" {
					add(optIn, "sets %s to %.100s", option, describe(value))
				}
			}
		}
	case t.Driver != "wait":
		add(api.OptInExec, "uses the driver %.40q, which runs on the host", t.Driver)
		if t.Config["unveil"] != nil {
			add(api.OptInHostPaths, "sets unveil")
		}
	}
	for _, u := range hostaccess.OfTask(t) {
		add(hostAccessOptIns[u.Option], "sets %s to %.100q", u.Option, u.Value)
	}
	if len(t.Resources.Devices) > 0 {
		add(api.OptInDevices, "reserves a device")
	}
	for _, m := range t.VolumeMounts {
		if m.PropagationMode == "bidirectional" {
			add(api.OptInPrivileged, "propagates its mounts to the host")
		}
	}
	return needs
}

func describe(value any) string {
	if block, ok := value.(map[string]any); ok {
		for _, key := range []string{"source", "host_path"} {
			if block[key] != nil {
				return describe(block[key])
			}
		}
	}
	if text, ok := value.(string); ok {
		return fmt.Sprintf("%q", text)
	}
	return fmt.Sprint(value)
}

// containerNeed returns the opt-in for one value of a container's option, or "".
func containerNeed(option string, value any) api.ProjectOptIn {
	text := fmt.Sprint(value)
	unless := func(optIn api.ProjectOptIn, harmless ...string) api.ProjectOptIn {
		if text == "" || text == "false" || slices.Contains(harmless, text) {
			return ""
		}
		return optIn
	}
	switch option {
	case "cap_add":
		if len(containerpolicy.MissingCaps(containerpolicy.DefaultCaps(), []string{text})) == 0 {
			return ""
		}
		return api.OptInCapabilities
	case "security_opt":
		return unless(api.OptInSecurityOpt, "no-new-privileges", "no-new-privileges:true", "no-new-privileges=true")
	case "apparmor_profile", "selinux_opts", "seccomp_profile", "runtime":
		return unless(api.OptInSecurityOpt)
	case "network_mode":
		return unless(api.OptInHostNamespaces, "bridge", "default", "none")
	case "pid_mode", "ipc_mode", "uts_mode", "userns_mode", "userns", "cgroupns", "host_network":
		return unless(api.OptInHostNamespaces, "private", "shareable", "none")
	case "devices":
		return api.OptInDevices
	case "load": // the archive can replace any tag in the node's Docker Engine
		return unless(api.OptInOtherProjects)
	case "volume_driver":
		return unless(api.OptInDriverOpts)
	case "volumes":
		parts := strings.SplitN(text, ":", 3)
		return bindNeed(parts[0], strings.Split(strings.Join(parts[min(2, len(parts)):], ""), ","))
	case "mount", "mounts":
		return mountNeed(value)
	}
	if slices.Contains(containerOptions, option) {
		return ""
	}
	return unless(api.OptInPrivileged)
}

// ownDirectories are the references that name a directory of the allocation.
var ownDirectories = []string{"${NOMAD_TASK_DIR}", "${NOMAD_SECRETS_DIR}", "${NOMAD_ALLOC_DIR}"}

// bindNeed returns "" for a source in the allocation, or for the host's time zone. The node follows links.
func bindNeed(source string, modes []string) api.ProjectOptIn {
	for _, dir := range ownDirectories {
		if rest, ok := strings.CutPrefix(source, dir); ok && (rest == "" || rest[0] == '/') {
			source = "local" + rest
		}
	}
	clean := path.Clean(source)
	inAllocation := !path.IsAbs(clean) && (clean != ".." && !strings.HasPrefix(clean, "../") || clean == "../alloc" || strings.HasPrefix(clean, "../alloc/"))
	if !strings.Contains(source, "$") && (inAllocation || containerpolicy.IsTimeZoneMount(source, modes)) {
		return ""
	}
	return api.OptInHostPaths
}

func mountNeed(value any) api.ProjectOptIn {
	block, ok := value.(map[string]any)
	if !ok {
		return api.OptInHostPaths
	}
	m := map[string]string{}
	for key, v := range block {
		if _, repeated := m[strings.ToLower(key)]; repeated {
			return api.OptInHostPaths
		}
		if v != nil {
			m[strings.ToLower(key)] = fmt.Sprint(v)
		}
	}
	switch {
	case m["type"] == "tmpfs":
		return ""
	case m["type"] == "bind":
		modes := []string{"rw"}
		if m["readonly"] == "true" && m["options"]+m["bind_options"] == "" {
			modes = []string{"ro"}
		}
		return bindNeed(m["source"], modes)
	case m["type"] != "" && m["type"] != "volume":
		return api.OptInHostPaths
	case m["source"] != "" || strings.Contains(strings.ToLower(m["volume_options"]), "driver_config"):
		return api.OptInDriverOpts // all namespaces share a node's named volumes
	}
	return ""
}

// This file translates a service's container options and resources.

package compose

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// What a service reserves on its node unless it sets a reservation.
const (
	DefaultMemoryMB = 64
	DefaultCPUMHz   = 50
)

const (
	// mhzPerCPU converts a CPU reservation. Nodes count their capacity in MHz.
	mhzPerCPU = 1000
	// Docker's default grace period, and the default limit of nodes.
	defaultStopTimeout = 10 * time.Second
	maxStopTimeout     = 30 * time.Second
)

// taskBuilder translates one service.
type taskBuilder struct {
	*jobBuilder
	service      types.ServiceConfig
	task, config *hclblock.Block
	binds        []string // the volumes option
	usesSecret   bool     // a setting refers to the secret block
	mountsVolume bool     // it has a volume_mount block
}

func (b *jobBuilder) task(s types.ServiceConfig) *hclblock.Block {
	t := &taskBuilder{jobBuilder: b, service: s, task: new(hclblock.Block).Block("task", s.Name)}
	t.task.Put("driver", "docker").Set("user", s.User).Set("kill_signal", s.StopSignal)
	stopTimeout := defaultStopTimeout
	if s.StopGracePeriod != nil {
		stopTimeout = duration(s.StopGracePeriod)
	}
	if stopTimeout > maxStopTimeout {
		t.warn(t.key("stop_grace_period"), "nodes wait at most %s, unless their configuration has client { max_kill_timeout = %q }", maxStopTimeout, stopTimeout)
	}
	t.task.Put("kill_timeout", stopTimeout)
	t.config = t.task.Block("config")
	t.image()
	t.process()
	t.nameContainer()
	t.isolation()
	t.resolver()
	t.resources()
	t.healthcheck()
	t.logging()
	t.mounts()
	t.secretFiles()
	t.config.Set("volumes", t.binds)
	t.environment()
	t.unsetEnvironment()
	t.hooks("post_start", s.PostStart)
	t.hooks("pre_stop", s.PreStop)
	t.backupActions()
	if t.usesSecret {
		t.task.Block("secret", secretBlock).Put("provider", "nomad").Put("path", t.job.Variable)
	}
	b.restart(t.task, s)
	return t.task
}

func (t *taskBuilder) key(key ...string) []string { return serviceKey(t.service.Name, key...) }

// ImageName returns the service's image, or else the name that Compose gives to its build.
func ImageName(project string, s types.ServiceConfig) string {
	if s.Image != "" {
		return s.Image
	}
	return dnsLabel(project + "-" + s.Name)
}

func (t *taskBuilder) image() {
	name := ImageName(t.Project.Name, t.service)
	resolved := t.Record.Images[name]
	t.config.Put("image", cmp.Or(resolved.Reference, name))
	if resolved.Content != "" {
		t.task.Put("meta", map[string]string{project.MetaImage: resolved.Content})
	}
	switch t.service.PullPolicy {
	case "", types.PullPolicyMissing, types.PullPolicyAlways, types.PullPolicyBuild:
	default:
		t.warn(t.key("pull_policy"), "%q has no effect: nodes pull an image that they lack, and `cluster compose pull` updates it", t.service.PullPolicy)
	}
}

func (t *taskBuilder) process() {
	s := t.service
	if s.Entrypoint != nil && len(s.Entrypoint) == 0 {
		t.config.Put("entrypoint", []string{""})
	}
	t.config.Set("entrypoint", t.arguments("entrypoint", s.Entrypoint)).Set("args", t.arguments("command", s.Command))
	t.config.Set("work_dir", s.WorkingDir).Set("tty", s.Tty).Set("interactive", s.StdinOpen).Set("init", s.Init != nil && *s.Init)
	t.config.Set("attach", t.oneOff != nil && t.oneOff.Attach)
	labels := maps.Clone(s.Labels)
	maps.DeleteFunc(labels, func(key, _ string) bool { return isTraefikLabel(key) && !t.ownTraefik })
	values := map[string]hclblock.Expression{}
	for _, key := range sortedKeys(labels) {
		values[key] = t.value(t.Literals[key+"="+labels[key]] || labels[key] == "", "label."+key, labels[key])
	}
	t.config.Set("labels", values)
}

// unsetEnvironment removes the image's variables that the service names without a value. The others
// are left out, because not every node has the option.
func (t *taskBuilder) unsetEnvironment() {
	var names []string
	for _, name := range t.Record.Images[ImageName(t.Project.Name, t.service)].Env {
		if value, named := t.service.Environment[name]; named && value == nil {
			names = append(names, name)
		}
	}
	t.config.Set("unset_env", names)
}

func (t *taskBuilder) isolation() {
	s := t.service
	t.config.Set("privileged", s.Privileged).Set("readonly_rootfs", s.ReadOnly).Set("runtime", s.Runtime)
	t.config.Set("cap_add", capabilities(s.CapAdd)).Set("cap_drop", capabilities(s.CapDrop)).Set("group_add", s.GroupAdd)
	t.config.Set("security_opt", t.securityOptions())
	for _, namespace := range [][3]string{{"pid", "pid_mode", s.Pid}, {"ipc", "ipc_mode", s.Ipc}, {"uts", "uts_mode", s.Uts},
		{"userns_mode", "userns_mode", s.UserNSMode}, {"cgroup", "cgroupns", s.Cgroup}} {
		switch mode := namespace[2]; {
		case strings.Contains(mode, ":"):
			t.fail(t.key(namespace[0]), "sharing this namespace with another container is not supported: use host, or remove it")
		case mode != "shareable":
			t.config.Set(namespace[1], mode)
		}
	}
	sysctls := maps.Collect(maps.All(s.Sysctls))
	if s.DomainName != "" {
		sysctls["kernel.domainname"] = s.DomainName
	}
	limits := map[string]string{}
	for name, u := range s.Ulimits {
		limits[name] = fmt.Sprintf("%d:%d", cmp.Or(u.Single, u.Soft), cmp.Or(u.Single, u.Hard))
	}
	t.config.Set("sysctl", sysctls).Set("ulimit", limits).Set("storage_opt", s.StorageOpt)
	for _, d := range s.Devices {
		if !strings.HasPrefix(d.Source, "/") {
			t.fail(t.key("devices", d.Source), "CDI device names are not supported: use the device's path, or gpus")
		}
		t.config.Block("devices").Put("host_path", d.Source).Set("container_path", d.Target).Set("cgroup_permissions", d.Permissions)
	}
}

func capabilities(names []string) (all []string) {
	for _, name := range names {
		all = append(all, strings.TrimPrefix(strings.ToLower(name), "cap_"))
	}
	return all
}

// securityOptions replaces the path of a seccomp profile with its content, as Docker's CLI does.
func (t *taskBuilder) securityOptions() (all []string) {
	for _, option := range t.service.SecurityOpt {
		name, file, _ := strings.Cut(strings.Replace(option, ":", "=", 1), "=")
		if name == "seccomp" && file != "unconfined" && file != "builtin" {
			profile, err := t.Files.Read(file)
			if err != nil {
				t.fail(t.key("security_opt", option), "read the seccomp profile: %w", err)
			}
			option = "seccomp=" + string(profile)
		}
		all = append(all, option)
	}
	return all
}

func (t *taskBuilder) resources() {
	s := t.service
	var limits, reservations types.Resource
	if s.Deploy != nil && s.Deploy.Resources.Limits != nil {
		limits = *s.Deploy.Resources.Limits
	}
	if s.Deploy != nil && s.Deploy.Resources.Reservations != nil {
		reservations = *s.Deploy.Resources.Reservations
	}
	limit, reserved := megabytes(cmp.Or(limits.MemoryBytes, s.MemLimit)), megabytes(cmp.Or(reservations.MemoryBytes, s.MemReservation))
	if limit > 0 && reserved == 0 {
		t.job.MemoryLimits = append(t.job.MemoryLimits, s.Name)
		if slices.Contains(t.Record.UnreservedLimits, s.Name) {
			reserved = min(limit, DefaultMemoryMB)
		}
	}
	switch {
	case limit == 0:
		t.config.Put("memory_hard_limit", -1)
	case reserved > limit:
		t.fail(t.key("mem_reservation"), "the reservation of %d MB exceeds the limit of %d MB: lower it", reserved, limit)
	case reserved > 0 && reserved < limit:
		t.config.Put("memory_hard_limit", limit)
	}
	cpus := cmp.Or(float64(limits.NanoCPUs), float64(s.CPUS))
	if cpus == 0 && s.CPUQuota > 0 {
		cpus = float64(s.CPUQuota) / float64(cmp.Or(s.CPUPeriod, 100_000))
	}
	t.config.Set("cpu_limit", cpus).Set("pids_limit", max(cmp.Or(limits.Pids, s.PidsLimit), 0))
	t.config.Set("shm_size", int64(s.ShmSize)).Set("oom_score_adj", s.OomScoreAdj)

	mhz := int64(math.Round(float64(reservations.NanoCPUs) * mhzPerCPU))
	resources := t.task.Block("resources").Put("cpu", max(cmp.Or(mhz, DefaultCPUMHz*cmp.Or(s.CPUShares, 1024)/1024), 1))
	resources.Put("memory", cmp.Or(reserved, limit, DefaultMemoryMB))
	for _, request := range slices.Concat(reservations.Devices, s.Gpus) {
		if request.Count < 0 {
			t.warn(t.key("deploy"), "the service gets one GPU, not all: set count to a number")
		}
		name := "gpu"
		if request.Driver != "" && request.Driver != "cdi" {
			name = request.Driver + "/gpu"
		}
		resources.Block("device", name).Put("count", max(int(request.Count), len(request.IDs), 1))
	}
}

// minMemoryMB is the smallest reservation that a task can have.
const minMemoryMB = 10

// megabytes rounds a memory size up. It returns 0 for an unset or unlimited one.
func megabytes(size types.UnitBytes) int64 {
	if size <= 0 {
		return 0
	}
	return max((int64(size)-1)>>20+1, minMemoryMB)
}

func (t *taskBuilder) healthcheck() {
	h := t.service.HealthCheck
	if h == nil {
		return
	}
	check := t.config.OptionalBlock("healthchecks")
	if h.Disable || len(h.Test) > 0 && h.Test[0] == "NONE" {
		check.Put("disable", true)
		return
	}
	if len(h.Test) > 0 {
		check.Put("test", append([]hclblock.Expression{hclblock.Quote(h.Test[0])}, t.arguments("healthcheck", h.Test[1:])...))
	}
	check.Set("interval", duration(h.Interval)).Set("timeout", duration(h.Timeout))
	if h.Retries != nil {
		check.Set("retries", *h.Retries)
	}
	check.Set("start_period", duration(h.StartPeriod)).Set("start_interval", duration(h.StartInterval))
}

func (t *taskBuilder) logging() {
	l := t.service.Logging
	if l == nil {
		return
	}
	options := map[string]hclblock.Expression{}
	var sizeMB, count int64
	rotates := l.Driver == "" || l.Driver == "json-file" || l.Driver == "local"
	for _, name := range sortedKeys(l.Options) {
		value := l.Options[name]
		var size types.UnitBytes
		files, err := strconv.ParseInt(value, 10, 32)
		switch {
		case name == "max-size" && size.DecodeMapstructure(value) == nil && size > 0:
			sizeMB = (int64(size)-1)>>20 + 1
		case name == "max-file" && err == nil && files > 0:
			count = files
		case rotates:
			t.warn(t.key("logging", "options", name), "has no effect: only a positive max-size and max-file apply")
		default:
			options[name] = t.value(t.Literals[name+"="+value], "logging."+name, value)
		}
	}
	if sizeMB > 0 { // Docker ignores max-file without it
		count = max(count, 1)
		t.task.Block("logs").Put("max_files", count).Put("max_file_size", sizeMB)
		t.logMB += count * sizeMB
	}
	if !rotates {
		t.config.Block("logging").Put("type", l.Driver).Set("config", options)
	}
}

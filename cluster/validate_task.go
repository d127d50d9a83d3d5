// This file validates tasks.

package cluster

import (
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/internal/policy/backupaction"
)

func (v *validator) task(at Path, g *TaskGroup, t *Task) {
	v.name(at, "task name", t.Name)
	v.check(!strings.ContainsAny(t.Name, "/\\\x00") && t.Name != "." && t.Name != "..", at, "Task name cannot include slashes or be a dot: %s; it is used as a directory name", quote(t.Name))
	v.check(t.Name != "alloc", at, `Task name cannot be "alloc": the name is reserved for the shared directory`)
	v.check(t.Driver != "", at, `Missing task driver, such as driver = "docker"`)
	v.maxLength(at.Field("driver"), "driver", t.Driver)
	if near := Nearest(t.Driver, knownDrivers); t.Driver != "" && !slices.Contains(knownDrivers, t.Driver) && near != "" {
		v.warn(true, at.Field("driver"), "driver %s is not a standard driver; did you mean %q? The task only runs on nodes that have this driver", quote(t.Driver), near)
	}
	v.maxLength(at.Field("user"), "user", t.User)
	v.check(t.KillTimeout >= 0, at.Field("kill_timeout"), "KillTimeout must be a positive value, got %s", t.KillTimeout)
	v.check(t.GracePeriod >= 0 && t.GracePeriod <= maxGracePeriod, at.Field("grace_period"), "grace_period must be between 0 and %s, got %s", maxGracePeriod, t.GracePeriod)
	v.signal(at.Field("kill_signal"), t.KillSignal)
	v.delay(at, t.ShutdownDelay)
	v.environment(at.Field("env"), t.Env)
	v.constraints(at, t.Constraints, false)
	v.affinities(at, t.Affinities)
	if t.RestartPolicy != g.RestartPolicy { // the group's policy is reported at the group
		v.restart(at.Field("restart"), &t.RestartPolicy, false)
	}
	v.resources(at.Field("resources"), &t.Resources)
	v.logs(at.Field("logs"), g, t.LogConfig)
	v.lifecycle(at.Field("lifecycle"), t.Lifecycle)
	v.schedule(at.Field("schedule"), t.Schedule)
	v.actions(at, t.Actions)
	if t.Action(backupaction.Dump) != nil {
		v.warn(len(g.WrittenVolumes(t)) > 1, at, "the action backup-dump has no effect, because the task writes to several "+
			"persistent volumes, so their files are backed up instead: mount all but one read-only")
		v.warn(t.Action(backupaction.Load) == nil, at, "the task has no action backup-load, so its dumps can only be downloaded: add one")
	}
	v.hooks(at, "post_start", g, t, t.PostStart)
	v.hooks(at, "pre_stop", g, t, t.PreStop)
	v.probes(at, g, t)
	v.anonymousVolumes(at.Field("anonymous_volumes"), g, t)
	v.artifacts(at, t.Artifacts)
	v.templates(at, t.Templates, t.HasImage())
	v.volumeMounts(at, g, t.VolumeMounts, t.HasImage())
	v.csiPlugin(at.Field("csi_plugin"), t.CSIPluginConfig)
	v.hiddenByVolumes(at, t)
	v.identities(at, t)
	v.secrets(at, t)
	v.taskNetwork(at.Field("config"), g, t)
	v.taskScaling(at, t)
}

// imageDrivers run containers from an image, each with a private file system.
var imageDrivers = []string{"docker", "podman", "containerd-driver"}

// HasImage reports whether the task runs a container image.
func (t *Task) HasImage() bool { return slices.Contains(imageDrivers, t.Driver) }

// knownDrivers are the drivers that real job files use. A node can have others.
var knownDrivers = []string{"docker", "raw_exec", "wait", "build", "exec", "exec2", "java", "qemu", "podman", "containerd-driver", "mock_driver", "lxc", "nix", "nix2", "pot", "virt"}

func (v *validator) environment(at Path, env map[string]string) {
	for _, name := range slices.Sorted(maps.Keys(env)) {
		v.check(name != "" && !strings.ContainsAny(name, "=\x00"), at, `Environment variable name %s is empty or contains "="`, quote(name))
		v.check(!strings.Contains(env[name], "\x00"), at, "The value of environment variable %s contains a NUL", quote(name))
	}
}

// signal warns about an unknown signal. Such a job is valid but cannot run; see UnknownSignals.
func (v *validator) signal(at Path, name string) {
	if name == "" || strings.Contains(name, "${") {
		return
	}
	if _, err := SignalNumber(name); err != nil {
		v.warn(true, at, "%v", err)
		v.signals = append(v.signals, v.warnings[len(v.warnings)-1])
	}
}

// maxResourceValue exceeds any resource of any host.
const maxResourceValue = 1 << 30

func (v *validator) resources(at Path, r *Resources) {
	v.check(r.CPU >= 1 || r.Cores > 0, at.Field("cpu"), "minimum CPU value is 1; got %d", r.CPU)
	v.check(r.CPU == 0 || r.Cores == 0, at.Field("cores"), "Task can only ask for 'cpu' or 'cores' resource, not both; remove one")
	v.check(r.Cores >= 0, at.Field("cores"), "Cores cannot be negative; got %d", r.Cores)
	v.check(r.MemoryMB >= 10, at.Field("memory"), "minimum MemoryMB value is 10; got %d", r.MemoryMB)
	v.check(r.MemoryMaxMB == 0 || r.MemoryMaxMB == -1 || r.MemoryMaxMB >= r.MemoryMB, at.Field("memory_max"),
		"MemoryMaxMB value (%d) should be larger than MemoryMB value (%d), or -1 for no limit", r.MemoryMaxMB, r.MemoryMB)
	v.check(r.SecretsMB >= 0 && r.SecretsMB <= max(r.MemoryMB, 0), at.Field("secrets"), "SecretsMB value (%d) counts toward memory and must be between 0 and %d", r.SecretsMB, r.MemoryMB)
	v.check(r.CPU <= maxResourceValue, at.Field("cpu"), "CPU value %d is too large; the unit is MHz", r.CPU)
	v.check(r.Cores <= maxResourceValue, at.Field("cores"), "Cores value %d is too large", r.Cores)
	v.check(r.MemoryMB <= maxResourceValue, at.Field("memory"), "MemoryMB value %d is too large; the unit is MB", r.MemoryMB)
	v.check(r.MemoryMaxMB <= maxResourceValue, at.Field("memory_max"), "MemoryMaxMB value %d is too large; the unit is MB", r.MemoryMaxMB)
	for i := range r.Devices {
		d := &r.Devices[i]
		path := at.Label("device", d.Name)
		v.name(path, "device name", d.Name)
		v.check(strings.Count(d.Name, "/") <= 2, path, "The device name %s has too many parts; use type, vendor/type or vendor/type/model", quote(d.Name))
		v.check(d.Count >= 0 && d.Count <= maxResourceValue, path.Field("count"), "Device count %d is out of range", d.Count)
		v.warn(d.Count == 0, path.Field("count"), "count = 0 requests no device")
		v.constraints(path, d.Constraints, false)
		v.affinities(path, d.Affinities)
	}
	if r.NUMA != nil {
		v.numa(at.Field("numa"), r)
	}
}

func (v *validator) numa(at Path, r *Resources) {
	for i, name := range r.NUMA.Devices {
		v.check(slices.ContainsFunc(r.Devices, func(d RequestedDevice) bool { return d.Name == name }), at.Field("devices"), "numa device %s not requested as task resource", quote(name))
		v.check(!slices.Contains(r.NUMA.Devices[:i], name), at.Field("devices"), "numa device %s is listed twice", quote(name))
	}
	v.warn(r.NUMA.Affinity != "none" && r.Cores == 0, at, "NUMA affinity only applies to reserved cores: set cores instead of cpu")
}

func (v *validator) logs(at Path, g *TaskGroup, l LogConfig) {
	v.check(l.MaxFiles >= 1, at.Field("max_files"), "minimum number of files is 1; got %d", l.MaxFiles)
	v.check(l.MaxFileSizeMB >= 1, at.Field("max_file_size"), "minimum file size is 1MB; got %d", l.MaxFileSizeMB)
	if l.MaxFiles < 1 || l.MaxFileSizeMB < 1 || l.Disabled {
		return
	}
	fits := l.MaxFileSizeMB < g.EphemeralDisk.SizeMB && l.MaxFiles <= (g.EphemeralDisk.SizeMB-1)/l.MaxFileSizeMB
	v.check(fits, at, "log storage (%d files of %d MB) must be less than requested disk capacity (%d MB); increase ephemeral_disk or keep fewer files", l.MaxFiles, l.MaxFileSizeMB, g.EphemeralDisk.SizeMB)
}

func (v *validator) lifecycle(at Path, l *Lifecycle) {
	if l == nil {
		return
	}
	v.check(l.Hook != "", at, `no lifecycle hook provided; set hook = "prestart", "poststart" or "poststop"`)
	v.check(!l.WaitForHealthy || l.Hook == HookPoststart, at.Field("wait_for_healthy"), `wait_for_healthy needs hook = "poststart"`)
	v.check(l.Order >= 0, at.Field("order"), "order cannot be negative, got %d", l.Order)
	v.check(l.Order == 0 || l.Hook == HookPrestart, at.Field("order"), `order needs hook = "prestart"`)
	v.warn(l.Hook == HookPoststop && l.Sidecar, at.Field("sidecar"), "sidecar has no effect on a poststop task, which runs after the main tasks")
}

func (v *validator) schedule(at Path, s *TaskSchedule) {
	if s == nil {
		return
	}
	_, err := s.window()
	v.check(err == nil, at, "Invalid schedule: %v", err)
}

func (v *validator) actions(at Path, actions []Action) {
	seen := map[string]bool{}
	for _, a := range actions {
		path := at.Label("action", a.Name)
		v.check(a.Name != "" && utf8.RuneCountInString(a.Name) <= 128 && !strings.ContainsAny(a.Name, "\x00\t\n\f\r "), path, "Action name %s must be 1 to 128 characters without spaces", quote(a.Name))
		v.check(!seen[a.Name], path, "Action %s redefined in the task; give each action a unique name", quote(a.Name))
		seen[a.Name] = true
		v.check(a.Command != "", path, "Action %s has no command; set command", quote(a.Name))
	}
}

// identities checks the task's default and named identities.
func (v *validator) identities(at Path, t *Task) {
	if t.Identity != nil {
		v.identity(at.Field("identity"), t.Identity)
		v.check(t.Identity.TTL == 0, at.Field("identity").Field("ttl"), "ttl for default identity not yet supported; give the identity a name")
	}
	own := t.defaultIdentities()
	v.check(len(own) == 0, at, `The task has %d default identities (unnamed or named %q); keep one and name the others`, len(own), DefaultIdentity)
	seen := map[string]bool{}
	for i := range t.Identities {
		if slices.Contains(own, i) {
			continue
		}
		w := &t.Identities[i]
		path := at.Label("identity", w.Name)
		v.identity(path, w)
		v.check(IsName(w.Name, "_-"), path, "invalid identity name %s: use at most 128 letters, digits, dashes and underscores", quote(w.Name))
		v.warn(seen[w.Name], path, "the task has two identities named %s; the last one is used", quote(w.Name))
		seen[w.Name] = true
		v.warn(len(w.Audience) == 0, path, "identities without an audience are insecure: set aud")
		v.warn(w.TTL == 0, path, "identities without an expiration are insecure: set ttl")
	}
}

func (v *validator) identity(at Path, w *WorkloadIdentity) {
	v.check(!slices.Contains(w.Audience, ""), at.Field("aud"), "an empty string is an invalid audience")
	v.check(w.TTL >= 0, at.Field("ttl"), "ttl must be >= 0, got %s", w.TTL)
	v.check(w.ChangeMode != "signal" || w.ChangeSignal != "", at, `change_signal must be specified when using change_mode = "signal"`)
	v.check(w.ChangeMode == "signal" || w.ChangeSignal == "", at.Field("change_signal"), `change_signal = %s requires change_mode = "signal"`, quote(w.ChangeSignal))
	v.signal(at.Field("change_signal"), w.ChangeSignal)
	v.check(w.Filepath == "" || w.File, at.Field("filepath"), "file parameter must be true in order to specify filepath")
	v.check(!escapes("task", w.Filepath), at.Field("filepath"), "filepath %s escapes the allocation directory", quote(w.Filepath))
}

// secrets checks a task's secret and vault blocks.
func (v *validator) secrets(at Path, t *Task) {
	seen := map[string]bool{}
	for i := range t.Secrets {
		s := &t.Secrets[i]
		path := at.Label("secret", s.Name)
		v.check(IsName(s.Name, "_"), path, "Secret name %s must be 1 to 128 letters, digits and underscores", quote(s.Name))
		v.check(!seen[s.Name], path, "Secret %s redefined in the task; give each secret a unique name", quote(s.Name))
		seen[s.Name] = true
		v.check(s.Provider != "", path, `Secret %s has no provider; set provider = "nomad"`, quote(s.Name))
		v.check(s.Path != "", path, "Secret %s has no path; set path to its location in the provider", quote(s.Name))
		v.check(s.Provider != "vault" || t.Vault != nil, path, `Secret %s has the provider "vault", which needs a vault block in the task`, quote(s.Name))
		builtin := s.Provider == "nomad" || s.Provider == "vault"
		v.check(!builtin || len(s.Env) == 0, path.Field("env"), "Secret %s: env is only supported for plugin providers, not for %s", quote(s.Name), quote(s.Provider))
	}
	if t.Vault != nil {
		v.check(t.Vault.ChangeMode != "signal" || t.Vault.ChangeSignal != "", at.Field("vault"), `Signal must be specified when using change_mode = "signal": set change_signal`)
		v.signal(at.Field("vault").Field("change_signal"), t.Vault.ChangeSignal)
	}
}

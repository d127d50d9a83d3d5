// This file translates a docker task into a container spec for the supervisor.

package builtin

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	engine "github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/container/apparmor"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/text/allochost"
)

// checkSupported rejects options that require Docker Engine, and suggests alternatives.
func (d *Driver) checkSupported(t driver.Task, c docker.Container) error {
	var errs []string
	reject := func(unsupported bool, option, remedy string) {
		if unsupported {
			errs = append(errs, fmt.Sprintf("option %q: %s", option, remedy))
		}
	}
	h := c.Host
	mode := string(h.NetworkMode)
	reject(!c.Joins && !slices.Contains([]string{"", "host", "none"}, mode), "network_mode",
		fmt.Sprintf(`%q is a Docker network, and this node has no Docker Engine: use network { mode = "bridge" } in the group, which its tasks share`, mode))
	reject(len(h.StorageOpt) > 0, "storage_opt", "limiting a container's writable layer requires Docker Engine, which this node does not use: remove the option, or store large data in a volume")
	reject(h.Runtime != "" && h.Runtime != "runc", "runtime", fmt.Sprintf("%q requires Docker Engine, which this node does not use: request devices with a device block in resources", h.Runtime))
	reject(strings.HasPrefix(string(h.IpcMode), "container:"), "ipc_mode", `the built-in runtime cannot join another container's IPC namespace: share files in the allocation directory, or use "host"`)
	reject(strings.HasPrefix(string(h.PidMode), "container:"), "pid_mode", `the built-in runtime cannot join another container's PID namespace: use "host"`)
	for _, opt := range h.SecurityOpt {
		name, value := splitSecurityOpt(opt)
		if name == "apparmor" {
			reject(value != container.Unconfined && !apparmor.Enabled(), "security_opt", fmt.Sprintf("%q requires AppArmor, which this node does not have: enable it, or remove the option", opt))
			continue
		}
		supported := name == "no-new-privileges" || name == "seccomp" || name == "label" && value == "disable" || name == "systempaths" && value == "unconfined"
		reject(!supported, "security_opt", fmt.Sprintf(`%q requires Docker Engine, which this node does not use: the built-in runtime supports no-new-privileges, apparmor=PROFILE, seccomp=FILE and seccomp=unconfined`, opt))
	}
	for _, m := range h.Mounts {
		if m.Type != mount.TypeVolume || m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
			continue
		}
		config := m.VolumeOptions.DriverConfig
		reject(config.Name != "" && config.Name != "local" || len(config.Options) > 0, "volume_driver",
			fmt.Sprintf("volume %q uses a Docker volume driver, and this node has no Docker Engine: mount it on the node and declare it as a host_volume", m.Source))
	}
	if len(errs) > 0 {
		return driver.Invalidf("config of task %q: %s", t.Name, strings.Join(errs, "; "))
	}
	return nil
}

// splitSecurityOpt splits "NAME=VALUE" or "NAME:VALUE". The value can contain both separators.
func splitSecurityOpt(option string) (name, value string) {
	if i := strings.IndexAny(option, ":="); i >= 0 {
		return option[:i], option[i+1:]
	}
	return option, ""
}

// buildProcess returns the process that runs the task's container.
func (d *Driver) buildProcess(t driver.Task, c docker.Container, img image.Image) (rawexec.Process, error) {
	command := resolveCommand(c.Config, img.Config)
	if len(command) == 0 {
		return rawexec.Process{}, driver.Invalidf(`config of task %q: image %q has no entrypoint or command: set option "command"`, t.Name, c.Config.Image)
	}
	env, dir := buildEnv(c, img, containerHostname(t, c, c.Joins), c.Config.Tty), cmp.Or(c.Config.WorkingDir, img.Config.WorkingDir, "/")
	if reason := c.CheckCommand(img, command[0], dir, env); reason != "" {
		return rawexec.Process{}, driver.Invalidf("start task %q: image %q: %s", t.Name, c.Config.Image, reason)
	}
	user, err := c.User(img.Config.User, img, img.Open)
	if err != nil {
		return rawexec.Process{}, wrapStartError(t, err)
	}
	spec, err := d.buildSpec(t, c, img)
	if err != nil {
		return rawexec.Process{}, driver.Invalidf("config of task %q: %w", t.Name, err)
	}
	mounts, err := d.buildMounts(t, c, img)
	if err != nil {
		return rawexec.Process{}, driver.Invalidf("config of task %q: %w", t.Name, err)
	}
	addImageMounts(spec, img, mounts)
	if spec.AppArmor, err = d.appArmorProfile(c.Host, spec.DefaultAppArmor(mounts)); err != nil {
		return rawexec.Process{}, wrapStartError(t, err)
	}
	r := c.Host.Resources
	t.LogConfig.Disabled = t.LogConfig.Disabled || d.config.Docker.Options.DisableLogCollection || c.DiscardsOutput()
	p := rawexec.Process{
		ID: t.ID, Command: command[0], Args: command[1:], Env: env, Dir: dir,
		User: user, CPUShares: int(r.CPUShares), Cores: cluster.ParseCoreList(r.CpusetCpus), MemoryLimit: r.Memory, MemoryLow: r.MemoryReservation,
		OOMScoreAdj: c.Host.OomScoreAdj, Stdout: rawexec.OutputOf(t, "stdout"), Stderr: rawexec.OutputOf(t, "stderr"), Box: spec, Mounts: mounts,
	}
	if c.Config.Tty { // a TTY has a single output stream
		p.Stderr = rawexec.Output{}
	}
	if r.CPUPeriod > 0 {
		p.CPUQuota, p.CPUPeriod = r.CPUQuota, r.CPUPeriod
		p.CPUHardLimit = int(max(1, r.CPUQuota*100/r.CPUPeriod))
	}
	p.PidsLimit = container.DefaultPidsLimit()
	if r.PidsLimit != nil {
		p.PidsLimit = max(0, *r.PidsLimit)
	}
	p.Network.Hostname = containerHostname(t, c, c.Joins)
	if c.Joins {
		p.Network.Namespace = t.Network.Namespace
	}
	return p, nil
}

func containerHostname(t driver.Task, c docker.Container, joins bool) string {
	switch {
	case c.Host.UTSMode == "host":
	case joins:
		return cmp.Or(c.Hostname, t.Network.Hostname)
	case c.Config.Hostname != "" || c.Host.NetworkMode != "host":
		return cmp.Or(c.Config.Hostname, allochost.Name(t.AllocID))
	}
	name, _ := os.Hostname()
	return name
}

// resolveCommand returns the container's command line, with config overriding the image. Overriding
// the entrypoint also discards the image's arguments, and [""] means no entrypoint.
func resolveCommand(config *engine.Config, img image.Config) []string {
	entry, args := config.Entrypoint, config.Cmd
	if len(entry) == 0 {
		entry = img.Entrypoint
		if len(args) == 0 {
			args = img.Cmd
		}
	}
	if slices.Equal(entry, []string{""}) {
		return args
	}
	return slices.Concat(entry, args)
}

// defaultPath is Docker's PATH for containers that do not set one.
const defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// buildEnv merges Docker's default variables, the image's and the task's, in increasing priority.
// A name without a value removes the variable.
func buildEnv(c docker.Container, img image.Image, hostname string, terminal bool) []string {
	all := map[string]string{"PATH": defaultPath, "HOSTNAME": hostname}
	if terminal {
		all["TERM"] = "xterm"
	}
	for _, variable := range slices.Concat(img.Config.Env, c.Config.Env) {
		if name, value, ok := strings.Cut(variable, "="); ok {
			all[name] = value
		} else {
			delete(all, name)
		}
	}
	return lists.KeyValues(all)
}

// Scratch implements driver.ScratchDirProvider.
func (d *Driver) Scratch(id string) string {
	return filepath.Join(d.config.Docker.Dir, tasksDir, strings.ReplaceAll(id, "/", "-"))
}

func (d *Driver) buildSpec(t driver.Task, c docker.Container, img image.Image) (*container.Spec, error) {
	h := c.Host
	caps, err := container.Capabilities(h.CapAdd, h.CapDrop)
	if err != nil {
		return nil, err
	}
	b := &container.Spec{
		Layers: img.Layers, Scratch: d.Scratch(t.ID), ReadOnly: h.ReadonlyRootfs,
		Groups: h.GroupAdd, Capabilities: caps, ShmSize: h.ShmSize, Sysctls: h.Sysctls, IPCNamespace: t.IPCNamespace,
		MachinePIDs: h.PidMode == "host", MachineIPC: h.IpcMode == "host", MachineCgroups: h.CgroupnsMode == "host",
		Places:  []string{"/.dockerenv"}, // programs use it to detect that they run in a container
		Offline: h.NetworkMode == "none" && !c.Joins, Init: h.Init != nil && *h.Init,
		Terminal: c.Config.Tty, Input: c.Config.OpenStdin && !c.Config.Tty,
	}
	for _, target := range imageVolumes(img) { // programs expect these directories to exist
		b.Places = append(b.Places, target+"/")
	}
	if h.Privileged {
		if b.Capabilities, err = container.Capabilities([]string{"ALL"}, nil); err != nil {
			return nil, err
		}
		b.AllDevices, b.Unmasked, b.Seccomp = true, true, container.Unconfined
	}
	for _, entry := range h.SecurityOpt {
		name, value := splitSecurityOpt(entry)
		switch name {
		case "no-new-privileges":
			b.Locked = value != "false"
		case "systempaths":
			b.Unmasked = true
		case "seccomp":
			if b.Seccomp, err = loadSeccompProfile(t, value); err != nil {
				return nil, fmt.Errorf(`option "security_opt": %w`, err)
			}
		}
	}
	for _, device := range h.Devices {
		entry := container.Device{Source: device.PathOnHost, Target: device.PathInContainer, Access: device.CgroupPermissions}
		if h.Privileged || strings.Contains(entry.Access, "r") && strings.Contains(entry.Access, "w") && strings.Contains(entry.Access, "m") {
			entry.Access = ""
		}
		b.Devices = append(b.Devices, entry)
	}
	for _, u := range h.Ulimits {
		if b.Ulimits == nil {
			b.Ulimits = map[string]container.Ulimit{}
		}
		b.Ulimits[u.Name] = container.Ulimit{Soft: u.Soft, Hard: u.Hard}
	}
	return b, b.Check()
}

// loadSeccompProfile returns the seccomp profile for value, which is "unconfined", inline JSON or a
// file name.
func loadSeccompProfile(t driver.Task, value string) (string, error) {
	if value == container.Unconfined || strings.HasPrefix(strings.TrimSpace(value), "{") {
		return value, nil
	}
	if !filepath.IsAbs(value) {
		value = filepath.Join(filepath.Dir(t.LocalDir), value)
	}
	content, err := os.ReadFile(value)
	if err != nil {
		return "", fmt.Errorf("read the task's seccomp profile: %w", err)
	}
	return string(content), nil
}

// buildMounts returns all mounts of the container.
func (d *Driver) buildMounts(t driver.Task, c docker.Container, img image.Image) ([]container.Mount, error) {
	var all []container.Mount
	for _, text := range c.Host.Binds {
		source, target, err := docker.SplitVolume(text)
		if err != nil {
			return nil, err
		}
		modes := strings.Split(strings.TrimPrefix(strings.TrimPrefix(text, source+":"+target), ":"), ",")
		m := container.Mount{Source: source, Target: path.Clean(target), ReadOnly: slices.Contains(modes, "ro"), Unclaimed: slices.Contains(modes, "U"),
			NoExec: slices.Contains(modes, "noexec"), NoSuid: slices.Contains(modes, "nosuid"), NoDev: slices.Contains(modes, "nodev")}
		for _, mode := range modes {
			m.Propagation = cmp.Or(m.Propagation, propagationMode(mode))
		}
		if _, err := os.Stat(source); errors.Is(err, os.ErrNotExist) { // Docker creates missing bind sources
			if err := os.MkdirAll(source, 0o755); err != nil {
				return nil, fmt.Errorf(`option "volumes": %q: %w`, text, err)
			}
		}
		all = append(all, m)
	}
	for _, m := range c.Host.Mounts {
		mnt := container.Mount{Source: m.Source, Target: path.Clean(m.Target), ReadOnly: m.ReadOnly}
		switch m.Type {
		case mount.TypeBind:
			if m.BindOptions != nil {
				mnt.Propagation = propagationMode(string(m.BindOptions.Propagation))
			}
			for _, v := range t.Volumes {
				if v.Source == m.Source && v.Target == m.Target {
					mnt.Unclaimed, mnt.Fill = v.Unclaimed && !v.ReadOnly, v.Populate
				}
			}
		case mount.TypeTmpfs:
			mnt.Tmpfs = &container.Tmpfs{}
			if m.TmpfsOptions != nil {
				mnt.Tmpfs.Size, mnt.Tmpfs.Mode = m.TmpfsOptions.SizeBytes, m.TmpfsOptions.Mode
				for _, option := range m.TmpfsOptions.Options {
					switch option[0] {
					case "exec":
						mnt.Tmpfs.Exec = true
					case "uid":
						mnt.Tmpfs.UID, _ = strconv.Atoi(option[1])
					case "gid":
						mnt.Tmpfs.GID, _ = strconv.Atoi(option[1])
					}
				}
			}
		case mount.TypeVolume:
			source, err := d.volumeDir(t, m.Source, m.Target)
			if err != nil {
				return nil, err
			}
			mnt.Source, mnt.Fill = source, m.VolumeOptions == nil || !m.VolumeOptions.NoCopy
		}
		all = append(all, mnt)
	}
	if !c.Host.ReadonlyRootfs {
		return all, nil
	}
	for _, target := range imageVolumes(img) { // image volumes stay writable on a read-only root
		if slices.ContainsFunc(all, func(m container.Mount) bool { return m.Target == target }) || isImageFile(img, target) {
			continue
		}
		source, err := d.volumeDir(t, "", target)
		if err != nil {
			return nil, err
		}
		all = append(all, container.Mount{Source: source, Target: target, Fill: true})
	}
	return all, nil
}

// imageVolumes returns the absolute paths of the image's volumes, parents first.
func imageVolumes(img image.Image) (all []string) {
	for target := range img.Config.Volumes {
		if target = path.Join("/", target); target != "/" {
			all = append(all, target)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func isImageFile(img image.Image, name string) bool {
	info, err := img.Lstat(name)
	return err == nil && info.Mode().IsRegular()
}

// addImageMounts adds the image's volumes and Docker's /etc/mtab to spec, unless a mount covers them.
func addImageMounts(spec *container.Spec, img image.Image, mounts []container.Mount) {
	covered := func(name string) bool {
		return slices.ContainsFunc(mounts, func(m container.Mount) bool { return strings.HasPrefix(name+"/", m.Target+"/") })
	}
	spec.Volumes = slices.DeleteFunc(imageVolumes(img), covered)
	if !covered("/etc/mtab") {
		spec.Links = map[string]string{"/etc/mtab": "/proc/mounts"}
	}
}

func propagationMode(mode string) string {
	switch mode {
	case "shared", "rshared":
		return "bidirectional"
	case "slave", "rslave":
		return "host-to-task"
	}
	return ""
}

var volumeNamePattern = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)

// volumeDir returns the directory of a volume. Named volumes persist on the node; anonymous volumes
// belong to the allocation.
func (d *Driver) volumeDir(t driver.Task, name, target string) (string, error) {
	if name == "" {
		root, err := os.OpenRoot(filepath.Dir(t.LocalDir)) // tasks may have created symbolic links here
		if err != nil {
			return "", err
		}
		defer root.Close()
		name := fmt.Sprintf(".volume-%x", sha256.Sum256([]byte(path.Clean(target))))[:24]
		return filepath.Join(root.Name(), name), root.MkdirAll(name, 0o755)
	}
	return d.namedVolumeDir(name)
}

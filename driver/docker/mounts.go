// This file translates a task's volumes and mounts, and restricts access to host paths.

package docker

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// taskMounts holds the paths of the task directories inside a container.
var taskMounts = driver.Mounts{AllocDir: "/alloc", LocalDir: "/local", SecretsDir: "/secrets"}

// propagations maps volume propagation modes to Docker's.
var propagations = map[string]mount.Propagation{"": mount.PropagationRPrivate, "private": mount.PropagationRPrivate, "host-to-task": mount.PropagationRSlave, "bidirectional": mount.PropagationRShared}

// volumesRequiredHint ends errors about mounts that the operator must enable.
const volumesRequiredHint = `requires plugin "docker" { config { volumes { enabled = true } } } in the node's agent configuration`

// volumesDisabledHint ends errors about mounts that are allowed by default.
const volumesDisabledHint = `volumes { enabled = false } in the node's plugin "docker" config forbids: remove that setting`

// errNoTimeZoneFile means that a mount is left out, because the host lacks its time zone file. Many
// distributions have no /etc/timezone, and a runtime would create a directory in its place.
var errNoTimeZoneFile = errors.New("this node has no such file, so it is not mounted: set TZ in the environment if the time zone is wrong")

// volumeModes are the comma-separated modes allowed after a volume's second colon.
var volumeModes = []string{"ro", "rw", "z", "Z", "nocopy", "shared", "rshared", "slave", "rslave", "private", "rprivate", "cached", "delegated", "consistent"}

// mountFlags are Podman's volume modes that only the built-in runtime has.
var mountFlags = []string{"noexec", "nosuid", "nodev", "U"}

// bindModes returns the modes of "src:dst[:mode]".
func bindModes(text string) []string {
	if parts := strings.Split(text, ":"); len(parts) == 3 {
		return strings.Split(parts[2], ",")
	}
	return nil
}

// rejectMountFlags returns an error for binds that Docker Engine would mount without their flags.
func rejectMountFlags(t driver.Task, host *container.HostConfig) error {
	for _, bind := range host.Binds {
		for _, mode := range bindModes(bind) {
			if slices.Contains(mountFlags, mode) {
				return driver.Invalidf(`config of task %q: option "volumes": mode %q requires the built-in runtime, and this node uses Docker Engine: remove the mode`, t.Name, mode)
			}
		}
	}
	return nil
}

// buildMounts returns the container's mounts: the task directories, volumes and the mounts in its
// config. Sources must be in the allocation directory unless the node allows host paths. Missing
// directories in the allocation are created and reported to notice.
func (o Options) buildMounts(t driver.Task, c taskConfig, notice func(string)) (binds []string, all []mount.Mount, err error) {
	all = []mount.Mount{
		{Type: mount.TypeBind, Source: t.AllocDir, Target: taskMounts.AllocDir},
		{Type: mount.TypeBind, Source: filepath.Join(t.AllocDir, "logs"), Target: taskMounts.AllocDir + "/logs", ReadOnly: true},
		{Type: mount.TypeBind, Source: t.LocalDir, Target: taskMounts.LocalDir},
		{Type: mount.TypeBind, Source: t.SecretsDir, Target: taskMounts.SecretsDir},
	}
	taskDirs := len(all)
	for _, v := range t.Volumes {
		all = append(all, mount.Mount{Type: mount.TypeBind, Source: v.Source, Target: v.Target, ReadOnly: v.ReadOnly,
			BindOptions: &mount.BindOptions{Propagation: propagations[v.Propagation]}})
	}
	hostConfig := c.withHostPaths(t)
	var errs []error
	for i, text := range c.Volumes {
		err := error(nil)
		if source, _, _ := strings.Cut(hostConfig.Volumes[i], ":"); c.VolumeDriver != "" && !path.IsAbs(source) {
			var one mount.Mount
			one, err = namedVolumeMount(text, c.VolumeDriver)
			all = append(all, one)
		} else {
			var bind string
			if bind, err = o.buildBind(t, text, source, notice); errors.Is(err, errNoTimeZoneFile) {
				notice(fmt.Sprintf("volume %q: %v", text, err))
				continue
			}
			binds = append(binds, bind)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("option \"volumes\": %q %w", text, err))
		}
	}
	sources := slices.Concat(hostConfig.Mount, hostConfig.Mounts)
	for i, m := range slices.Concat(c.Mount, c.Mounts) {
		one, err := o.buildMount(t, m, sources[i].Source, notice)
		if errors.Is(err, errNoTimeZoneFile) {
			notice(fmt.Sprintf("mount of %s: %v", m.Source, err))
			continue
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("option \"mount\": the mount at %q %w", m.Target, err))
		}
		all = append(all, one)
	}
	if !o.Volumes.Enabled && tmpfsReachesHost(binds, all) {
		errs = append(errs, errors.New("a tmpfs beside a mount with shared propagation "+volumesRequiredHint))
	}
	if len(errs) > 0 {
		return nil, nil, driver.Invalidf("config of task %q: %w", t.Name, errors.Join(errs...))
	}
	all = withoutReplaced(all, taskDirs, binds)
	if err := createNestedMountPoints(t, binds, all); err != nil {
		return nil, nil, fmt.Errorf("start task %q: %w", t.Name, err)
	}
	return binds, all, nil
}

// tmpfsReachesHost reports whether a tmpfs could propagate to the host. It would then outlive the
// container, and with it the memory limit.
func tmpfsReachesHost(binds []string, mounts []mount.Mount) bool {
	var modes []string
	for _, bind := range binds {
		modes = append(modes, bindModes(bind)...)
	}
	for _, m := range mounts {
		if m.BindOptions != nil {
			modes = append(modes, string(m.BindOptions.Propagation))
		}
	}
	return (slices.Contains(modes, "shared") || slices.Contains(modes, "rshared")) &&
		slices.ContainsFunc(mounts, func(m mount.Mount) bool { return m.Type == mount.TypeTmpfs })
}

// withoutReplaced removes from the first n mounts, the task directories, those that the task replaces
// with a mount of its own, as in "/srv/keys:/secrets". The logs go with the allocation directory.
func withoutReplaced(mounts []mount.Mount, n int, binds []string) []mount.Mount {
	own := map[string]bool{}
	for _, m := range mounts[n:] {
		own[path.Clean(m.Target)] = true
	}
	for _, bind := range binds {
		if _, target, err := splitVolume(bind); err == nil {
			own[path.Clean(target)] = true
		}
	}
	kept := slices.DeleteFunc(slices.Clone(mounts[:n]), func(m mount.Mount) bool { return own[m.Target] || m.ReadOnly && own[path.Dir(m.Target)] })
	return append(kept, mounts[n:]...)
}

// withHostPaths returns the config interpolated with host paths. As a source, ${NOMAD_TASK_DIR}
// means the task's directory on the host, not /local on the host.
func (c taskConfig) withHostPaths(t driver.Task) taskConfig {
	var hostConfig taskConfig
	if t.NodeConfig == nil || driver.DecodeTask(driver.Task{Config: translateTask(t).NodeConfig}, &hostConfig, unsupportedTaskOptions...) != nil {
		return c
	}
	return hostConfig
}

// buildBind converts "src:dst[:mode]" to a Docker bind. source is src interpolated with host paths.
func (o Options) buildBind(t driver.Task, text, source string, notice func(string)) (string, error) {
	if _, _, err := splitVolume(text); err != nil {
		return "", err
	}
	_, rest, _ := strings.Cut(text, ":")
	hostPath, created, err := o.resolveBind(t, source, bindModes(text))
	if err != nil {
		return "", err
	}
	if strings.Contains(hostPath, ":") {
		return "", errors.New("has a colon in its path: use a mount block")
	}
	if created {
		notice(fmt.Sprintf("volume %q: the directory did not exist in the task directory; created an empty one, which is deleted with this allocation", text))
	} else if _, err := os.Stat(hostPath); errors.Is(err, os.ErrNotExist) { // the runtime creates it
		hint := ""
		if _, mode, _ := strings.Cut(rest, ":"); slices.Contains(strings.Split(mode, ","), "ro") {
			hint = ", although the mount is read-only: is the path correct?"
		}
		notice(fmt.Sprintf("volume %q: directory %s did not exist on this node; created an empty one%s", text, hostPath, hint))
	}
	return hostPath + ":" + rest, nil
}

// namedVolumeMount converts "name:dst[:mode]" to a mount that uses a Docker volume driver.
func namedVolumeMount(text, driverName string) (mount.Mount, error) {
	source, target, err := splitVolume(text)
	if err != nil {
		return mount.Mount{}, err
	}
	if strings.Contains(source, "/") || strings.HasPrefix(source, ".") {
		return mount.Mount{}, errors.New(`is not a volume name, which volume_driver requires: for a path, use a mount block with type = "bind"`)
	}
	modes := bindModes(text)
	if at := slices.IndexFunc(modes, func(mode string) bool { return slices.Contains(mountFlags, mode) }); at >= 0 {
		return mount.Mount{}, fmt.Errorf("has the mode %q, which applies only to paths: remove it", modes[at])
	}
	return mount.Mount{Type: mount.TypeVolume, Source: source, Target: target, ReadOnly: slices.Contains(modes, "ro"),
		VolumeOptions: &mount.VolumeOptions{NoCopy: slices.Contains(modes, "nocopy"), DriverConfig: &mount.Driver{Name: driverName}}}, nil
}

// splitVolume returns the source and target of "src:dst[:mode]".
func splitVolume(text string) (source, target string, err error) {
	parts := strings.Split(text, ":")
	if len(parts) < 2 || len(parts) > 3 || parts[0] == "" || !path.IsAbs(parts[1]) {
		return "", "", errors.New(`must be "source:/target" or "source:/target:mode"`)
	}
	if len(parts) == 3 {
		for _, mode := range strings.Split(parts[2], ",") {
			if !slices.Contains(volumeModes, mode) && !slices.Contains(mountFlags, mode) {
				return "", "", fmt.Errorf("has the unknown mode %q", mode)
			}
		}
	}
	return parts[0], parts[1], nil
}

// check validates the mount, independently of the node.
func (m mountConfig) check() error {
	if !path.IsAbs(m.Target) {
		return errors.New("must have an absolute target")
	}
	switch m.Type {
	case "", "volume":
	case "bind":
		if p := mount.Propagation(m.BindOptions.Propagation); p != "" && !slices.Contains(mount.Propagations, p) {
			return fmt.Errorf("has the unknown propagation %q", p)
		}
	case "tmpfs":
		if m.Source != "" {
			return errors.New("is a tmpfs and must not have a source")
		}
		if owner := m.TmpfsOptions; min(owner.UID, owner.GID) < 0 || max(owner.UID, owner.GID) > math.MaxInt32 {
			return fmt.Errorf("must have a uid and gid from 0 to %d", math.MaxInt32)
		}
		if _, _, err := parseFileMode(m.TmpfsOptions.Mode); err != nil {
			return err
		}
	default:
		return fmt.Errorf("has the unknown type %q (expected volume, bind or tmpfs)", m.Type)
	}
	return nil
}

// buildMount converts a mount block to a Docker mount. source is a bind's source interpolated with
// host paths.
func (o Options) buildMount(t driver.Task, m mountConfig, source string, notice func(string)) (mount.Mount, error) {
	out := mount.Mount{Type: mount.Type(m.Type), Source: m.Source, Target: m.Target, ReadOnly: m.Readonly}
	if err := m.check(); err != nil {
		return out, err
	}
	switch m.Type {
	case "", "volume":
		out.Type = mount.TypeVolume
		v := m.VolumeOptions
		if len(v.DriverConfig.Options) > 0 && !o.Volumes.Enabled {
			return out, errors.New("has options for a volume driver, which " + volumesRequiredHint)
		}
		out.VolumeOptions = &mount.VolumeOptions{NoCopy: v.NoCopy, Labels: v.Labels}
		if v.DriverConfig.Name != "" || len(v.DriverConfig.Options) > 0 {
			out.VolumeOptions.DriverConfig = &mount.Driver{Name: v.DriverConfig.Name, Options: v.DriverConfig.Options}
		}
	case "bind":
		modes := []string{m.BindOptions.Propagation}
		if m.Readonly {
			modes = append(modes, "ro")
		}
		hostPath, created, err := o.resolveBind(t, source, modes)
		if err != nil {
			return out, err
		}
		if created {
			notice(fmt.Sprintf("mount at %q: directory %q did not exist in the task directory; created an empty one, which is deleted with this allocation", m.Target, m.Source))
		}
		out.Source = hostPath
		if p := mount.Propagation(m.BindOptions.Propagation); p != "" {
			out.BindOptions = &mount.BindOptions{Propagation: p}
		}
	case "tmpfs":
		if o.refuses(containerpolicy.Path) {
			return out, errors.New("is a tmpfs, which " + volumesDisabledHint)
		}
		mode, _, _ := parseFileMode(m.TmpfsOptions.Mode)
		out.TmpfsOptions = &mount.TmpfsOptions{SizeBytes: m.TmpfsOptions.Size, Mode: mode}
		if m.TmpfsOptions.Exec {
			out.TmpfsOptions.Options = [][]string{{"exec"}}
		}
		if owner := m.TmpfsOptions; owner.UID != 0 || owner.GID != 0 {
			out.TmpfsOptions.Options = append(out.TmpfsOptions.Options, []string{"uid", fmt.Sprint(owner.UID)}, []string{"gid", fmt.Sprint(owner.GID)})
		}
	}
	return out, nil
}

// restateTmpfs restates tmpfs mounts with exec or an owner in the form of `docker run --tmpfs`.
// Engines before version 27 ignore the options of a mount, and later ones refuse an owner there.
func restateTmpfs(host *container.HostConfig) {
	host.Mounts = slices.DeleteFunc(host.Mounts, func(m mount.Mount) bool {
		o := m.TmpfsOptions
		if o == nil || len(o.Options) == 0 {
			return false
		}
		var options string
		for _, option := range o.Options {
			options += strings.Join(option, "=") + ","
		}
		options += fmt.Sprintf("mode=%o", uint32(cmp.Or(o.Mode, 0o1777)))
		if o.SizeBytes > 0 {
			options += fmt.Sprintf(",size=%d", o.SizeBytes)
		}
		if m.ReadOnly {
			options += ",ro"
		}
		if host.Tmpfs == nil {
			host.Tmpfs = map[string]string{}
		}
		host.Tmpfs[m.Target] = options
		return true
	})
}

// BindSources returns the sources of the bind mounts in a task's config. name is the driver name
// used in the job.
func BindSources(name string, config map[string]any) (sources []string) {
	var c taskConfig
	config, _ = translateConfig(name, config)
	driver.CheckConfig(config, &c, unsupportedTaskOptions...) // errors are reported when the task starts
	for _, text := range c.Volumes {
		source, _, _ := strings.Cut(text, ":")
		sources = append(sources, source)
	}
	for _, m := range slices.Concat(c.Mount, c.Mounts) {
		if m.Type == "bind" {
			sources = append(sources, m.Source)
		}
	}
	return sources
}

// BindSources implements driver.BindMounter.
func (d *Driver) BindSources(name string, config map[string]any) []string {
	return BindSources(name, config)
}

// resolveBind is resolveSource with exceptions for the namespace's allowance and the host's time zone
// files. Only the host's root user controls the latter, so their links are followed wherever they lead.
func (o Options) resolveBind(t driver.Task, source string, modes []string) (hostPath string, created bool, err error) {
	if !containerpolicy.IsTimeZoneMount(source, modes) {
		hostPath, created, err = o.resolveSource(t, source)
		if need := containerpolicy.BindPermission(source, modes); err != nil && err != errLinkToHost && !o.Volumes.Enabled && o.allowance.Covers(need) {
			hostPath, err = o.resolveAllowed(need)
		}
		return hostPath, created, err
	}
	if o.refuses(containerpolicy.Path) {
		return "", false, errors.New("is a host path, which " + volumesDisabledHint)
	}
	hostPath = filepath.Clean(source)
	return hostPath, false, checkTimeZoneFile(hostPath)
}

// checkTimeZoneFile also counts a directory in /etc as missing: an earlier container has left it there.
func checkTimeZoneFile(name string) error {
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, os.ErrNotExist), err == nil && info.IsDir() && filepath.Base(filepath.Dir(name)) == "etc":
		return errNoTimeZoneFile
	case err != nil:
		return fmt.Errorf("cannot be accessed: %w", err)
	}
	return nil
}

// errLinkToHost applies to the jobs of projects, whose host paths the servers must be able to see.
var errLinkToHost = errors.New("is a symbolic link that leaves the allocation directory: mount the host path itself")

// resolveSource returns the host path of a bind source. Relative paths start at the task directory.
// Because tasks can create symbolic links, links are resolved before checking that the path is
// inside the allocation. created reports whether a missing directory was created.
func (o Options) resolveSource(t driver.Task, text string) (hostPath string, created bool, err error) {
	taskDir := filepath.Dir(t.LocalDir)
	hostPath = filepath.Clean(text)
	if !filepath.IsAbs(hostPath) {
		hostPath = filepath.Join(taskDir, hostPath)
	}
	namesOwn := fstree.IsWithin(hostPath, taskDir) || fstree.IsWithin(hostPath, t.AllocDir)
	if o.Volumes.Enabled && filepath.IsAbs(text) && !namesOwn {
		return hostPath, false, nil
	}
	real, err := fstree.EvalSymlinks(hostPath)
	if err != nil {
		return "", false, fmt.Errorf("cannot be accessed: %w", err)
	}
	own := false
	for _, dir := range []string{taskDir, t.AllocDir} {
		root, err := filepath.EvalSymlinks(dir)
		if err != nil {
			return "", false, fmt.Errorf("cannot be accessed: %w", err)
		}
		own = own || fstree.IsWithin(real, root)
	}
	if !own && namesOwn && t.JobMeta[cluster.MetaComposeProject] != "" {
		return "", false, errLinkToHost
	}
	if !own && !o.Volumes.Enabled {
		return "", false, errors.New("is outside the allocation directory, which " + volumesRequiredHint)
	}
	if _, err := os.Stat(real); own && errors.Is(err, os.ErrNotExist) {
		if err := os.MkdirAll(real, 0o777); err != nil {
			return "", false, fmt.Errorf("cannot be created: %w", err)
		}
		created = true
	}
	return real, created, nil
}

// parseFileMode parses octal permissions, with or without a leading zero. A number that is
// implausible as octal but plausible as decimal, as in Nomad job files (511 for 0777), is read as
// decimal. warning explains how an ambiguous value was read.
func parseFileMode(text string) (mode os.FileMode, warning string, err error) {
	if text == "" {
		return 0, "", nil
	}
	octal, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 12)
	if err == nil && (octal == 0 || isPlausibleMode(octal) || strings.HasPrefix(text, "0")) {
		return os.FileMode(octal), "", nil
	}
	decimal, err2 := strconv.ParseUint(text, 10, 12)
	switch {
	case err2 == nil && !strings.HasPrefix(text, "0") && (err != nil || isPlausibleMode(decimal)):
		return os.FileMode(decimal), fmt.Sprintf(`mode %s is read as a decimal number, %#o in octal: use mode = "%04o"`, text, decimal, decimal), nil
	case err == nil:
		return os.FileMode(octal), fmt.Sprintf(`mode %s is read as octal, which gives the owner fewer permissions than others, or no write access: did you mean "0777"?`, text), nil
	}
	return 0, "", fmt.Errorf(`has the invalid mode %q: use octal, such as "1777"`, text)
}

// isPlausibleMode reports whether mode is plausible for a directory: the owner can read and write,
// the group has no more permissions than the owner, and others no more than the group.
func isPlausibleMode(mode uint64) bool {
	owner, group, others := mode>>6&7, mode>>3&7, mode&7
	return owner&2 != 0 && owner&4 != 0 && group&^owner == 0 && others&^group == 0
}

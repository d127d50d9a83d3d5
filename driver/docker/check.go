// This file validates docker tasks when a job is submitted.

package docker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/image"
)

// CheckTask validates a task as written in a job. It returns errors for what no node could start,
// and warnings for what is probably unintended. It skips checks that depend on a node's plugin
// config or on references ("${…}").
func CheckTask(g *cluster.TaskGroup, t *cluster.Task) []driver.ConfigError {
	var c taskConfig
	config, ignored := translateConfig(t.Driver, t.Config)
	errs := driver.CheckConfig(config, &c, unsupportedTaskOptions...)
	for _, option := range ignored {
		text := fmt.Sprintf("option %q of driver %s has no effect: %s", option, t.Driver, cmp.Or(ignoredOptionHints[option], "remove it"))
		errs = append(errs, driver.ConfigError{Option: strings.Split(option, ".")[0], Text: text, Weight: driver.SeverityWarning})
	}
	errs = append(errs, checkMountOptions(t.Driver, t.Config)...)
	errs = append(errs, c.ignoredEverywhere(t.Resources)...)
	report := func(severity driver.Severity, option string, err error) {
		if err != nil {
			errs = append(errs, driver.ConfigError{Option: option, Text: fmt.Sprintf("option %q: %v", option, err), Weight: severity})
		}
	}
	if c.Image != "" && !hasReference(c.Image) {
		_, err := image.Parse(c.Image)
		report(driver.SeverityError, "image", err)
	}
	_, err := parseAddrs(slices.DeleteFunc(slices.Clone(c.DNSServers), hasReference))
	report(driver.SeverityError, "dns_servers", err)
	if !hasReference(c.MACAddress) {
		_, err := parseMAC(c.MACAddress)
		report(driver.SeverityError, "mac_address", err)
	}
	if c.MACAddress != "" && t.MACAddress() == "" {
		report(driver.SeverityWarning, "mac_address", fmt.Errorf("it has no effect, because the task has no interface of its own with network_mode %q: remove it", c.NetworkMode))
	}
	for _, mode := range [][2]string{{"network_mode", c.NetworkMode}, {"ipc_mode", c.IpcMode}} {
		if strings.HasPrefix(mode[1], "ns:") {
			report(driver.SeverityUnsupported, mode[0], errors.New(`joining a namespace by its path is not supported: use "task:NAME" or "host"`))
		}
	}
	for _, err := range c.Logging.warnings() {
		report(driver.SeverityWarning, "logging", err)
	}
	if g.OwnNetwork() && c.NetworkMode == "" {
		own := g.Networks[0]
		if c.Hostname != "" && c.Hostname != own.Hostname {
			report(driver.SeverityWarning, "hostname", errSharedHostname(c.Hostname))
		}
		_, err := hostLines(slices.DeleteFunc(slices.Clone(c.ExtraHosts), hasReference))
		report(driver.SeverityError, "extra_hosts", err)
		for _, port := range slices.Concat(own.ReservedPorts, own.DynamicPorts) {
			if inside, err := c.mappedPort(port.Label); err == nil && inside != 0 && int(inside) != cmp.Or(port.To, port.Value) {
				report(driver.SeverityError, "port_map", errPortMismatch(port.Label, int(inside)))
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.Sysctl)) {
		if err := container.CheckSysctl(name, c.NetworkMode == cluster.NetworkHost, c.IpcMode == "host"); err != nil && !hasReference(name) {
			report(driver.SeverityError, "sysctl", fmt.Errorf("cannot set %.100q: %w", name, err))
		}
	}
	limits := maps.Clone(c.Ulimit)
	maps.DeleteFunc(limits, func(_, value string) bool { return hasReference(value) })
	_, err = parseUlimits(limits)
	report(driver.SeverityError, "ulimit", err)
	if !hasReference(c.ImagePullTimeout) {
		report(driver.SeverityError, "image_pull_timeout", checkPullTimeout(c.ImagePullTimeout))
	}
	if c.MemoryHardLimit > 0 && c.MemoryHardLimit < int64(t.Resources.MemoryMB) {
		report(driver.SeverityError, "memory_hard_limit", fmt.Errorf("%d MB is less than the task's memory (%d MB)", c.MemoryHardLimit, t.Resources.MemoryMB))
	}
	if value, set := config["attach"]; set && value != false && (value != true || c.TTY) {
		report(driver.SeverityError, "attach", errors.New("it must be true or false without quotes, and cannot be combined with tty"))
	}
	report(driver.SeverityError, "run_as_group", c.checkRunAsGroup())
	report(driver.SeverityError, "unset_env", c.checkUnsetEnv())
	if !hasReference(c.ContainerName) {
		report(driver.SeverityError, "container_name", checkContainerName(c.ContainerName))
	}
	report(driver.SeverityError, "cpu_limit", c.checkCPULimit())
	report(driver.SeverityError, "healthchecks", c.Healthchecks.check())
	if !slices.ContainsFunc(g.Networks, func(n cluster.Network) bool { return hasReference(n.Mode) }) {
		known := groupPortLabels(g, t)
		sharesNetwork := g.OwnNetwork() && c.NetworkMode == "" || strings.HasPrefix(c.NetworkMode, "container:") || strings.HasPrefix(c.NetworkMode, "task:")
		for _, label := range c.Ports {
			switch {
			case hasReference(label) || slices.Contains(known, label):
			case sharesNetwork:
				report(driver.SeverityWarning, "ports", fmt.Errorf("%w, so nothing is published for it: add the port, or remove the label", errUnknownPort(label, known)))
			default:
				report(driver.SeverityError, "ports", errUnknownPort(label, known))
			}
		}
		for _, label := range slices.Sorted(maps.Keys(c.PortMap)) {
			if !hasReference(label) && !slices.Contains(known, label) {
				report(driver.SeverityError, "port_map", errUnknownPort(label, known))
			}
			if _, err := c.mappedPort(label); !hasReference(c.PortMap[label]) {
				report(driver.SeverityError, "port_map", err)
			}
		}
	}
	for _, text := range c.Volumes {
		source, target, err := splitVolume(text)
		if !hasReference(text) && err != nil {
			report(driver.SeverityError, "volumes", fmt.Errorf("%q %w", text, err))
		} else if err == nil && c.VolumeDriver == "" {
			report(driver.SeverityWarning, "volumes", checkEphemeralSource(t, text, source, target))
		}
		if slices.Contains(bindModes(text), "U") {
			report(driver.SeverityWarning, "volumes", fmt.Errorf("mode U of %q gives the task's user only the directory itself, and only if root owns it: change the owner of existing files yourself", text))
		}
	}
	for _, list := range []struct {
		option string
		mounts []mountConfig
	}{{"mount", c.Mount}, {"mounts", c.Mounts}} {
		for _, m := range list.mounts {
			if err := m.check(); err != nil && !hasReference(m.Type+m.Target+m.BindOptions.Propagation+m.TmpfsOptions.Mode) {
				report(driver.SeverityError, list.option, fmt.Errorf("the mount at %q %w", m.Target, err))
				continue
			}
			if m.Type == "bind" {
				report(driver.SeverityWarning, list.option, checkEphemeralSource(t, m.Source, m.Source, m.Target))
			}
			if _, warning, err := parseFileMode(m.TmpfsOptions.Mode); err == nil && warning != "" {
				report(driver.SeverityWarning, list.option, fmt.Errorf("the mount at %q: %s", m.Target, warning))
			}
		}
	}
	return errs
}

// hasReference reports whether text contains a reference that only a node can interpolate.
func hasReference(text string) bool { return strings.Contains(text, "${") }

// groupPortLabels returns the port labels of the group and of the task's resources.
func groupPortLabels(g *cluster.TaskGroup, t *cluster.Task) []string {
	var labels []string
	for _, network := range slices.Concat(g.Networks, t.Resources.Networks) {
		for _, port := range slices.Concat(network.ReservedPorts, network.DynamicPorts) {
			labels = append(labels, port.Label)
		}
	}
	return labels
}

// checkEphemeralSource warns about a bind source in the allocation directory that the task does not
// populate. Compose users expect such a source to be a persistent volume.
func checkEphemeralSource(t *cluster.Task, text, source, target string) error {
	if path.IsAbs(source) || hasReference(source) { // a host path, or an explicit reference to a task directory
		return nil
	}
	source = path.Clean(source)
	if path.Clean(source) == "secrets" || strings.HasPrefix(source, "secrets/") || strings.HasPrefix(source, "../") || isPopulated(t, source) {
		return nil
	}
	return fmt.Errorf(`%q is a directory in the allocation that nothing in the task populates, so it starts empty and is deleted with the allocation; to persist data written to %s, `+
		`use mount { type = "volume" … } with source = %q and target = %q. That is a named volume on the node, listed by "docker volume ls" or, with the built-in runtime, stored in `+
		`containers/volumes in the agent's data directory. "cluster volume list" lists the volumes that "cluster volume create" creates for volume blocks. `+
		`To provide files, use a template or an artifact`,
		text, target, suggestVolumeName(source), target)
}

// suggestVolumeName derives a volume name from a path.
func suggestVolumeName(source string) string {
	return strings.Trim(strings.Map(func(r rune) rune {
		if r == '/' {
			return '-'
		}
		return r
	}, source), ".-")
}

// isPopulated reports whether a path in the task directory is, contains or lies within something
// that the task's templates, artifacts or dispatch payload create. A destination with an unresolved
// reference matches any path.
func isPopulated(t *cluster.Task, source string) bool {
	var files []string
	for i := range t.Templates {
		files = append(files, t.Templates[i].DestPath)
	}
	for i := range t.Artifacts {
		dir := cmp.Or(t.Artifacts[i].RelativeDest, "local")
		files = append(files, dir)
		if dir = taskRelativePath(dir); source == dir || strings.HasPrefix(source, dir+"/") {
			return true
		}
	}
	if t.DispatchPayload != nil {
		files = append(files, path.Join("local", t.DispatchPayload.File))
	}
	return slices.ContainsFunc(files, func(file string) bool {
		file = taskRelativePath(file)
		return hasReference(file) || file == source || source == "." || strings.HasPrefix(file, source+"/")
	})
}

// taskRelativePath returns a path relative to the task directory.
func taskRelativePath(text string) string {
	for _, system := range []string{"NOMAD", "CLUSTER"} {
		text = strings.NewReplacer("${"+system+"_TASK_DIR}", "local", "${"+system+"_SECRETS_DIR}", "secrets", "${"+system+"_ALLOC_DIR}", "../alloc").Replace(text)
	}
	return strings.TrimPrefix(path.Clean(text), "/")
}

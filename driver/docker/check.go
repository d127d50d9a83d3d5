package docker

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

// CheckTask finds what the driver makes of a task as it stands in a job, on any node: what none could start, and what starts and is
// probably not meant. What only a node knows, behind a reference ("${…}") or in its plugin config, is not judged.
func CheckTask(g *cluster.TaskGroup, t *cluster.Task) []driver.Fault {
	var c taskConfig
	config, ignored := translateConfig(t.Driver, t.Config)
	errs := driver.CheckConfig(config, &c, unsupportedTaskOptions...)
	for _, option := range ignored {
		errs = append(errs, driver.Fault{Option: option, Text: fmt.Sprintf("option %q of driver %s has no effect: remove it", option, t.Driver), Weight: driver.Odd})
	}
	report := func(severity driver.Weight, option string, err error) {
		if err != nil {
			errs = append(errs, driver.Fault{Option: option, Text: fmt.Sprintf("option %q: %v", option, err), Weight: severity})
		}
	}
	if c.Image != "" && !hasReference(c.Image) {
		_, err := image.Parse(c.Image)
		report(driver.Wrong, "image", err)
	}
	_, err := parseAddrs(slices.DeleteFunc(slices.Clone(c.DNSServers), hasReference))
	report(driver.Wrong, "dns_servers", err)
	if g.OwnNetwork() && c.NetworkMode == "" {
		own := g.Networks[0]
		if c.Hostname != "" && c.Hostname != own.Hostname {
			report(driver.Odd, "hostname", errSharedHostname(c.Hostname))
		}
		_, err := hostLines(slices.DeleteFunc(slices.Clone(c.ExtraHosts), hasReference))
		report(driver.Wrong, "extra_hosts", err)
		for _, port := range slices.Concat(own.ReservedPorts, own.DynamicPorts) {
			if inside, err := c.mappedPort(port.Label); err == nil && inside != 0 && int(inside) != cmp.Or(port.To, port.Value) {
				report(driver.Wrong, "port_map", errPortMismatch(port.Label, int(inside)))
			}
		}
	}
	limits := maps.Clone(c.Ulimit)
	maps.DeleteFunc(limits, func(_, value string) bool { return hasReference(value) })
	_, err = parseUlimits(limits)
	report(driver.Wrong, "ulimit", err)
	if !hasReference(c.ImagePullTimeout) {
		report(driver.Wrong, "image_pull_timeout", checkPullTimeout(c.ImagePullTimeout))
	}
	if c.MemoryHardLimit > 0 && c.MemoryHardLimit < int64(t.Resources.MemoryMB) {
		report(driver.Wrong, "memory_hard_limit", fmt.Errorf("%d MB is less than the task's memory (%d MB)", c.MemoryHardLimit, t.Resources.MemoryMB))
	}
	if !slices.ContainsFunc(g.Networks, func(n cluster.Network) bool { return hasReference(n.Mode) }) {
		known := groupPortLabels(g, t)
		for _, label := range c.Ports {
			if !hasReference(label) && !slices.Contains(known, label) {
				report(driver.Wrong, "ports", errUnknownPort(label, known))
			}
		}
		for _, label := range slices.Sorted(maps.Keys(c.PortMap)) {
			if !hasReference(label) && !slices.Contains(known, label) {
				report(driver.Wrong, "port_map", errUnknownPort(label, known))
			}
			if _, err := c.mappedPort(label); !hasReference(c.PortMap[label]) {
				report(driver.Wrong, "port_map", err)
			}
		}
	}
	for _, text := range c.Volumes {
		source, target, err := splitVolume(text)
		if !hasReference(text) && err != nil {
			report(driver.Wrong, "volumes", fmt.Errorf("%q %w", text, err))
		} else if err == nil && c.VolumeDriver == "" {
			report(driver.Odd, "volumes", checkEphemeralSource(t, text, source, target))
		}
	}
	for _, list := range []struct {
		option string
		mounts []mountConfig
	}{{"mount", c.Mount}, {"mounts", c.Mounts}} {
		for _, m := range list.mounts {
			if err := m.check(); err != nil && !hasReference(m.Type+m.Target+m.BindOptions.Propagation+m.TmpfsOptions.Mode) {
				report(driver.Wrong, list.option, fmt.Errorf("the mount at %q %w", m.Target, err))
				continue
			}
			if m.Type == "bind" {
				report(driver.Odd, list.option, checkEphemeralSource(t, m.Source, m.Source, m.Target))
			}
			if _, warning, err := parseFileMode(m.TmpfsOptions.Mode); err == nil && warning != "" {
				report(driver.Odd, list.option, fmt.Errorf("the mount at %q: %s", m.Target, warning))
			}
		}
	}
	return errs
}

// hasReference reports whether only a node can say what a text is.
func hasReference(text string) bool { return strings.Contains(text, "${") }

// groupPortLabels are the labels of the ports that the task's group has.
func groupPortLabels(g *cluster.TaskGroup, t *cluster.Task) []string {
	var labels []string
	for _, network := range slices.Concat(g.Networks, t.Resources.Networks) {
		for _, port := range slices.Concat(network.ReservedPorts, network.DynamicPorts) {
			labels = append(labels, port.Label)
		}
	}
	return labels
}

// checkEphemeralSource warns of a folder of the instance that nothing of the task fills: who comes from Compose means a volume that stays.
func checkEphemeralSource(t *cluster.Task, text, source, target string) error {
	if path.IsAbs(source) || hasReference(source) { // the machine's, or the instance's by its name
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

// suggestVolumeName is a name for a volume made of a path.
func suggestVolumeName(source string) string {
	return strings.Trim(strings.Map(func(r rune) rune {
		if r == '/' {
			return '-'
		}
		return r
	}, source), ".-")
}

// isPopulated reports whether a path of the task's directory is, has, or lies in what the task's own blocks put there. One whose place only a
// node knows may be anywhere.
func isPopulated(t *cluster.Task, source string) bool {
	var files []string
	for i := range t.Templates {
		files = append(files, t.Templates[i].DestPath)
	}
	for i := range t.Artifacts {
		dir := t.Artifacts[i].RelativeDest
		if dir == "" {
			dir = "local"
		}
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

// taskRelativePath is a path as seen from the task's directory.
func taskRelativePath(text string) string {
	for _, system := range []string{"NOMAD", "CLUSTER"} {
		text = strings.NewReplacer("${"+system+"_TASK_DIR}", "local", "${"+system+"_SECRETS_DIR}", "secrets", "${"+system+"_ALLOC_DIR}", "../alloc").Replace(text)
	}
	return strings.TrimPrefix(path.Clean(text), "/")
}

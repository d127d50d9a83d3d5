// This file implements the logging option. Output goes to the task's log files with every log driver
// except "none". The node can also send it to journald or syslog, and Docker Engine to other systems.

package docker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/container/logdriver"
)

// loggingConfig is a task's `logging` block.
type loggingConfig struct {
	Type   string            `config:"type"`
	Driver string            `config:"driver"` // the same as Type
	Config map[string]string `config:"config"`
}

// loggingOptions is a node's default for the `logging` block of its container tasks.
type loggingOptions struct {
	// The log driver of tasks that name none: `journald` or `syslog`. The agent sends their output,
	// with both container runtimes. A change applies to a task when it next starts.
	Type string `config:"type"`
	// The log driver's options, such as `syslog-address` and `tag`.
	Config map[string]string `config:"config"`
}

// check returns the settings that have no effect.
func (l loggingOptions) check() (unsupported []string, err error) {
	if !logdriver.Supports(l.Type) {
		if l.Type != "" || len(l.Config) > 0 {
			unsupported = append(unsupported, "logging")
		}
		return unsupported, nil
	}
	ignored, err := logdriver.Check(l.Type, l.Config)
	if err != nil {
		return nil, fmt.Errorf(`option "logging.config": %w`, err)
	}
	for _, option := range ignored {
		unsupported = append(unsupported, "logging.config."+option)
	}
	return unsupported, nil
}

// applyTo returns a task's block, or the default if the block names no log driver.
func (l loggingOptions) applyTo(task loggingConfig) loggingConfig {
	if task.isSet() || !logdriver.Supports(l.Type) {
		return task
	}
	return loggingConfig{Type: l.Type, Config: l.Config}
}

// The log drivers that need no other system.
const logDriverNone, logDriverJSON, logDriverLocal = "none", "json-file", "local"

// reservedLogOptions control the engine's copy of the output, which this driver reads.
var reservedLogOptions = []string{"max-size", "max-file", "compress", "cache-disabled", "cache-max-size", "cache-max-file", "cache-compress"}

func (l loggingConfig) name() string { return cmp.Or(l.Type, l.Driver, logDriverJSON) }

// isSet reports whether the block names a log driver.
func (l loggingConfig) isSet() bool { return l.Type != "" || l.Driver != "" }

// usesLabels reports whether the built-in runtime's log driver reads the container's labels.
func (l loggingConfig) usesLabels() bool {
	return logdriver.Supports(l.name()) && (l.Config["labels"]+l.Config["labels-regex"] != "" || strings.Contains(l.Config["tag"], ".ContainerLabels"))
}

// isExternal reports whether the log driver sends the output to another system, such as syslog.
func (l loggingConfig) isExternal() bool {
	return !slices.Contains([]string{logDriverNone, logDriverJSON, logDriverLocal}, l.name())
}

// unavailable returns the warning for a task whose runtime lacks the log driver.
func (l loggingConfig) unavailable(runtime string) string {
	return fmt.Sprintf(`option "logging": %s has no log driver %q, so the output goes only to the task's log files`, runtime, l.name())
}

// warnings returns what a job's author should know about the block.
func (l loggingConfig) warnings() (all []error) {
	if logdriver.Supports(l.name()) {
		all = l.builtInWarnings()
	} else if l.isExternal() {
		all = append(all, fmt.Errorf("only nodes whose Docker Engine has the log driver %q use it; on other nodes, the output goes only to the task's log files, which `cluster alloc logs` reads", l.name()))
	}
	var reserved, other []string
	for _, option := range slices.Sorted(maps.Keys(l.Config)) {
		if slices.Contains(reservedLogOptions, option) {
			reserved = append(reserved, option)
		} else {
			other = append(other, option)
		}
	}
	if len(reserved) > 0 {
		all = append(all, fmt.Errorf("%s has no effect: configure log rotation with the task's logs block", strings.Join(reserved, ", ")))
	}
	if len(other) > 0 && !l.isExternal() {
		all = append(all, fmt.Errorf("%s applies only to Docker Engine's own JSON log, not to the task's log files", strings.Join(other, ", ")))
	}
	return all
}

// builtInWarnings returns what the built-in runtime cannot do of a journald or syslog block. These are
// not errors, because Docker Engine has more options.
func (l loggingConfig) builtInWarnings() []error {
	options := maps.Clone(l.Config)
	maps.DeleteFunc(options, func(option, value string) bool {
		return slices.Contains(reservedLogOptions, option) || hasReference(value)
	})
	ignored, err := logdriver.Check(l.name(), options)
	if err != nil {
		return []error{fmt.Errorf("%w; until then, the built-in runtime sends nothing to %s", err, l.name())}
	}
	if len(ignored) == 0 {
		return nil
	}
	hint := ""
	if slices.Contains(ignored, "tag") {
		hint = `: a tag can use only fields such as {{.Name}}, and {{index .ContainerLabels "NAME"}}`
	}
	return []error{fmt.Errorf("the built-in runtime ignores %s%s", strings.Join(ignored, ", "), hint)}
}

// ForwardLogs asks the node to send the output of a container of the built-in runtime to the log driver
// of its task, or else to the node's. notice receives warnings.
func (c Container) ForwardLogs(t driver.Task, img image.Image, notice func(string)) {
	from := describeForLogs(t, c.config, img.ID, img.Config.Labels, img.Config.Env, c.Config)
	c.options.forwardLogs(c.config.Logging, from, notice)
}

// forwardDefaultLogs applies the node's log driver to a container of Docker Engine. The node sends the
// output, because the engine's log drivers block a container or keep it from starting if the receiver
// fails. A log driver that the task names is left to the engine.
func (d *Driver) forwardDefaultLogs(ctx context.Context, t driver.Task, c taskConfig, config *container.Config, notice func(string)) error {
	var l loggingConfig
	from := logdriver.Container{Task: t}
	if !c.Logging.isSet() && logdriver.Supports(d.config.Options.Logging.Type) {
		l = d.config.Options.Logging.applyTo(l)
		found, err := d.inspectImage(ctx, config.Image)
		if err != nil {
			return wrap(err, "start task %q", t.Name)
		}
		var labels map[string]string
		var env []string
		if found.Config != nil {
			labels, env = found.Config.Labels, found.Config.Env
		}
		from = describeForLogs(t, c, found.ID, labels, env, config)
	}
	d.config.Options.forwardLogs(l, from, notice)
	return nil
}

// describeForLogs combines a container's labels and variables with those of its image.
func describeForLogs(t driver.Task, c taskConfig, imageID string, imageLabels map[string]string, imageEnv []string, config *container.Config) logdriver.Container {
	from := logdriver.Container{Task: t, Name: cmp.Or(c.ContainerName, containerName(t)), Image: c.Image, ImageID: imageID,
		Labels: map[string]string{}, Env: map[string]string{}}
	maps.Copy(from.Labels, imageLabels)
	maps.Copy(from.Labels, config.Labels)
	for _, variable := range slices.Concat(imageEnv, config.Env) {
		name, value, isSet := strings.Cut(variable, "=")
		if from.Env[name] = value; !isSet {
			delete(from.Env, name)
		}
	}
	return from
}

// forwardLogs sets the task's log target from a block. With another log driver, it clears the target.
func (o Options) forwardLogs(l loggingConfig, from logdriver.Container, notice func(string)) {
	t, target := from.Task, driver.LogTarget{}
	if t.SetLogTarget == nil {
		return
	}
	defer func() { t.SetLogTarget(target) }()
	if !logdriver.Supports(l.name()) {
		return
	}
	if t.LogConfig.Disabled || o.DisableLogCollection {
		driver.Warn(notice, fmt.Sprintf("nothing is sent to %s, because log collection is disabled for the task or the node", l.name()))
		return
	}
	target, omitted, err := logdriver.NewTarget(l.name(), l.Config, from)
	if err != nil {
		driver.Warn(notice, fmt.Sprintf(`option "logging": %v; the output goes only to the task's log files`, err))
	}
	if len(omitted) > 0 {
		driver.Warn(notice, fmt.Sprintf(`option "logging": no field is sent for %.200s: the name is reserved, or the fields exceed 16 KiB`, strings.Join(omitted, ", ")))
	}
}

// setLogDriver applies the block to a container of Docker Engine. It returns a warning if the engine
// lacks the log driver. With an external log driver, the engine keeps a copy for the task's logs.
func (d *Driver) setLogDriver(l loggingConfig, host *container.HostConfig) (warning string) {
	options := maps.Clone(l.Config)
	maps.DeleteFunc(options, func(option, _ string) bool { return slices.Contains(reservedLogOptions, option) })
	if !l.isExternal() {
		if host.LogConfig.Type == logDriverJSON {
			maps.Copy(host.LogConfig.Config, options)
		}
		return ""
	}
	f := d.features.Load()
	if f == nil || !slices.Contains(f.logDrivers, l.name()) && !slices.Contains(f.logDrivers, l.name()+":latest") {
		return l.unavailable("this node's Docker Engine")
	}
	host.LogConfig = container.LogConfig{Type: l.name(), Config: options}
	return ""
}

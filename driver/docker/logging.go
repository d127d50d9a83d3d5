// This file implements the logging option. Output goes to the task's log files with every log driver
// except "none". Docker Engine can also send it to another system.

package docker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
)

// loggingConfig is a task's `logging` block.
type loggingConfig struct {
	Type   string            `config:"type"`
	Driver string            `config:"driver"` // the same as Type
	Config map[string]string `config:"config"`
}

// The log drivers that need no other system.
const logDriverNone, logDriverJSON, logDriverLocal = "none", "json-file", "local"

// reservedLogOptions control the engine's copy of the output, which this driver reads.
var reservedLogOptions = []string{"max-size", "max-file", "compress", "cache-disabled", "cache-max-size", "cache-max-file", "cache-compress"}

func (l loggingConfig) name() string { return cmp.Or(l.Type, l.Driver, logDriverJSON) }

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
	if l.isExternal() {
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

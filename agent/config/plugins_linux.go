package config

import (
	"fmt"

	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/jail"
	"github.com/cluster/cluster/driver/rawexec"
)

// checkPlugins validates the options of the built-in drivers.
func (c *Agent) checkPlugins() error {
	if _, _, err := rawexec.DecodeOptions(c.Plugins.RawExec.Config); err != nil {
		return fmt.Errorf(`%splugin "raw_exec": %w`, c.Plugins.RawExec.messagePrefix(), err)
	}
	if _, _, err := docker.DecodeOptions(c.Plugins.Docker.Config); err != nil {
		return fmt.Errorf(`%splugin "docker": %w`, c.Plugins.Docker.messagePrefix(), err)
	}
	for name, plugin := range c.Plugins.Jails() {
		if _, err := jail.DecodeOptions(plugin.Config); err != nil {
			return fmt.Errorf(`%splugin %q: %w`, plugin.messagePrefix(), name, err)
		}
	}
	return nil
}

// Jails returns the configuration of the drivers in package jail, by name.
func (p *Plugins) Jails() map[string]Plugin {
	return map[string]Plugin{jail.Exec: p.Exec, jail.Exec2: p.Exec2, jail.Java: p.Java, jail.Qemu: p.Qemu}
}

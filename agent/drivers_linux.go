package agent

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/jail"
	"github.com/cluster/cluster/driver/rawexec"
)

// openDrivers makes the drivers of this machine. Tasks of raw_exec are the supervisor's children.
func (c *machineConfig) openDrivers(client *supervise.Client) error {
	rawOptions, ignored, err := rawexec.DecodeOptions(c.agent.Plugins.RawExec.Config)
	if err != nil {
		return fmt.Errorf(`read plugin "raw_exec": %w`, err)
	}
	c.warnIgnored("raw_exec", ignored)
	core := work.CoreMHz(c.agent.Client.CPUTotalCompute)
	raw := rawexec.New(rawexec.Config{Processes: processes{client}, Options: rawOptions, CoreMHz: core, Environ: os.Environ()})
	dockerOptions, ignored, err := docker.DecodeOptions(c.agent.Plugins.Docker.Config)
	if err != nil {
		return fmt.Errorf(`read plugin "docker": %w`, err)
	}
	c.warnIgnored("docker", ignored)
	id, err := c.dir.NodeID()
	if err != nil {
		return err
	}
	c.resolver, c.pushed = &resolver{}, &pushedImages{}
	all := parent{client, []*rawexec.Driver{raw}}
	containers, err := c.openContainers(docker.Config{
		Options: dockerOptions, Dir: c.dir.Docker(), NodeID: id, CoreMHz: core, Resolvers: c.resolver.answer, Neighbours: c.pushed, Logger: c.logger,
	}, &all)
	if err != nil {
		return err
	}
	c.drivers = map[string]driver.Driver{"raw_exec": raw, "docker": containers}
	for name, plugin := range c.agent.Plugins.Jails() {
		options, err := jail.DecodeOptions(plugin.Config)
		if err != nil {
			return fmt.Errorf(`read plugin %q: %w`, name, err)
		}
		made := jail.New(jail.Config{Name: name, Options: options, Processes: processes{client}})
		c.drivers[name], all.raw = made, append(all.raw, made.Driver)
	}
	rawOptions.Enabled = true // the rest are this node's rules for processes
	for _, plugin := range c.agent.Drivers {
		host := driver.Host{NodeID: id, Dir: c.dir.Driver(plugin.Name), Logger: c.logger}
		host.Processes = func(command func(driver.Task) (driver.Command, error), programs ...string) driver.Driver {
			made := rawexec.New(rawexec.Config{Name: plugin.Name, Command: command, Programs: programs,
				Processes: processes{client}, Options: rawOptions, CoreMHz: core, Environ: os.Environ()})
			all.raw = append(all.raw, made)
			return made
		}
		if c.drivers[plugin.Name], err = c.openDriver(plugin, host); err != nil {
			return fmt.Errorf("open driver %q: %w", plugin.Name, err)
		}
	}
	c.otherNames = map[string]string{}
	for _, name := range docker.Dialects {
		if c.drivers[name] == nil { // a program may have one of its own
			c.drivers[name], c.otherNames[name] = c.drivers["docker"], "docker"
		}
	}
	c.supervisor = all
	return nil
}

// openDriver makes a driver that only this program has.
func (c *machineConfig) openDriver(plugin driver.Plugin, host driver.Host) (made driver.Driver, err error) {
	host.Options, err = plugin.DecodeOptions(c.agent.Plugins.Others[plugin.Name].Config)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(host.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create its directory: %w", err)
	}
	made, err = plugin.Open(host)
	if err == nil && made == nil {
		return nil, errors.New("its Open returned neither a driver nor an error")
	}
	return made, err
}

func (c *machineConfig) warnIgnored(plugin string, options []string) {
	for _, option := range options {
		c.logger.Warn("option is not supported yet and has no effect", "plugin", plugin, "option", option)
	}
}

// parent is the supervisor of this process.
type parent struct {
	*supervise.Client
	raw []*rawexec.Driver
}

// Hear tells the drivers how their tasks ended.
func (p parent) Hear(ctx context.Context) error { return hear(ctx, p.Client, p.raw...) }

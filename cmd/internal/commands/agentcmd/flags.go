package agentcmd

import (
	"fmt"
	"maps"
	"os"
	"strings"

	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/driver"
)

// agentFlags returns the flags of `cluster agent`.
func agentFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "dev", Usage: "development mode: one node, a temporary data directory, raw_exec enabled; tasks stop with the agent"},
		&cli.BoolFlag{Name: "bootstrap", Usage: "bootstrap a new cluster (needed only on the first start)"},
		joinFlag(),
		&cli.StringSliceFlag{Name: "config", KeepSpace: true, Usage: "load configuration from `FILE|DIR` (repeatable; later files take precedence)"},
		&cli.StringFlag{Name: "data-dir", Usage: "data directory `DIR` (default: /var/lib/cluster for root, otherwise ~/.local/share/cluster)"},
		&cli.StringFlag{Name: "bind", Usage: "IP `ADDRESS` to listen on (default: 0.0.0.0, or 127.0.0.1 with -dev)"},
		&cli.StringFlag{Name: "advertise", Usage: "`ADDRESS` to advertise to other nodes: an IP address, a hostname or an interface such as eth0"},
		&cli.StringFlag{Name: "name", Aliases: []string{"node"}, Usage: "`NAME` of this node (default: the hostname)"},
		&cli.StringFlag{Name: "datacenter", Aliases: []string{"dc"}, Usage: "datacenter `DC` of this node (default: dc1)"},
		&cli.StringFlag{Name: "region", Usage: "`REGION` of the cluster; only global is supported"},
		&cli.StringFlag{Name: "node-class", Usage: "`CLASS` of this node"},
		&cli.StringFlag{Name: "node-pool", Usage: "node `POOL` of this node (default: default)"},
		&cli.StringSliceFlag{Name: "meta", KeepSpace: true, Usage: "set node metadata `KEY=VALUE` (repeatable)"},
		&cli.BoolFlag{Name: "no-client", Usage: "run as a server only, without tasks"},
		&cli.StringFlag{Name: "log-level", Usage: "minimum log `LEVEL`: DEBUG, INFO, WARN or ERROR (default: INFO)"},
		&cli.BoolFlag{Name: "log-json", Usage: "write logs as JSON"},
		&cli.BoolFlag{Name: "supervisor", Usage: "run only the task supervisor, for an agent that is started separately (see examples/cluster.service)"},
		&cli.BoolFlag{Name: "check", Usage: "start nothing; check that an agent could start, or the running one reload, with these settings"},
	}
}

// parseAgentFlags builds the agent's configuration from the defaults, then the -config files in
// order, then the other flags. It reads those files, the hostname and the environment, and has no
// side effects. The caller must print the warnings, even on error.
func parseAgentFlags(c *urfave.Context, drivers []driver.Plugin) (config.Agent, []config.Warning, error) {
	settings := config.Default(c.Bool("dev"), os.Getenv)
	settings.Drivers = drivers
	warnings, err := settings.Load(c.StringSlice("config"))
	if err != nil {
		return config.Agent{}, warnings, err
	}
	if err := applyFlags(&settings, c); err != nil {
		return config.Agent{}, warnings, err
	}
	if err := settings.Finish(); err != nil {
		return config.Agent{}, warnings, err
	}
	return settings, warnings, nil
}

// applyFlags overrides c with the flags that are set.
func applyFlags(c *config.Agent, flags *urfave.Context) error {
	for name, targets := range map[string][]*string{
		"data-dir": {&c.DataDir}, "bind": {&c.Bind}, "name": {&c.Name},
		"datacenter": {&c.Datacenter}, "region": {&c.Region}, "node-class": {&c.Client.NodeClass},
		"node-pool": {&c.Client.NodePool}, "log-level": {&c.LogLevel},
	} {
		for _, target := range targets {
			if flags.IsSet(name) {
				*target = flags.String(name)
			}
		}
	}
	if flags.IsSet("advertise") {
		c.AdvertiseAt(flags.String("advertise"))
	}
	meta := map[string]string{}
	maps.Copy(meta, c.Client.Meta)
	for _, text := range flags.StringSlice("meta") {
		key, value, found := strings.Cut(text, "=")
		if !found || strings.TrimSpace(key) == "" {
			return fmt.Errorf("read flag -meta %q: expected KEY=VALUE", cli.TruncateInput(text))
		}
		meta[strings.TrimSpace(key)] = value
	}
	if len(meta) > 0 {
		c.Client.Meta = meta
	}
	c.LogJSON = c.LogJSON || flags.Bool("log-json")
	if flags.Bool("dev") {
		c.Server.Enabled, c.Client.Enabled = config.RoleOn, config.RoleOn
	}
	if flags.Bool("bootstrap") {
		c.Bootstrap = true
		if c.Server.Enabled == config.RoleUnset && c.Client.Enabled == config.RoleUnset {
			c.Client.Enabled = config.RoleOn
		}
		c.Server.Enabled = config.RoleOn
	}
	if flags.Bool("no-client") {
		if c.Server.Enabled == config.RoleUnset && c.Client.Enabled == config.RoleUnset {
			c.Server.Enabled = config.RoleOn
		}
		c.Client.Enabled = config.RoleOff
	}
	return nil
}

// joinFlag returns the -join flag of `cluster agent`.
func joinFlag() cli.Flag {
	return &cli.StringFlag{Name: "join", Usage: "on the first start, join a cluster with `TOKEN|@FILE|-`, where - reads standard input (" + agent.EnvJoin + ")"}
}

// joinSource returns the source of the join token, from -join or the environment.
func joinSource(c *cli.Context, settings *config.Agent) (agent.JoinSource, error) {
	source := agent.JoinSource{Spec: strings.TrimSpace(c.String("join")), Stdin: c.App.Stdin}
	if source.Spec == "" {
		if c.IsSet("join") {
			return source, cluster.Errorf(cluster.CodeInvalid, "read flag -join: the value is empty: expected TOKEN, @FILE or -")
		}
		source.Spec = strings.TrimSpace(c.App.Getenv(agent.EnvJoin))
	}
	if source.Spec != "" && settings.Dev {
		return source, cluster.Errorf(cluster.CodeInvalid, "read flag -join: cannot be combined with -dev, which runs a standalone cluster")
	}
	if source.Spec != "" && settings.Bootstrap {
		return source, cluster.Errorf(cluster.CodeInvalid, "read flag -join: cannot be combined with -bootstrap, which creates a new cluster")
	}
	return source, nil
}

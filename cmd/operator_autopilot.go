// This file implements `cluster operator autopilot`.

package cmd

import (
	"errors"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/server/api"
)

func (app *application) autopilotHealth() *cli.Command {
	return app.newCommand(commandSpec{
		name: "health", short: "check the servers and how many of them can fail",
		long:    "The exit code is 2 if a server is unhealthy.",
		example: "cluster operator autopilot health", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			health, err := client.AutopilotHealth(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				err = c.printStructured(health)
			} else {
				c.out.autopilotHealth(health)
			}
			if err == nil && !health.Healthy {
				return &agent.ExitStatus{Status: exitcode.Failed}
			}
			return err
		},
	})
}

func (o *output) autopilotHealth(health *api.AutopilotHealth) {
	o.pairs([]pair{{"Healthy", strconv.FormatBool(health.Healthy)}, {"Failure Tolerance", strconv.Itoa(health.FailureTolerance)}})
	o.Line("")
	rows := [][]string{{"Name", "Address", "Status", "Leader", "Voter", "Last Index", "Health"}}
	for _, s := range health.Servers {
		verdict := "healthy"
		if !s.Healthy {
			verdict = "unhealthy: " + s.Reason
		}
		rows = append(rows, []string{s.Name, s.Address, s.SerfStatus, strconv.FormatBool(s.Leader), strconv.FormatBool(s.Voter), strconv.FormatUint(s.LastIndex, 10), verdict})
	}
	o.Table(rows)
}

func (app *application) autopilotGetConfig() *cli.Command {
	return app.newCommand(commandSpec{
		name: "get-config", short: "show the autopilot configuration",
		example: "cluster operator autopilot get-config", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			config, err := client.AutopilotConfig(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printStructured(config)
			}
			c.out.pairs([]pair{
				{"Cleanup Dead Servers", strconv.FormatBool(config.CleanupDeadServers)}, {"Min Quorum", strconv.FormatUint(uint64(config.MinQuorum), 10)},
				{"Last Contact Threshold", config.LastContactThreshold.String()}, {"Max Trailing Logs", strconv.FormatUint(config.MaxTrailingLogs, 10)},
				{"Server Stabilization Time", config.ServerStabilizationTime.String()},
			})
			return nil
		},
	})
}

func (app *application) autopilotSetConfig() *cli.Command {
	return app.newCommand(commandSpec{
		name: "set-config", short: "update the autopilot configuration",
		long:    "Settings that you omit are unchanged.",
		example: "cluster operator autopilot set-config -cleanup-dead-servers=false\ncluster operator autopilot set-config -min-quorum 3",
		flags: []cli.Flag{
			&cli.BoolFlag{Name: "cleanup-dead-servers", Usage: "remove a dead server from Raft once it is replaced, or after a day"},
			&cli.UintFlag{Name: "min-quorum", Usage: "keep dead voters if fewer than `N` voters would remain"},
			&cli.DurationFlag{Name: "last-contact-threshold", Usage: "a server is unhealthy after `DURATION` without contact to the leader"},
			&cli.Uint64Flag{Name: "max-trailing-logs", Usage: "a server that lags by more than `N` entries is unhealthy and is not promoted"},
			&cli.DurationFlag{Name: "server-stabilization-time", Usage: "promote a server to voter after it has kept up for `DURATION`"},
		},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			config, err := client.AutopilotConfig(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			if c.IsSet("cleanup-dead-servers") {
				config.CleanupDeadServers = c.Bool("cleanup-dead-servers")
			}
			if c.IsSet("min-quorum") {
				config.MinQuorum = c.Uint("min-quorum")
			}
			if c.IsSet("last-contact-threshold") {
				config.LastContactThreshold = api.TextDuration(c.Duration("last-contact-threshold"))
			}
			if c.IsSet("max-trailing-logs") {
				config.MaxTrailingLogs = c.Uint64("max-trailing-logs")
			}
			if c.IsSet("server-stabilization-time") {
				config.ServerStabilizationTime = api.TextDuration(c.Duration("server-stabilization-time"))
			}
			updated, err := client.SetAutopilotConfig(c.ctx(), *config)
			if err != nil {
				return err
			}
			if !updated {
				return errors.New("update autopilot configuration: it was modified concurrently: try again")
			}
			c.out.Line("Autopilot configuration updated")
			return nil
		},
	})
}

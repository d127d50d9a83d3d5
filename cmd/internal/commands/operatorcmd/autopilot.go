// This file implements `cluster operator autopilot`.

package operatorcmd

import (
	"errors"
	"strconv"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
)

func autopilotHealth(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "health", Short: "check the servers and how many of them can fail",
		Long:    "The exit code is 2 if a server is unhealthy.",
		Example: "cluster operator autopilot health", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			health, err := client.AutopilotHealth(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				err = c.PrintStructured(health)
			} else {
				printAutopilotHealth(c.Out, health)
			}
			if err == nil && !health.Healthy {
				return &cli.ExitStatus{Status: exitcode.Failed}
			}
			return err
		},
	})
}

func printAutopilotHealth(o *cli.Output, health *api.AutopilotHealth) {
	o.Pairs([]cli.Pair{{Key: "Healthy", Value: strconv.FormatBool(health.Healthy)}, {Key: "Failure Tolerance", Value: strconv.Itoa(health.FailureTolerance)}})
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
	o.Line("\nFailure Tolerance covers only the quorum. To see which services a lost node would stop, run `cluster node impact`")
}

func autopilotGetConfig(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "get-config", Short: "show the autopilot configuration",
		Example: "cluster operator autopilot get-config", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			config, err := client.AutopilotConfig(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				return c.PrintStructured(config)
			}
			deadClientTimeout := "never"
			if config.DeadClientTimeout != 0 {
				deadClientTimeout = config.DeadClientTimeout.String()
			}
			c.Out.Pairs([]cli.Pair{
				{Key: "Cleanup Dead Servers", Value: strconv.FormatBool(config.CleanupDeadServers)}, {Key: "Min Quorum", Value: strconv.FormatUint(uint64(config.MinQuorum), 10)},
				{Key: "Last Contact Threshold", Value: config.LastContactThreshold.String()}, {Key: "Max Trailing Logs", Value: strconv.FormatUint(config.MaxTrailingLogs, 10)},
				{Key: "Server Stabilization Time", Value: config.ServerStabilizationTime.String()}, {Key: "Dead Client Timeout", Value: deadClientTimeout},
			})
			return nil
		},
	})
}

func autopilotSetConfig(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "set-config", Short: "update the autopilot configuration",
		Long: "Settings that you omit are unchanged.",
		Example: "cluster operator autopilot set-config -cleanup-dead-servers=false\ncluster operator autopilot set-config -min-quorum 3\n" +
			"cluster operator autopilot set-config -dead-client-timeout 24h",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "cleanup-dead-servers", Usage: "remove a dead server from Raft once it is replaced, or after a day"},
			&cli.UintFlag{Name: "min-quorum", Usage: "keep dead voters if fewer than `N` voters would remain"},
			&cli.DurationFlag{Name: "last-contact-threshold", Usage: "a server is unhealthy after `DURATION` without contact to the leader"},
			&cli.Uint64Flag{Name: "max-trailing-logs", Usage: "a server that lags by more than `N` entries is unhealthy and is not promoted"},
			&cli.DurationFlag{Name: "server-stabilization-time", Usage: "promote a server to voter after it has kept up for `DURATION`"},
			cli.TTLFlag("dead-client-timeout", "remove a client without data from the cluster after it has been down for `DURATION`, such as 12h or 7d; 0s keeps all"),
		},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			config, err := client.AutopilotConfig(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			cli.ApplyFlag(c, "cleanup-dead-servers", &config.CleanupDeadServers, c.Bool("cleanup-dead-servers"))
			cli.ApplyFlag(c, "min-quorum", &config.MinQuorum, c.Uint("min-quorum"))
			cli.ApplyFlag(c, "last-contact-threshold", &config.LastContactThreshold, api.TextDuration(c.Duration("last-contact-threshold")))
			cli.ApplyFlag(c, "max-trailing-logs", &config.MaxTrailingLogs, c.Uint64("max-trailing-logs"))
			cli.ApplyFlag(c, "server-stabilization-time", &config.ServerStabilizationTime, api.TextDuration(c.Duration("server-stabilization-time")))
			cli.ApplyFlag(c, "dead-client-timeout", &config.DeadClientTimeout, api.TextDuration(c.TTL("dead-client-timeout")))
			updated, err := client.SetAutopilotConfig(c.Ctx(), *config)
			if err != nil {
				return err
			}
			if !updated {
				return errors.New("update autopilot configuration: it was modified concurrently: try again")
			}
			if err := checkDeadClientTimeout(c, client, config.DeadClientTimeout); err != nil {
				return err
			}
			c.Out.Line("Autopilot configuration updated")
			return nil
		},
	})
}

// checkDeadClientTimeout fails if the leader has dropped the setting, as releases up to 0.4.0 do.
func checkDeadClientTimeout(c *cli.Context, client *api.Client, want api.TextDuration) error {
	if want == 0 {
		return nil
	}
	stored, err := client.AutopilotConfig(c.Ctx(), api.Query{})
	if err == nil && stored.DeadClientTimeout == 0 {
		return errors.New("set the dead client timeout: the leader does not support it: upgrade all servers first")
	}
	return err
}

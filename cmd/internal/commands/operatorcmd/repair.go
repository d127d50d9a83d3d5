// This file implements `cluster node repair`, for a damaged data directory.

package operatorcmd

import (
	"errors"
	"fmt"
	"os"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

// packageConfigDir is the configuration directory of the systemd units.
const packageConfigDir = "/etc/cluster.d"

// NodeRepair returns `cluster node repair`.
func NodeRepair(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "repair", NoAgent: true, Short: "repair this host's damaged data directory",
		Long: "Run it on the node, with the agent stopped. It shows the repairs, and makes them with -yes. The\n" +
			"node keeps its ID and its volumes, and damaged files move to damaged/DATE in the data directory.\n" +
			"A starting agent makes the same repairs, unless they need one of the flags below.\n\n" +
			"A server that has lost its Raft data rejoins the other servers. A sole server needs -snapshot.\n" +
			"Without a snapshot, its jobs and variables are lost: use -new-node, bootstrap a new cluster,\n" +
			"and run `cluster volume adopt` for each volume before you run the jobs again.\n\n" +
			"The exit status is 1 if repairs remain to be made.",
		Example: "cluster node repair\ncluster node repair -yes\ncluster node repair -yes -join @token\n" +
			"cluster node repair -yes -snapshot cluster.snap -passphrase-file passphrase",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "yes", Usage: "make the repairs; otherwise only show them"},
			&cli.StringSliceFlag{Name: "config", KeepSpace: true, Usage: "the agent's configuration `FILE|DIR` (repeatable; default: " + packageConfigDir + ")"},
			&cli.StringFlag{Name: "data-dir", Usage: "the agent's data directory `DIR` (default: as configured)"},
			&cli.StringFlag{Name: "join", Usage: "join again under the same node ID with `TOKEN|@FILE|-`"},
			&cli.StringFlag{Name: "snapshot", Usage: "replace lost Raft data with the cluster snapshot `FILE`"},
			passphraseFlag(),
			&cli.BoolFlag{Name: "force", Usage: "use -snapshot although the cluster has other servers, or -new-node although the node has replicas"},
			&cli.BoolFlag{Name: "new-node", Usage: "give up the node's identity, but keep the volumes' data"},
			cli.JSONFlag(), cli.TemplateFlag(),
		},
		Run: func(c *cli.Context) error {
			options, err := repairOptions(c)
			if err != nil {
				return err
			}
			plan, err := agent.Repair(c.Ctx(), options)
			if plan == nil {
				return err
			}
			if c.WantsStructured() {
				err = errors.Join(err, c.PrintStructured(plan))
			} else {
				printRepairs(c, plan, err == nil)
			}
			if err == nil && !plan.Applied && len(plan.Steps) > 0 {
				return &cli.ExitStatus{Status: exitcode.Error}
			}
			return err
		},
	})
}

func repairOptions(c *cli.Context) (o agent.RepairOptions, err error) {
	o = agent.RepairOptions{Config: config.Default(false, c.App.Getenv), Apply: c.Bool("yes"), Force: c.Bool("force"),
		NewNode: c.Bool("new-node"), Join: agent.JoinSource{Spec: c.String("join"), Stdin: c.Stdin()}, Stderr: c.App.Stderr}
	joins, restores := c.IsSet("join"), c.IsSet("snapshot")
	switch {
	case joins && restores, o.NewNode && (joins || restores):
		return o, errors.New("specify only one of -join, -snapshot and -new-node")
	case joins && o.Join.Spec == "":
		return o, errors.New("read flag -join: the value is empty: expected TOKEN, @FILE or -")
	case !restores && !o.NewNode && o.Force:
		return o, errors.New("-force requires -snapshot or -new-node")
	case !restores && c.IsSet("passphrase-file"):
		return o, errors.New("-passphrase-file requires -snapshot")
	case restores:
		if o.Snapshot, err = os.ReadFile(c.String("snapshot")); err != nil {
			return o, fmt.Errorf("read snapshot: %w", err)
		}
		if o.Passphrase, err = passphrase(c); err != nil {
			return o, err
		}
	}
	paths := c.StringSlice("config")
	if _, err := os.Stat(packageConfigDir); err == nil && len(paths) == 0 && !c.IsSet("data-dir") {
		paths = []string{packageConfigDir}
	}
	o.Config.Drivers = c.App.Drivers
	if _, err := o.Config.Load(paths); err != nil { // the agent prints the warnings
		return o, err
	}
	cli.ApplyFlag(c, "data-dir", &o.Config.DataDir, c.String("data-dir"))
	err = o.Config.Finish()
	return o, err
}

func printRepairs(c *cli.Context, plan *agent.RepairPlan, succeeded bool) {
	for _, step := range plan.Steps {
		c.Out.Line("%s\n  Problem: %s\n  Repair:  %s\n", step.Path, step.Problem, step.Action)
	}
	if plan.KeptIn != "" {
		c.Out.Line("The damaged files are in %s", plan.KeptIn)
	}
	switch {
	case !succeeded:
	case len(plan.Steps) == 0:
		c.Out.Line("Nothing to repair in %s. The agent rebuilds caches, images and volume metadata by itself.", plan.DataDir)
	case !plan.Applied:
		c.Out.Line("Nothing was changed. To repair %s, repeat the command with -yes", plan.DataDir)
	case plan.BootstrapGuard != "":
		c.Out.Line("The node no longer belongs to a cluster. Start its agent with -join.")
		c.Out.Line("To start it with -bootstrap instead, first run `rm %s`", cluster.ShellWord(plan.BootstrapGuard))
	default:
		c.Out.Line("Repaired %s. Start the agent, for example with `systemctl start cluster`", plan.DataDir)
	}
}

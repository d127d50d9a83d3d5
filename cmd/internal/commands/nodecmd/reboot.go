// This file implements `cluster node reboot`.

package nodecmd

import (
	"errors"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func nodeReboot(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "reboot", Short: "reboot hosts, one after another", Args: "[ID|NAME…]", MaxArgs: -1,
		Long: "Prepares each host as `cluster node maintain` does, and reboots it. The next host follows once the\n" +
			"services and replicas have recovered. The reboot stops at the first host that does not return.\n" +
			"At the end, the command lists each service's downtime.\n\n" +
			"The servers carry out the reboot, so it continues if this command is interrupted or its host\n" +
			"reboots. It needs a management token, and agents that run as cluster.service.\n\n" +
			"Exit status: 0 the reboot is complete, 1 error, 2 it has failed or was canceled.",
		Example: "cluster node reboot -all\ncluster node reboot -all -if-required\ncluster node reboot web1 web2\ncluster node reboot -monitor",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "all", Usage: "reboot all hosts that are up"},
			&cli.BoolFlag{Name: "if-required", Usage: "skip the hosts whose package manager does not ask for a reboot"},
			cli.TTLFlag("timeout", "stop if a host is not prepared, or not back, after `DURATION` (default: 15m)"),
			acceptRiskFlag(),
			&cli.BoolFlag{Name: "monitor", Usage: "follow the reboot in progress, or show the result of the last one"},
			&cli.BoolFlag{Name: "cancel", Usage: "reboot no further host, or dismiss a failed reboot"},
			cli.JSONFlag()},
		RunWithClient: runReboot,
	})
}

func runReboot(c *cli.Context, client *api.Client) error {
	hasOptions := c.IsSet("if-required") || c.IsSet("timeout") || c.IsSet("yes")
	switch modes := lists.Count([]bool{c.NArg() > 0, c.Bool("all"), c.Bool("monitor"), c.Bool("cancel")}, func(set bool) bool { return set }); {
	case modes == 0 && hasOptions:
		return errors.New("reboot hosts: name the nodes, or add -all")
	case modes != 1:
		return errors.New("reboot hosts: specify either nodes, -all, -monitor or -cancel")
	case hasOptions && (c.Bool("monitor") || c.Bool("cancel")):
		return errors.New("reboot hosts: -if-required, -timeout and -yes need nodes or -all")
	case c.Bool("monitor"):
		return followReboot(c, client, cluster.ID{})
	case c.Bool("cancel"):
		if err := client.CancelReboot(c.Ctx()); err != nil {
			return explainMaintenanceError("cancel reboot", err)
		}
		c.Out.Line("The reboot is canceled. A host that is already rebooting stays in maintenance until it is back,\n" +
			"or until `cluster node maintain -end NODE`")
		return nil
	}
	timeout, err := timeoutFlag(c)
	if err != nil {
		return err
	}
	req := api.RebootRequest{All: c.Bool("all"), IfRequired: c.Bool("if-required"), Timeout: timeout}
	for _, name := range c.Args().Slice() {
		node, err := resolve.NodeOrServer(c, client, name)
		if err != nil {
			return err
		}
		req.Nodes = append(req.Nodes, node.ID)
	}
	var started *api.Reboot
	err = withConfirmation(c, "reboot hosts", func(force bool) (err error) {
		req.Force = force
		started, err = client.StartReboot(c.Ctx(), req)
		return err
	})
	if err != nil {
		return err
	}
	if pending := hostsWith(started, api.RebootPending); len(pending) > 0 && !c.WantsStructured() {
		c.Out.Line("Rebooting %s. If this command ends early, follow the reboot with `cluster node reboot -monitor`", strings.Join(pending, ", "))
	}
	return followReboot(c, client, started.ID)
}

func hostsWith(r *api.Reboot, status api.RebootStatus) (names []string) {
	for _, host := range r.Hosts {
		if host.Status == status {
			names = append(names, termfmt.OneLine(host.Node))
		}
	}
	return names
}

// followReboot prints the progress and the result of a reboot, or of the latest if id is zero.
func followReboot(c *cli.Context, client *api.Client, id cluster.ID) error {
	p := &progress{c: c, client: client, continues: "the reboot continues: follow it with `cluster node reboot -monitor`, or stop it with -cancel"}
	var r *api.Reboot
	err := p.follow(func(status *api.MaintenanceStatus) bool {
		if r = status.Reboot; r == nil || !id.IsZero() && r.ID != id {
			return true
		}
		id, p.offline = r.ID, r.Timeout+time.Minute // the agent's own host reboots too
		noteHosts(p, status)
		return r.Status != api.RebootRunning
	})
	switch {
	case err != nil:
		return err
	case r == nil:
		return errors.New("monitor reboot: none has been started")
	case r.ID != id:
		return errors.New("monitor reboot: it has ended, and another has started since: follow that with -monitor")
	case c.WantsStructured():
		err = c.PrintStructured(r)
	default:
		printRebootResult(c.Out, r)
	}
	if err == nil && r.Status != api.RebootComplete {
		return &cli.ExitStatus{Status: exitcode.Failed}
	}
	return err
}

func noteHosts(p *progress, status *api.MaintenanceStatus) {
	for _, host := range status.Reboot.Hosts {
		key := host.NodeID.String()
		switch m := status.Of(host.NodeID); {
		case host.Status == api.RebootSkipped:
			p.note(key, "%s: skipped, because %s", host.Node, host.Reason)
		case host.Status == api.RebootComplete:
			p.note(key, "%s: rebooted and recovered after %s", host.Node, host.Took.Round(time.Second))
		case host.Status == api.RebootRunning && m != nil:
			p.noteWaiting(key, host.Node+": "+string(m.Phase)+"; waiting", m.Waiting)
		}
	}
	if status.Reboot.Status == api.RebootRunning {
		p.noteWaiting("next", "Waiting", status.Reboot.Waiting)
	}
}

func printRebootResult(o *cli.Output, r *api.Reboot) {
	if len(r.Services) > 0 {
		rows := [][]string{{"Service", "Downtime"}}
		for _, s := range r.Services {
			rows = append(rows, []string{impacttext.Qualified(s.Namespace, s.Name), formatDowntime(s, r.EndedAt)})
		}
		o.Line("")
		o.Table(rows)
		o.Line("")
	}
	done, left := hostsWith(r, api.RebootComplete), hostsWith(r, api.RebootPending)
	switch {
	case r.Status == api.RebootComplete && len(done) == 0:
		o.Line("No host was rebooted")
	case r.Status == api.RebootComplete:
		o.Line("Rebooted %s in %s", termfmt.Plural(len(done), "host"), r.EndedAt.Sub(r.StartedAt).Round(time.Second))
	case r.Error == "":
		o.Line("The reboot was canceled")
	case r.Waiting.Text == "":
		o.Line("The reboot has stopped: %s", termfmt.OneLine(r.Error))
	default:
		o.Line("The reboot has stopped: %s. It was waiting for %s: see `cluster problems`", termfmt.OneLine(r.Error), termfmt.OneLine(r.Waiting.Text))
	}
	if canceled := hostsWith(r, api.RebootCanceled); len(canceled) > 0 {
		o.Line("In progress at that time: %s", strings.Join(canceled, ", "))
	}
	if len(left) > 0 {
		o.Line("Not touched: %s", strings.Join(left, ", "))
	}
}

// formatDowntime rounds up to seconds, which is about the precision of the measurement.
func formatDowntime(s api.ServiceDowntime, end time.Time) string {
	round := func(d time.Duration) string { return (d + time.Second - 1).Truncate(time.Second).String() }
	switch {
	case !s.DownSince.IsZero():
		return round(s.Downtime+end.Sub(s.DownSince)) + ", and down at the end"
	case s.Downtime == 0:
		return "none"
	}
	return round(s.Downtime)
}

// This file implements `cluster node maintain`, and what it shares with `cluster node reboot`.

package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func acceptRiskFlag() cli.Flag {
	return &cli.BoolFlag{Name: "yes", Usage: "accept the loss of the quorum, or of a volume's only current replica"}
}

func nodeMaintain(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "maintain", Short: "prepare a node for a reboot or shutdown", Args: "ID|NAME", MinArgs: 1, MaxArgs: 1,
		Long: "Hands over leadership and the virtual IP, switches replicated volumes over, and moves the services\n" +
			"that can move. The others keep running until the host shuts down, and start again with it.\n" +
			"Alerts for the node, and rebuilds of its replicas, wait until the timeout. Run the command again\n" +
			"to set a new one.\n\n" +
			"Maintenance ends when the host has rebooted, or with -end. Stateless services then return.\n\n" +
			"Exit status: 0 the node is ready or has recovered, 1 error, 2 the timeout has passed first.",
		Example: "cluster node maintain db1 && ssh db1 reboot\ncluster node maintain -timeout 2h db1\ncluster node maintain -end db1",
		Flags: []cli.Flag{
			cli.TTLFlag("timeout", "delay alerts and rebuilds for `DURATION`, at most 7d (default: 30m)"),
			&cli.BoolFlag{Name: "end", Usage: "end the maintenance without a reboot"},
			acceptRiskFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.Bool("end") && (c.IsSet("timeout") || c.IsSet("yes")) {
				return errors.New("end maintenance: -end cannot be combined with -timeout or -yes")
			}
			node, err := resolve.NodeOrServer(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if _, _, err := client.Maintenance(c.Ctx(), api.Query{}); err != nil { // older servers mistake the other routes for a node's
				return explainMaintenanceError("read maintenance", err)
			}
			if c.Bool("end") {
				return endMaintenance(c, client, node)
			}
			return startMaintenance(c, client, node)
		},
	})
}

func startMaintenance(c *cli.Context, client *api.Client, node resolve.ClusterNode) error {
	timeout, err := timeoutFlag(c)
	if err != nil {
		return err
	}
	err = withConfirmation(c, "start maintenance", func(force bool) error {
		return client.StartMaintenance(c.Ctx(), node.ID, api.MaintenanceRequest{Timeout: timeout, Force: force})
	})
	if err != nil {
		return err
	}
	end := "`cluster node maintain -end " + cluster.ShellWord(node.Name) + "`"
	p := &progress{c: c, client: client, continues: "the maintenance continues: end it with " + end}
	var m *api.Maintenance
	err = p.follow(func(status *api.MaintenanceStatus) bool {
		if m = status.Of(node.ID); m == nil || m.Phase == api.MaintenanceRecovering {
			return true
		}
		if p.printed["start"] == "" { // the text has a relative time
			p.note("start", "Node %s is in maintenance; alerts and rebuilds wait until %s", node.Name, c.Out.Timestamp(m.Until.UnixNano()))
		}
		p.noteWaiting("waiting", "Waiting", m.Waiting)
		return m.Phase != api.MaintenanceDraining || m.Expired
	})
	switch {
	case err != nil:
		return err
	case m == nil || m.Phase == api.MaintenanceRecovering:
		return fmt.Errorf("prepare node %s: its maintenance was ended meanwhile", node.Name)
	case m.Phase == api.MaintenanceDraining:
		c.Out.Line("Node %s is not ready: it still waits for %s. See `cluster problems`, or end the maintenance with %s", node.Name, termfmt.OneLine(m.Waiting.Text), end)
		return &cli.ExitStatus{Status: exitcode.Failed}
	}
	p.note("ready", "Node %s is ready to shut down", node.Name)
	if staying := jobsOn(c.Ctx(), client, node.ID); len(staying) > 0 {
		c.Out.Line("These jobs keep running on it until then: %s", termfmt.OneLine(impacttext.Names(staying, maxImpactRows)))
	}
	c.Out.Line("The maintenance ends when the host has rebooted, or with %s", end)
	return nil
}

// jobsOn returns the jobs that run on the node, as far as they can be read.
func jobsOn(ctx context.Context, client *api.Client, node cluster.ID) (names []string) {
	allocs, _, _ := client.NodeAllocations(ctx, node, api.Query{}) // a server without a client has none
	for _, a := range allocs {
		if !a.Terminal() {
			names = append(names, impacttext.Qualified(a.Namespace(), a.JobID()))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func endMaintenance(c *cli.Context, client *api.Client, node resolve.ClusterNode) error {
	if err := client.EndMaintenance(c.Ctx(), node.ID); err != nil {
		return explainMaintenanceError("end maintenance", err)
	}
	p := &progress{c: c, client: client, continues: "the node's services continue to return"}
	var last api.Maintenance
	err := p.follow(func(status *api.MaintenanceStatus) bool {
		m := status.Of(node.ID)
		if m == nil || m.Phase != api.MaintenanceRecovering {
			return true
		}
		p.noteWaiting("waiting", "Waiting", m.Waiting)
		last = *m
		return false
	})
	switch {
	case err != nil:
		return err
	case last.Waiting.Text != "" && !c.App.Now().Before(last.Until):
		c.Out.Line("The maintenance of node %s has ended without waiting any longer for %s: see `cluster problems`", node.Name, termfmt.OneLine(last.Waiting.Text))
		return &cli.ExitStatus{Status: exitcode.Failed}
	}
	p.note("end", "The maintenance of node %s has ended", node.Name)
	return nil
}

// timeoutFlag returns zero for the servers' default.
func timeoutFlag(c *cli.Context) (time.Duration, error) {
	if timeout := c.TTL("timeout"); timeout > 0 || !c.IsSet("timeout") {
		return timeout, nil
	}
	return 0, fmt.Errorf("read flag -timeout %s: expected a positive duration", c.TTL("timeout"))
}

// withConfirmation sends a request, and again with force if it has risks that the user accepts.
func withConfirmation(c *cli.Context, action string, send func(force bool) error) error {
	err := send(false)
	if cluster.ReasonOf(err) != cluster.ErrorConfirmationRequired {
		return explainMaintenanceError(action, err)
	}
	if !c.Bool("yes") && !c.StdinIsTerminal() {
		return fmt.Errorf("%s: %w\nAdd -yes to accept that", action, err)
	}
	for risk := range strings.Lines(err.Error()) {
		c.Out.Warn("%s", termfmt.OneLine(risk))
	}
	if !c.Bool("yes") && !c.Confirm("Continue?") {
		return fmt.Errorf("%s: not confirmed, so nothing was changed", action)
	}
	return explainMaintenanceError(action, send(true))
}

func explainMaintenanceError(action string, err error) error {
	switch {
	case err == nil:
		return nil
	case cluster.ReasonOf(err) == cluster.ErrorUnknownRoute:
		return fmt.Errorf("%s: the servers run a version without this feature: upgrade them with `cluster upgrade`", action)
	}
	return fmt.Errorf("%s: %w", action, err)
}

// progress follows the records of maintenance, and prints each change once.
type progress struct {
	c         *cli.Context
	client    *api.Client
	continues string        // what happens if the command stops
	offline   time.Duration // how long the agent may be unreachable, if longer than usual
	printed   map[string]string
}

// note prints a line unless it is the last one with that key.
func (p *progress) note(key, format string, args ...any) {
	text := termfmt.OneLine(fmt.Sprintf(format, args...))
	if p.printed == nil {
		p.printed = map[string]string{}
	}
	if p.printed[key] != text && !p.c.WantsStructured() {
		p.c.Out.Line("%s: %s", p.c.Out.Clock(), text)
	}
	p.printed[key] = text
}

func (p *progress) noteWaiting(key, prefix string, o api.Obstacle) {
	if o.Text != "" {
		p.note(key, "%s for %s", prefix, o.Text)
	}
}

// pollWait limits a blocking query, so that a connection to a host that has shut down is noticed.
const pollWait = 5 * time.Second

// follow calls done after each change until it returns true.
func (p *progress) follow(done func(*api.MaintenanceStatus) bool) error {
	c, index, answeredAt := p.c, uint64(0), time.Now()
	for {
		ctx, cancel := context.WithTimeout(c.Ctx(), 3*pollWait)
		status, meta, err := p.client.Maintenance(ctx, api.Query{Index: index, Wait: pollWait})
		cancel()
		switch {
		case c.Ctx().Err() != nil:
			c.Out.Warn("interrupted; %s", p.continues)
			return &cli.ExitStatus{Status: exitcode.Interrupted}
		case err == nil:
			if index, answeredAt = meta.Index, time.Now(); done(status) {
				return nil
			}
			delete(p.printed, "error")
		case !cli.IsTransient(err) && !errors.Is(err, context.DeadlineExceeded):
			return explainMaintenanceError("read progress", err)
		case time.Since(answeredAt) > max(p.offline, cli.ReconnectTimeout):
			return fmt.Errorf("read progress: %w; %s", c.ExplainError(err), p.continues)
		default:
			if time.Since(answeredAt) > 2*pollWait { // a change of the leader is not worth a line
				p.note("error", "The agent at %s does not respond, or has no leader; retrying", c.Address())
			}
			timeutil.Sleep(c.Ctx(), time.Second)
		}
	}
}

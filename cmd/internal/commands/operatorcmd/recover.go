// This file implements `cluster recover`, for a permanent loss of quorum.

package operatorcmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// recoverTimeout is how long the selected server may take to become the leader.
const recoverTimeout = time.Minute

// Recover returns `cluster recover`.
func Recover(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "recover", LocalAgent: true, Short: "recover from a permanent loss of quorum",
		Long: "Lists the copy of the cluster state on every reachable server. With -yes, the server with the\n" +
			"newest copy becomes the only voter and starts a new epoch. Servers that return later set their\n" +
			"old state aside and rejoin as followers, even if their addresses changed.\n\n" +
			"Changes that only the lost servers had are lost. Make sure that those servers are not running,\n" +
			"or the cluster may split into two independent halves (split brain).\n\n" +
			"If an agent does not start because its files are damaged, use `cluster node repair` instead.",
		Example: "cluster recover\ncluster recover -yes",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "yes", Usage: "perform the recovery; otherwise only show what would happen"},
			&cli.BoolFlag{Name: "older", Usage: "recover from this agent's copy even if another server has a newer one"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			view, err := client.ClusterView(c.Ctx())
			if err != nil {
				return err
			}
			chosen, err := selectRecoverySource(c, view)
			if err != nil {
				return err
			}
			if !c.Bool("yes") {
				c.Out.Line("\nNothing was changed. To recover from this copy, run `cluster recover -yes`")
				return &cli.ExitStatus{Status: exitcode.Error}
			}
			started, err := client.Recover(c.Ctx(), api.RecoverRequest{Server: chosen.ID, Older: c.Bool("older")})
			if err != nil {
				return err
			}
			return waitForRecovery(c, client, started)
		},
	})
}

// selectRecoverySource prints the servers' copies of the state and selects the one to recover from.
func selectRecoverySource(c *cli.Context, view *api.ClusterView) (*api.ServerView, error) {
	c.Out.Table(copyRows(c.Out, view))
	if !view.Leader.IsZero() {
		return nil, fmt.Errorf("recover: server %s is the leader: the cluster has quorum and needs no recovery", view.Leader.Short())
	}
	chosen := view.Newest()
	for i := range view.Servers {
		if s := &view.Servers[i]; c.Bool("older") && s.ID == view.Node && s.Copy != nil {
			chosen = s
		}
	}
	if chosen == nil || chosen.Copy.LastIndex == 0 {
		return nil, errors.New("recover: no reachable server has a copy of the state: start a server's agent and run this command there")
	}
	c.Out.Line("\nSelected: %s, last index %d, written %s", chosen.Title(), chosen.Copy.LastIndex, c.Out.Since(chosen.Copy.LastAt))
	for i := range view.Servers {
		if s := &view.Servers[i]; s.Copy == nil && s.Status != "left" {
			c.Out.Line("Unreachable: %s; changes that only it has will be lost, and it must not keep running separately", s.Title())
		}
	}
	return chosen, nil
}

// copyRows returns a table of the servers' copies of the state.
func copyRows(o *cli.Output, view *api.ClusterView) [][]string {
	rows := [][]string{{"Node", "ID", "Address", "Status", "Epoch", "Last Term", "Last Index", "Last Entry", "Last Leader"}}
	for i := range view.Servers {
		s := &view.Servers[i]
		row := []string{s.Name, s.ID.Short(), s.Address, s.Status, "unreachable", "", "", "", ""}
		if k := s.Copy; k != nil {
			row = append(row[:4], strconv.FormatUint(k.Epoch, 10), strconv.FormatUint(k.LastTerm, 10), strconv.FormatUint(k.LastIndex, 10), o.Since(k.LastAt), o.Since(k.Heard))
		}
		rows = append(rows, row)
	}
	return rows
}

// waitForRecovery waits until the selected server is the leader.
func waitForRecovery(c *cli.Context, client *api.Client, started *api.RecoverResponse) error {
	c.Out.Line("Recovering the cluster as epoch %d", started.Epoch)
	if err := waitForLeader(c, client, func(view *api.ClusterView) bool { return view.Leader == started.Server && view.Epoch >= started.Epoch }); err != nil {
		return fmt.Errorf("recover: server %s: %w", started.Server, err)
	}
	c.Out.Line("Server %s is the leader. Returning servers rejoin automatically; remove permanently lost ones with `cluster operator member remove`", started.Server.Short())
	return nil
}

// waitForLeader polls the cluster view until wanted returns true, for at most recoverTimeout.
func waitForLeader(c *cli.Context, client *api.Client, wanted func(*api.ClusterView) bool) error {
	ctx, cancel := context.WithTimeout(c.Ctx(), recoverTimeout)
	defer cancel()
	for ctx.Err() == nil {
		if view, err := client.ClusterView(ctx); err == nil && wanted(view) {
			return nil
		}
		timeutil.Sleep(ctx, 200*time.Millisecond)
	}
	if c.Ctx().Err() != nil {
		return c.Ctx().Err()
	}
	return cluster.Errorf(cluster.CodeUnavailable, "not the leader after %s: check its agent's log", recoverTimeout)
}

// This file implements `cluster server members` and `cluster operator raft`.

package operatorcmd

import (
	"cmp"
	"errors"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func serverMembers(app *cli.App, name string) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "list servers with their gossip and Raft status",
		Long:    "Works without a leader, and even if no server is reachable: the agent reports what it knows.",
		Example: "cluster server members", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.AgentMembers.Path, api.Query{})
			}
			members, err := client.Members(c.Ctx())
			if err != nil {
				return err
			}
			view, err := client.ClusterView(c.Ctx())
			if err != nil {
				return err
			}
			c.Out.Table(memberRows(members, view, c.Bool("verbose")))
			c.Out.Footnotes(view.Problems())
			return nil
		},
	})
}

// memberRows joins the servers' gossip status with their Raft status.
func memberRows(members *api.Members, view *api.ClusterView, verbose bool) [][]string {
	rows := [][]string{{"Name", "Address", "Port", "Status", "Leader", "Raft Version", "Build", "Datacenter", "Region", "ID", "Voter", "Epoch"}}
	servers := map[string]api.ServerView{}
	for _, s := range view.Servers {
		servers[s.ID.String()] = s
	}
	voters := view.Voters()
	lists.SortStable(members.Members, func(a, b api.Member) int { return strings.Compare(a.Name, b.Name) })
	for _, m := range members.Members {
		id := m.Tags["id"]
		s := servers[id]
		row := []string{m.Name, m.Addr, strconv.Itoa(int(m.Port)), cmp.Or(s.Status, m.Status), strconv.FormatBool(s.ID == view.Leader && !s.ID.IsZero()),
			m.Tags["raft_vsn"], cmp.Or(m.Tags["cluster"], m.Tags["build"]), m.Tags["dc"], m.Tags["region"], termfmt.ID(s.ID, verbose), "unknown", "unknown"}
		if voters != nil {
			row[10] = strconv.FormatBool(voters[s.ID])
		}
		if s.Copy != nil {
			row[11] = strconv.FormatUint(s.Copy.Epoch, 10)
		}
		rows = append(rows, row)
	}
	return rows
}

func raftPeers(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list-peers", Short: "list Raft peers and their voter status",
		Example: "cluster operator raft list-peers",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), &cli.BoolFlag{Name: "stale", Usage: "allow a stale response from any server, which works without a leader"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			q := api.Query{Stale: c.Bool("stale")}
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.RaftConfiguration.Path, q)
			}
			list, err := client.RaftConfiguration(c.Ctx(), q)
			if err != nil {
				return err
			}
			lists.Sort(list.Servers, func(a, b api.RaftServer) int { return strings.Compare(a.Node, b.Node) })
			rows := [][]string{{"Node", "ID", "Address", "State", "Voter", "RaftProtocol"}}
			for _, s := range list.Servers {
				state := "follower"
				if s.Leader {
					state = "leader"
				}
				rows = append(rows, []string{s.Node, s.ID.String(), s.Address, state, strconv.FormatBool(s.Voter), s.RaftProtocol})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func raftRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove-peer", Short: "remove a permanently lost server from the Raft peers",
		Long: "The cluster does this automatically when another server replaces it, or after one day. To remove\n" +
			"a running server, use `cluster leave`.",
		Example: "cluster operator raft remove-peer -peer-id 6f1cd9a2-3b4e-4c6d-8a7b-0c1d2e3f4a5b",
		Flags:   []cli.Flag{&cli.StringFlag{Name: "peer-id", Usage: "`ID` of the server"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := cluster.ParseID(c.String("peer-id"))
			if err != nil {
				return errors.New("remove server: specify its full ID with -peer-id: see `cluster operator raft list-peers`")
			}
			if err := client.RemoveRaftPeer(c.Ctx(), id); err != nil {
				return err
			}
			c.Out.Line("Removed server %s from the Raft peers", id)
			return nil
		},
	})
}

func serverForceLeave(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "force-leave", Short: "remove a failed server from the Raft peers", Args: "NAME|ID", MinArgs: 1, MaxArgs: 1,
		Long:    "The server is added again if it comes back. To remove a running server, use `cluster leave`.",
		Example: "cluster server force-leave box-2",
		Flags:   []cli.Flag{&cli.BoolFlag{Name: "prune", Usage: "also revoke its certificate, so that it must join again to return"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if err := client.ForceLeave(c.Ctx(), c.Args().First(), c.Bool("prune")); err != nil {
				return err
			}
			c.Out.Line("Removed server %s from the Raft peers", c.Args().First())
			return nil
		},
	})
}

func raftTransfer(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "transfer-leadership", Short: "transfer leadership to another server",
		Example: "cluster operator raft transfer-leadership\ncluster operator raft transfer-leadership -peer-id 6f1cd9a2-3b4e-4c6d-8a7b-0c1d2e3f4a5b",
		Flags:   []cli.Flag{&cli.StringFlag{Name: "peer-id", Usage: "`ID` of the new leader (default: the most up-to-date server)"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			done, err := client.TransferLeadership(c.Ctx(), c.String("peer-id"))
			switch {
			case err != nil:
				return err
			case done.Noop:
				c.Out.Line("Server %s is already the leader", done.From.ID)
			case done.To.ID == "":
				c.Out.Line("Server %s transferred leadership", done.From.ID)
			default:
				c.Out.Line("Server %s transferred leadership to %s", done.From.ID, done.To.ID)
			}
			return nil
		},
	})
}

// This file implements `cluster server members` and `cluster operator raft`.

package cmd

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) serverMembers(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "list servers with their gossip and Raft status",
		long:    "Works without a leader, and even if no server is reachable: the agent reports what it knows.",
		example: "cluster server members", flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.AgentMembers.Path, api.Query{})
			}
			members, err := client.Members(c.ctx())
			if err != nil {
				return err
			}
			view, err := client.ClusterView(c.ctx())
			if err != nil {
				return err
			}
			c.out.Table(memberRows(members, view, c.Bool("verbose")))
			c.out.footnotes(view.Problems())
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
	slices.SortStableFunc(members.Members, func(a, b api.Member) int { return strings.Compare(a.Name, b.Name) })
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

func (app *application) raftPeers() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list-peers", short: "list Raft peers and their voter status",
		example: "cluster operator raft list-peers",
		flags:   []cli.Flag{jsonFlag(), templateFlag(), &cli.BoolFlag{Name: "stale", Usage: "allow a stale response from any server, which works without a leader"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			q := api.Query{Stale: c.Bool("stale")}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.RaftConfiguration.Path, q)
			}
			list, err := client.RaftConfiguration(c.ctx(), q)
			if err != nil {
				return err
			}
			slices.SortFunc(list.Servers, func(a, b api.RaftServer) int { return strings.Compare(a.Node, b.Node) })
			rows := [][]string{{"Node", "ID", "Address", "State", "Voter", "RaftProtocol"}}
			for _, s := range list.Servers {
				state := "follower"
				if s.Leader {
					state = "leader"
				}
				rows = append(rows, []string{s.Node, s.ID.String(), s.Address, state, strconv.FormatBool(s.Voter), s.RaftProtocol})
			}
			c.out.Table(rows)
			return nil
		},
	})
}

func (app *application) raftRemove() *cli.Command {
	return app.newCommand(commandSpec{
		name: "remove-peer", short: "remove a permanently lost server from the Raft peers",
		long: "The cluster does this automatically when another server replaces it, or after one day. To remove\n" +
			"a running server, use `cluster leave`.",
		example: "cluster operator raft remove-peer -peer-id 6f1cd9a2-3b4e-4c6d-8a7b-0c1d2e3f4a5b",
		flags:   []cli.Flag{&cli.StringFlag{Name: "peer-id", Usage: "`ID` of the server"}},
		run: func(c *cmdContext) error {
			id, err := cluster.ParseID(c.String("peer-id"))
			if err != nil {
				return errors.New("remove server: specify its full ID with -peer-id: see `cluster operator raft list-peers`")
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			if err := client.RemoveRaftPeer(c.ctx(), id); err != nil {
				return err
			}
			c.out.Line("Removed server %s from the Raft peers", id)
			return nil
		},
	})
}

func (app *application) serverForceLeave() *cli.Command {
	return app.newCommand(commandSpec{
		name: "force-leave", short: "remove a failed server from the Raft peers", args: "NAME|ID", minArgs: 1, maxArgs: 1,
		long:    "The server is added again if it comes back. To remove a running server, use `cluster leave`.",
		example: "cluster server force-leave box-2",
		flags:   []cli.Flag{&cli.BoolFlag{Name: "prune", Usage: "also revoke its certificate, so that it must join again to return"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if err := client.ForceLeave(c.ctx(), c.Args().First(), c.Bool("prune")); err != nil {
				return err
			}
			c.out.Line("Removed server %s from the Raft peers", c.Args().First())
			return nil
		},
	})
}

func (app *application) raftTransfer() *cli.Command {
	return app.newCommand(commandSpec{
		name: "transfer-leadership", short: "transfer leadership to another server",
		example: "cluster operator raft transfer-leadership\ncluster operator raft transfer-leadership -peer-id 6f1cd9a2-3b4e-4c6d-8a7b-0c1d2e3f4a5b",
		flags:   []cli.Flag{&cli.StringFlag{Name: "peer-id", Usage: "`ID` of the new leader (default: the most up-to-date server)"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			done, err := client.TransferLeadership(c.ctx(), c.String("peer-id"))
			switch {
			case err != nil:
				return err
			case done.Noop:
				c.out.Line("Server %s is already the leader", done.From.ID)
			case done.To.ID == "":
				c.out.Line("Server %s transferred leadership", done.From.ID)
			default:
				c.out.Line("Server %s transferred leadership to %s", done.From.ID, done.To.ID)
			}
			return nil
		},
	})
}

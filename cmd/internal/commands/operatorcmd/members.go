// This file implements `cluster operator member`.

package operatorcmd

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

func memberList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list cluster members: all nodes with a trusted certificate",
		Example: "cluster operator member list",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			list, _, err := client.TrustedNodes(c.Ctx(), api.Query{})
			if err != nil {
				return err
			}
			if c.WantsStructured() {
				return c.PrintStructured(list)
			}
			rows := [][]string{{"ID", "Name", "Role", "Joined", "Key"}}
			for _, m := range list {
				rows = append(rows, []string{m.ID.String(), m.Name, m.Role, c.Out.Timestamp(m.Joined.UnixNano()), m.Key[:min(len(m.Key), 16)]})
			}
			c.Out.Table(rows)
			return nil
		},
	})
}

func memberRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove", Short: "remove a permanently lost node and revoke its certificate", Args: "ID|NAME", MinArgs: 1, MaxArgs: 1,
		Long: "The node can no longer connect or renew its certificate, and must join again to return. It still\n" +
			"knows the gossip encryption key, so run `cluster operator gossip keyring rotate` afterwards.",
		Example: "cluster operator member remove 4d2ba53b",
		Flags:   []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "remove the node even if it has the only current replica of a volume"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := resolveMemberID(c, client, c.Args().First())
			if err != nil {
				return err
			}
			remove := client.RemoveTrusted
			if c.Bool("force") {
				remove = client.ForceRemoveTrusted
			}
			if err := remove(c.Ctx(), id); err != nil {
				return err
			}
			c.Out.Line("Removed node %s; its certificate is no longer trusted", id)
			return nil
		},
	})
}

// resolveMemberID resolves the name or ID prefix of a member. A full ID needs no lookup.
func resolveMemberID(c *cli.Context, client *api.Client, input string) (cluster.ID, error) {
	if id, err := cluster.ParseID(strings.ToLower(input)); err == nil {
		return id, nil
	}
	members, _, err := client.TrustedNodes(c.Ctx(), api.Query{})
	if err != nil {
		return cluster.ID{}, err
	}
	var found []resolve.PrefixMatch
	var names []string
	add := func(id cluster.ID, name, role string) {
		if !slices.ContainsFunc(found, func(m resolve.PrefixMatch) bool { return m.ID == id.String() }) {
			found, names = append(found, resolve.PrefixMatch{ID: id.String(), Row: []string{id.String(), name, role}}), append(names, name)
		}
	}
	for _, m := range members {
		add(m.ID, m.Name, m.Role)
	}
	nodes, _, _ := client.Nodes(c.Ctx(), api.Query{}) // a restored snapshot may lack a registered node's membership; on error, a full ID still works
	for _, n := range nodes {
		add(n.ID, n.Name, "client")
	}
	text, err := resolve.MatchNameOrPrefix(c.Out, "node", input, []string{"ID", "Name", "Role"}, found, names)
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

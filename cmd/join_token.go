// This file implements `cluster join-token`, `cluster operator member` and `cluster operator gossip
// keyring`.

package cmd

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/urfave/cli/v2"
)

func (app *application) joinToken() *cli.Command {
	return app.newCommand(commandSpec{
		name: "join-token", short: "create a token for joining new nodes to the cluster", args: "server|client", minArgs: 1, maxArgs: 1,
		long: "Only the token is written to standard output. Pass it to `cluster agent -join` on the new node.\n" +
			"Keep it secret, because it lets any host join. To keep it out of the process list, pass it\n" +
			"on standard input, in a file (-join @FILE) or in CLUSTER_JOIN.\n\n" +
			"-rotate revokes all earlier tokens of the role. `cluster join-token -rotate all` revokes the\n" +
			"tokens of both roles without creating a new one.",
		example: "cluster join-token client\ncluster join-token -ttl 15m -uses 1 server\ncluster join-token -rotate all",
		flags: []cli.Flag{
			ttlFlag("ttl", "expire after `DURATION`, such as 15m or 7d (default: 1h)"),
			&cli.IntFlag{Name: "uses", Usage: "allow at most `N` nodes to join (default: unlimited)"},
			&cli.BoolFlag{Name: "rotate", Usage: "revoke all earlier tokens of the role"}, jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.IsSet("uses") && c.Int("uses") < 1 {
				return cluster.Errorf(cluster.CodeInvalid, "read flag -uses: must be at least 1")
			}
			if c.IsSet("ttl") && c.ttl("ttl") <= 0 {
				return cluster.Errorf(cluster.CodeInvalid, "read flag -ttl: expected a duration such as 15m")
			}
			created, err := client.MakeJoinToken(c.ctx(), api.JoinTokenRequest{Role: strings.ToLower(c.Args().First()), TTL: c.ttl("ttl"), Uses: c.Int("uses"), Rotate: c.Bool("rotate")})
			if err != nil {
				return err
			}
			return c.showJoinToken(created)
		},
	})
}

// showJoinToken prints only the token to standard output, for scripts, and the explanations to
// standard error.
func (c *cmdContext) showJoinToken(created *api.JoinToken) error {
	if c.wantsStructured() {
		return c.printStructured(created)
	}
	if c.Bool("rotate") {
		fmt.Fprintf(c.out.ErrOut, "Revoked %d earlier tokens\n", created.Rotated)
	}
	if created.Token == "" {
		return nil
	}
	uses := "any number of nodes"
	if created.Uses > 0 {
		uses = strconv.Itoa(created.Uses) + " nodes"
	}
	fmt.Fprintf(c.out.ErrOut, "Join token for %s with role %s, valid until %s. On the new node, run: cluster agent -join -\n", uses, created.Role, c.out.Timestamp(created.Expires.UnixNano()))
	if token, err := link.ParseToken(created.Token); err == nil {
		c.printTokenAddresses(token.Addresses)
	}
	c.out.Line("%s", created.Token)
	return nil
}

// printTokenAddresses prints the server addresses in a token, which are not visible in its encoded
// form.
func (c *cmdContext) printTokenAddresses(addresses []string) {
	loopback := func(address string) bool {
		host, _ := config.SplitAddress(address)
		ip, err := netip.ParseAddr(host)
		return err == nil && ip.IsLoopback()
	}
	if !slices.ContainsFunc(addresses, func(address string) bool { return !loopback(address) }) {
		c.out.Warn("the token points to %s, which other hosts cannot reach: restart this agent with -advertise set to a reachable address, then create a new token",
			strings.Join(addresses, ", "))
		return
	}
	fmt.Fprintf(c.out.ErrOut, "The token points to %s\n", strings.Join(addresses, ", "))
}

func (app *application) memberList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list cluster members: all nodes with a trusted certificate",
		example: "cluster operator member list",
		flags:   []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			list, _, err := client.TrustedNodes(c.ctx(), api.Query{})
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printStructured(list)
			}
			rows := [][]string{{"ID", "Name", "Role", "Joined", "Key"}}
			for _, m := range list {
				rows = append(rows, []string{m.ID.String(), m.Name, m.Role, c.out.Timestamp(m.Joined.UnixNano()), m.Key[:min(len(m.Key), 16)]})
			}
			c.out.Table(rows)
			return nil
		},
	})
}

func (app *application) memberRemove() *cli.Command {
	return app.newCommand(commandSpec{
		name: "remove", short: "remove a permanently lost node and revoke its certificate", args: "ID|NAME", minArgs: 1, maxArgs: 1,
		long: "The node can no longer connect or renew its certificate, and must join again to return. It still\n" +
			"knows the gossip encryption key, so run `cluster operator gossip keyring rotate` afterwards.",
		example: "cluster operator member remove 4d2ba53b",
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveMemberID(client, c.Args().First())
			if err != nil {
				return err
			}
			if err := client.RemoveTrusted(c.ctx(), id); err != nil {
				return err
			}
			c.out.Line("Removed node %s; its certificate is no longer trusted", id)
			return nil
		},
	})
}

// resolveMemberID resolves the name or ID prefix of a member. A full ID needs no lookup.
func (c *cmdContext) resolveMemberID(client *api.Client, input string) (cluster.ID, error) {
	if id, err := cluster.ParseID(strings.ToLower(input)); err == nil {
		return id, nil
	}
	members, _, err := client.TrustedNodes(c.ctx(), api.Query{})
	if err != nil {
		return cluster.ID{}, err
	}
	var found []prefixMatch
	var names []string
	add := func(id cluster.ID, name, role string) {
		if !slices.ContainsFunc(found, func(m prefixMatch) bool { return m.id == id.String() }) {
			found, names = append(found, prefixMatch{id.String(), []string{id.String(), name, role}}), append(names, name)
		}
	}
	for _, m := range members {
		add(m.ID, m.Name, m.Role)
	}
	nodes, _, _ := client.Nodes(c.ctx(), api.Query{}) // a restored snapshot may lack a registered node's membership; on error, a full ID still works
	for _, n := range nodes {
		add(n.ID, n.Name, "client")
	}
	text, err := c.out.matchNameOrPrefix("node", input, []string{"ID", "Name", "Role"}, found, names)
	if err != nil {
		return cluster.ID{}, err
	}
	return cluster.ParseID(text)
}

func (app *application) keyringList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list gossip encryption keys",
		example: "cluster operator gossip keyring list",
		flags:   []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			view, err := client.Keyring(c.ctx())
			if err != nil {
				return err
			}
			return c.showKeyring(view)
		},
	})
}

func (app *application) keyringRotate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "rotate", short: "rotate the gossip encryption key on all nodes",
		long: "Rotation causes no downtime: the new key is installed on every node, then activated, and then\n" +
			"the old key is removed. Nodes that are down receive the key when they return.",
		example: "cluster operator gossip keyring rotate",
		flags:   []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			view, err := client.RotateKeyring(c.ctx())
			if err != nil {
				return err
			}
			return c.showKeyring(view)
		},
	})
}

func (c *cmdContext) showKeyring(view *api.KeyringView) error {
	if c.wantsStructured() {
		return c.printStructured(view)
	}
	rows := [][]string{{"Key", "Use"}}
	for i, name := range view.Keys {
		use := "decrypts"
		if i == 0 {
			use = "encrypts and decrypts"
		}
		rows = append(rows, []string{name, use})
	}
	c.out.Table(rows)
	if view.Rotating {
		c.out.Line("\nA rotation is in progress; %d live nodes do not have version %d yet", len(view.Waiting), view.Version)
	}
	for _, id := range view.Waiting {
		c.out.Line("  %s", id)
	}
	return nil
}

// This file implements `cluster join-token`.

package operatorcmd

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// JoinToken returns `cluster join-token`.
func JoinToken(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "join-token", Short: "create a token for joining new nodes to the cluster", Args: "server|client", MinArgs: 1, MaxArgs: 1,
		Long: "Only the token is written to standard output. Pass it to `cluster agent -join` on the new node.\n" +
			"Keep it secret, because it lets any host join. To keep it out of the process list, pass it\n" +
			"on standard input, in a file (-join @FILE) or in CLUSTER_JOIN.\n\n" +
			"-rotate revokes all earlier tokens of the role. `cluster join-token -rotate all` revokes the\n" +
			"tokens of both roles without creating a new one.",
		Example: "cluster join-token client\ncluster join-token -ttl 15m -uses 1 server\ncluster join-token -rotate all",
		Flags: []cli.Flag{
			cli.TTLFlag("ttl", "expire after `DURATION`, such as 15m or 7d (default: 1h)"),
			&cli.IntFlag{Name: "uses", Usage: "allow at most `N` nodes to join (default: unlimited)"},
			&cli.BoolFlag{Name: "rotate", Usage: "revoke all earlier tokens of the role"}, cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.IsSet("uses") && c.Int("uses") < 1 {
				return cluster.Errorf(cluster.CodeInvalid, "read flag -uses: must be at least 1")
			}
			if c.IsSet("ttl") && c.TTL("ttl") <= 0 {
				return cluster.Errorf(cluster.CodeInvalid, "read flag -ttl: expected a duration such as 15m")
			}
			created, err := client.MakeJoinToken(c.Ctx(), api.JoinTokenRequest{Role: strings.ToLower(c.Args().First()), TTL: c.TTL("ttl"), Uses: c.Int("uses"), Rotate: c.Bool("rotate")})
			if err != nil {
				return err
			}
			return showJoinToken(c, created)
		},
	})
}

// showJoinToken prints only the token to standard output, for scripts, and the explanations to
// standard error.
func showJoinToken(c *cli.Context, created *api.JoinToken) error {
	if c.WantsStructured() {
		return c.PrintStructured(created)
	}
	if c.Bool("rotate") {
		fmt.Fprintf(c.Out.ErrOut, "Revoked %s\n", termfmt.Plural(created.Rotated, "earlier token"))
	}
	if created.Token == "" {
		return nil
	}
	uses := "any number of nodes"
	if created.Uses > 0 {
		uses = termfmt.Plural(created.Uses, "node")
	}
	fmt.Fprintf(c.Out.ErrOut, "Join token for %s with role %s, valid until %s. On the new node, run: cluster agent -join -\n", uses, created.Role, c.Out.Timestamp(created.Expires.UnixNano()))
	if token, err := link.ParseToken(created.Token); err == nil {
		display.PrintTokenAddresses(c, token.Addresses)
	}
	c.Out.Line("%s", created.Token)
	return nil
}

// This file implements `cluster acl token`.

package aclcmd

import (
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

// tokenFlags returns the flags that configure a token.
func tokenFlags() []cli.Flag {
	return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the token"},
		&cli.StringFlag{Name: "type", Usage: "token `TYPE`: client (limited by its policies) or management (full access)"},
		&cli.StringSliceFlag{Name: "policy", KeepSpace: true, Usage: "attach `POLICY` (repeatable)"},
		&cli.StringSliceFlag{Name: "role-name", KeepSpace: true, Usage: "attach the role `NAME` (repeatable)"},
		&cli.StringSliceFlag{Name: "role-id", KeepSpace: true, Usage: "attach the role `ID` (repeatable)"},
		&cli.BoolFlag{Name: "global", Usage: "mark the token as global (no effect: there is only one region)"}}
}

// roleLinksFromFlags returns the roles of -role-id and -role-name.
func roleLinksFromFlags(c *cli.Context) []cluster.ACLRoleLink {
	var links []cluster.ACLRoleLink
	for _, id := range c.StringSlice("role-id") {
		links = append(links, cluster.ACLRoleLink{ID: id})
	}
	for _, name := range c.StringSlice("role-name") {
		links = append(links, cluster.ACLRoleLink{Name: name})
	}
	return links
}

func tokenCreate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "create", Short: "create an ACL token", Args: "",
		Long:    "Pass the token's Secret ID to other commands with -token or CLUSTER_TOKEN.",
		Example: "cluster acl token create -name deputy -policy reader -ttl 8h\ncluster acl token create -type management -t '{{.SecretID}}'",
		Flags:   append(tokenFlags(), cli.TTLFlag("ttl", "expire after `DURATION`, such as 8h or 90d (default: never)")),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.String("type") != cluster.ACLTokenManagement && len(c.StringSlice("policy"))+len(roleLinksFromFlags(c)) == 0 {
				return cluster.Errorf(cluster.CodeInvalid, "create token: specify -policy NAME, -role-name NAME or -type management, or use `cluster access add` to create a policy and a token together")
			}
			token := &cluster.ACLToken{Name: c.String("name"), Type: cluster.ACLTokenClient, Policies: c.StringSlice("policy"), Roles: roleLinksFromFlags(c),
				Global: c.Bool("global"), ExpirationTTL: cluster.Lifetime(c.TTL("ttl"))}
			if kind := c.String("type"); kind != "" {
				token.Type = kind
			}
			first := grants.HasNoTokens(c, client)
			created, err := client.CreateToken(c.Ctx(), token)
			if err != nil {
				return err
			}
			warnMissingPolicies(c, client, created.Policies)
			if err := display.PrintToken(c, created); err != nil {
				return err
			}
			grants.Report(c, client, created, first)
			return nil
		},
	})
}

// warnMissingPolicies warns about policies that do not exist yet and therefore grant nothing.
func warnMissingPolicies(c *cli.Context, client *api.Client, policies []string) {
	if len(policies) == 0 {
		return
	}
	list, _, err := client.Policies(c.Ctx(), api.Query{})
	if err != nil {
		return // the warning is optional
	}
	for _, name := range policies {
		if !slices.ContainsFunc(list, func(p *cluster.ACLPolicy) bool { return p.Name == name }) {
			c.Out.Warn("policy %q does not exist and grants nothing until you create it with `cluster acl policy apply`", cli.TruncateInput(name))
		}
	}
}

func tokenList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list ACL tokens, without their secrets", Example: "cluster acl token list", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: cli.ListAction(api.ACLTokensList.Path, "No tokens found", (*api.Client).Tokens, []string{"Name", "Type", "Policies", "Roles", "Accessor ID", "Expired"}, func(t *cluster.ACLToken) []string {
			ended := t.ExpirationTime != nil && !app.Now().Before(*t.ExpirationTime)
			return []string{t.Name, t.Type, strings.Join(t.Policies, ","), display.JoinRoleNames(t), t.AccessorID, strconv.FormatBool(ended)}
		}),
	})
}

// findToken finds a token by name or accessor ID prefix and returns it with its secret. It also
// returns the list of all tokens.
func findToken(c *cli.Context, client *api.Client, input string) (*cluster.ACLToken, []*cluster.ACLToken, error) {
	list, _, err := client.Tokens(c.Ctx(), api.Query{})
	if err != nil {
		return nil, nil, err
	}
	found, names := make([]resolve.PrefixMatch, len(list)), make([]string, len(list))
	for i, t := range list {
		found[i], names[i] = resolve.PrefixMatch{ID: t.AccessorID, Row: []string{t.AccessorID, t.Name, t.Type}}, t.Name
	}
	accessor, err := resolve.MatchNameOrPrefix(c.Out, "token", input, []string{"Accessor ID", "Name", "Type"}, found, names)
	if err != nil {
		return nil, nil, err
	}
	t, _, err := client.Token(c.Ctx(), accessor, api.Query{})
	return t, list, err
}

func tokenInfo(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "info", Short: "show an ACL token, including its secret", Args: "ACCESSOR", MinArgs: 1, MaxArgs: 1, Example: "cluster acl token info 8d3c1f7a\ncluster acl token info deputy",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			t, _, err := findToken(c, client, c.Args().First())
			if err != nil {
				return err
			}
			return display.PrintToken(c, t)
		},
	})
}

func tokenSelf(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "self", Short: "show the ACL token in use", Example: "cluster acl token self", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			t, _, err := client.Token(c.Ctx(), "self", api.Query{})
			if err != nil {
				return err
			}
			return display.PrintToken(c, t)
		},
	})
}

func tokenUpdate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "update", Short: "update the name and permissions of an ACL token", Args: "ACCESSOR", MinArgs: 1, MaxArgs: 1,
		Long: "The policies and roles that you specify replace the existing ones. Settings that you omit, the\n" +
			"secret and the expiry time are unchanged.",
		Example: "cluster acl token update -policy reader -policy deployer 8d3c1f7a", Flags: tokenFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			t, _, err := findToken(c, client, c.Args().First())
			if err != nil {
				return err
			}
			cli.ApplyFlag(c, "name", &t.Name, c.String("name"))
			if kind := c.String("type"); kind != "" && kind != t.Type {
				t.Type, t.Policies, t.Roles = kind, nil, nil
			}
			if policies := c.StringSlice("policy"); len(policies) > 0 {
				t.Policies = policies
				warnMissingPolicies(c, client, policies)
			}
			if links := roleLinksFromFlags(c); len(links) > 0 {
				t.Roles = links
			}
			token, err := client.WriteToken(c.Ctx(), t)
			if err != nil {
				return err
			}
			return display.PrintToken(c, token)
		},
	})
}

func tokenDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete an ACL token, revoking it immediately", Args: "ACCESSOR", MinArgs: 1, MaxArgs: 1, Example: "cluster acl token delete 8d3c1f7a",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			t, all, err := findToken(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if err := client.DeleteToken(c.Ctx(), t.AccessorID); err != nil {
				return err
			}
			c.Out.Line("Token %s successfully deleted", t.AccessorID)
			left := slices.ContainsFunc(all, func(other *cluster.ACLToken) bool {
				return other.Type == cluster.ACLTokenManagement && other.AccessorID != t.AccessorID && (other.ExpirationTime == nil || other.ExpirationTime.After(c.App.Now()))
			})
			if t.Type == cluster.ACLTokenManagement && !left {
				c.Out.Line("That was the last management token. Root and the group \"cluster\" still have full access on servers and can create another")
			}
			return nil
		},
	})
}

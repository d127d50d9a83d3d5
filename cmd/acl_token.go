// This file implements `cluster acl token`.

package cmd

import (
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// showToken prints a token, including its secret.
func (c *cmdContext) showToken(t *cluster.ACLToken, err error) error {
	if err != nil {
		return err
	}
	if c.wantsStructured() {
		return c.printStructured(t)
	}
	ends := ""
	if t.ExpirationTime != nil {
		ends = c.out.Timestamp(t.ExpirationTime.UnixNano())
	}
	c.out.pairs([]pair{{"Accessor ID", t.AccessorID}, {"Secret ID", t.SecretID}, {"Name", t.Name}, {"Type", t.Type}, {"Global", strconv.FormatBool(t.Global)},
		{"Create Time", c.out.Timestamp(t.CreateTime.UnixNano())}, {"Expiry Time", ends}, {"Policies", strings.Join(t.Policies, ",")}, {"Roles", joinRoleNames(t)}})
	return nil
}

func joinRoleNames(t *cluster.ACLToken) string {
	var names []string
	for _, link := range t.Roles {
		names = append(names, link.Name)
	}
	return strings.Join(names, ",")
}

// tokenFlags returns the flags that configure a token.
func tokenFlags() []cli.Flag {
	return []cli.Flag{jsonFlag(), templateFlag(),
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the token"},
		&cli.StringFlag{Name: "type", Usage: "token `TYPE`: client (limited by its policies) or management (full access)"},
		&cli.StringSliceFlag{Name: "policy", KeepSpace: true, Usage: "attach `POLICY` (repeatable)"},
		&cli.StringSliceFlag{Name: "role-name", KeepSpace: true, Usage: "attach the role `NAME` (repeatable)"},
		&cli.StringSliceFlag{Name: "role-id", KeepSpace: true, Usage: "attach the role `ID` (repeatable)"},
		&cli.BoolFlag{Name: "global", Usage: "mark the token as global (no effect: there is only one region)"}}
}

// roleLinksFromFlags returns the roles of -role-id and -role-name.
func (c *cmdContext) roleLinksFromFlags() []cluster.ACLRoleLink {
	var links []cluster.ACLRoleLink
	for _, id := range c.StringSlice("role-id") {
		links = append(links, cluster.ACLRoleLink{ID: id})
	}
	for _, name := range c.StringSlice("role-name") {
		links = append(links, cluster.ACLRoleLink{Name: name})
	}
	return links
}

func (app *application) tokenCreate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "create", short: "create an ACL token", args: "",
		long:    "Pass the token's Secret ID to other commands with -token or CLUSTER_TOKEN.",
		example: "cluster acl token create -name deputy -policy reader -ttl 8h\ncluster acl token create -type management -t '{{.SecretID}}'",
		flags:   append(tokenFlags(), ttlFlag("ttl", "expire after `DURATION`, such as 8h or 90d (default: never)")),
		run: func(c *cmdContext) error {
			if c.String("type") != cluster.ACLTokenManagement && len(c.StringSlice("policy"))+len(c.roleLinksFromFlags()) == 0 {
				return cluster.Errorf(cluster.CodeInvalid, "create token: specify -policy NAME, -role-name NAME or -type management, or use `cluster access add` to create a policy and a token together")
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			token := &cluster.ACLToken{Name: c.String("name"), Type: cluster.ACLTokenClient, Policies: c.StringSlice("policy"), Roles: c.roleLinksFromFlags(),
				Global: c.Bool("global"), ExpirationTTL: cluster.Lifetime(c.ttl("ttl"))}
			if kind := c.String("type"); kind != "" {
				token.Type = kind
			}
			first := c.hasNoTokens(client)
			created, err := client.CreateToken(c.ctx(), token)
			if err == nil {
				c.warnMissingPolicies(client, created.Policies)
			}
			if err := c.showToken(created, err); err != nil {
				return err
			}
			c.reportGrants(client, created, first)
			return nil
		},
	})
}

// warnMissingPolicies warns about policies that do not exist yet and therefore grant nothing.
func (c *cmdContext) warnMissingPolicies(client *api.Client, policies []string) {
	if len(policies) == 0 {
		return
	}
	list, _, err := client.Policies(c.ctx(), api.Query{})
	if err != nil {
		return // the warning is optional
	}
	for _, name := range policies {
		if !slices.ContainsFunc(list, func(p *cluster.ACLPolicy) bool { return p.Name == name }) {
			c.out.Warn("policy %q does not exist and grants nothing until you create it with `cluster acl policy apply`", truncateInput(name))
		}
	}
}

func (app *application) tokenList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list ACL tokens, without their secrets", example: "cluster acl token list", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: listAction(api.ACLTokensList.Path, "No tokens found", (*api.Client).Tokens, []string{"Name", "Type", "Policies", "Roles", "Accessor ID", "Expired"}, func(t *cluster.ACLToken) []string {
			ended := t.ExpirationTime != nil && !app.now().Before(*t.ExpirationTime)
			return []string{t.Name, t.Type, strings.Join(t.Policies, ","), joinRoleNames(t), t.AccessorID, strconv.FormatBool(ended)}
		}),
	})
}

// findToken finds a token by name or accessor ID prefix and returns it with its secret. It also
// returns the list of all tokens.
func (c *cmdContext) findToken(client *api.Client, input string) (*cluster.ACLToken, []*cluster.ACLToken, error) {
	list, _, err := client.Tokens(c.ctx(), api.Query{})
	if err != nil {
		return nil, nil, err
	}
	found, names := make([]prefixMatch, len(list)), make([]string, len(list))
	for i, t := range list {
		found[i], names[i] = prefixMatch{t.AccessorID, []string{t.AccessorID, t.Name, t.Type}}, t.Name
	}
	accessor, err := c.out.matchNameOrPrefix("token", input, []string{"Accessor ID", "Name", "Type"}, found, names)
	if err != nil {
		return nil, nil, err
	}
	t, _, err := client.Token(c.ctx(), accessor, api.Query{})
	return t, list, err
}

func (app *application) tokenInfo() *cli.Command {
	return app.newCommand(commandSpec{
		name: "info", short: "show an ACL token, including its secret", args: "ACCESSOR", minArgs: 1, maxArgs: 1, example: "cluster acl token info 8d3c1f7a\ncluster acl token info deputy",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			t, _, err := c.findToken(client, c.Args().First())
			return c.showToken(t, err)
		},
	})
}

func (app *application) tokenSelf() *cli.Command {
	return app.newCommand(commandSpec{
		name: "self", short: "show the ACL token in use", example: "cluster acl token self", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			t, _, err := client.Token(c.ctx(), "self", api.Query{})
			return c.showToken(t, err)
		},
	})
}

func (app *application) tokenUpdate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "update", short: "update the name and permissions of an ACL token", args: "ACCESSOR", minArgs: 1, maxArgs: 1,
		long: "The policies and roles that you specify replace the existing ones. Settings that you omit, the\n" +
			"secret and the expiry time are unchanged.",
		example: "cluster acl token update -policy reader -policy deployer 8d3c1f7a", flags: tokenFlags(),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			t, _, err := c.findToken(client, c.Args().First())
			if err != nil {
				return err
			}
			if c.IsSet("name") {
				t.Name = c.String("name")
			}
			if kind := c.String("type"); kind != "" && kind != t.Type {
				t.Type, t.Policies, t.Roles = kind, nil, nil
			}
			if policies := c.StringSlice("policy"); len(policies) > 0 {
				t.Policies = policies
				c.warnMissingPolicies(client, policies)
			}
			if links := c.roleLinksFromFlags(); len(links) > 0 {
				t.Roles = links
			}
			return c.showToken(client.WriteToken(c.ctx(), t))
		},
	})
}

func (app *application) tokenDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete an ACL token, revoking it immediately", args: "ACCESSOR", minArgs: 1, maxArgs: 1, example: "cluster acl token delete 8d3c1f7a",
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			t, all, err := c.findToken(client, c.Args().First())
			if err != nil {
				return err
			}
			if err := client.DeleteToken(c.ctx(), t.AccessorID); err != nil {
				return err
			}
			c.out.Line("Token %s successfully deleted", t.AccessorID)
			left := slices.ContainsFunc(all, func(other *cluster.ACLToken) bool {
				return other.Type == cluster.ACLTokenManagement && other.AccessorID != t.AccessorID && (other.ExpirationTime == nil || other.ExpirationTime.After(c.app.now()))
			})
			if t.Type == cluster.ACLTokenManagement && !left {
				c.out.Line("That was the last management token. Root and the group \"cluster\" still have full access on servers and can create another")
			}
			return nil
		},
	})
}

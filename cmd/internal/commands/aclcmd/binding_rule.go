// This file implements `cluster acl binding-rule`.

package aclcmd

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

func showRule(c *cli.Context, r *cluster.ACLBindingRule) error {
	if c.WantsStructured() {
		return c.PrintStructured(r)
	}
	c.Out.Pairs([]cli.Pair{{Key: "ID", Value: r.ID}, {Key: "Description", Value: r.Description}, {Key: "Auth Method", Value: r.AuthMethod}, {Key: "Selector", Value: r.Selector}, {Key: "Bind Type", Value: r.BindType},
		{Key: "Bind Name", Value: r.BindName}, {Key: "Create Time", Value: c.Out.Timestamp(r.CreateTime.UnixNano())}, {Key: "Modify Time", Value: c.Out.Timestamp(r.ModifyTime.UnixNano())}})
	return nil
}

// findBindingRule finds a binding rule by ID prefix.
func findBindingRule(c *cli.Context, client *api.Client, input string) (*cluster.ACLBindingRule, error) {
	id, err := resolve.ID(c, "binding rule", input, []string{"ID", "Auth Method", "Description"}, func(prefix string) ([]resolve.PrefixMatch, error) {
		list, _, err := client.BindingRules(c.Ctx(), api.Query{Prefix: prefix})
		found := make([]resolve.PrefixMatch, len(list))
		for i, r := range list {
			found[i] = resolve.PrefixMatch{ID: r.ID, Row: []string{r.ID, r.AuthMethod, r.Description}}
		}
		return found, err
	})
	if err != nil {
		return nil, err
	}
	r, _, err := client.BindingRule(c.Ctx(), id.String(), api.Query{})
	return r, err
}

// ruleFlags returns the flags that configure a binding rule.
func ruleFlags() []cli.Flag {
	return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
		&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the rule"},
		&cli.StringFlag{Name: "selector", Usage: "apply only to logins that match `EXPRESSION`, over value.NAME and list.NAME"},
		&cli.StringFlag{Name: "bind-type", Usage: "`TYPE` of the grant: role, policy or management (full access)"},
		&cli.StringFlag{Name: "bind-name", Usage: "`NAME` of the role or policy; ${value.NAME} expands to a mapped claim"}}
}

// applyRuleFlags updates r from the flags.
func applyRuleFlags(c *cli.Context, r *cluster.ACLBindingRule) *cluster.ACLBindingRule {
	for name, field := range map[string]*string{"description": &r.Description, "auth-method": &r.AuthMethod, "selector": &r.Selector, "bind-type": &r.BindType, "bind-name": &r.BindName} {
		if c.IsSet(name) {
			*field = c.String(name)
		}
	}
	return r
}

func ruleCreate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "create", Short: "create a binding rule for an auth method",
		Long: "A login that matches several rules gets the permissions of all of them. A login that matches\n" +
			"none gets no token.",
		Example: "cluster acl binding-rule create -auth-method ci -selector 'value.project == \"shop/web\"' -bind-type policy -bind-name deploy-web\n" +
			"cluster acl binding-rule create -auth-method sso -selector '\"admins\" in list.groups' -bind-type management",
		Flags: append(ruleFlags(), &cli.StringFlag{Name: "auth-method", Usage: "auth `METHOD` that the rule belongs to"}),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			rule, err := client.WriteBindingRule(c.Ctx(), applyRuleFlags(c, &cluster.ACLBindingRule{}))
			if err != nil {
				return err
			}
			return showRule(c, rule)
		},
	})
}

func ruleUpdate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "update", Short: "update a binding rule", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Long:    "Settings that you omit are unchanged. Tokens that were already issued are not affected.",
		Example: "cluster acl binding-rule update -bind-name deploy-shop 698fdad6",
		Flags:   ruleFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			r, err := findBindingRule(c, client, c.Args().First())
			if err != nil {
				return err
			}
			rule, err := client.WriteBindingRule(c.Ctx(), applyRuleFlags(c, r))
			if err != nil {
				return err
			}
			return showRule(c, rule)
		},
	})
}

func ruleList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list binding rules", Example: "cluster acl binding-rule list", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: cli.ListAction(api.ACLRulesList.Path, "No ACL binding rules found", (*api.Client).BindingRules, []string{"ID", "Description", "Auth Method"}, func(r api.BindingRuleStub) []string {
			return []string{r.ID, r.Description, r.AuthMethod}
		}),
	})
}

func ruleInfo(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "info", Short: "show a binding rule", Args: "ID", MinArgs: 1, MaxArgs: 1, Example: "cluster acl binding-rule info 698fdad6", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			rule, err := findBindingRule(c, client, c.Args().First())
			if err != nil {
				return err
			}
			return showRule(c, rule)
		},
	})
}

func ruleDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete a binding rule; tokens already issued are not affected", Args: "ID", MinArgs: 1, MaxArgs: 1, Example: "cluster acl binding-rule delete 698fdad6",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			r, err := findBindingRule(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if err := client.DeleteBindingRule(c.Ctx(), r.ID); err != nil {
				return err
			}
			c.Out.Line("ACL binding rule %s successfully deleted", r.ID)
			return nil
		},
	})
}

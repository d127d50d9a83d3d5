// This file implements `cluster acl binding-rule`.

package cmd

import (
	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (c *cmdContext) showRule(r *cluster.ACLBindingRule, err error) error {
	if err != nil {
		return err
	}
	if c.wantsStructured() {
		return c.printStructured(r)
	}
	c.out.pairs([]pair{{"ID", r.ID}, {"Description", r.Description}, {"Auth Method", r.AuthMethod}, {"Selector", r.Selector}, {"Bind Type", r.BindType},
		{"Bind Name", r.BindName}, {"Create Time", c.out.Timestamp(r.CreateTime.UnixNano())}, {"Modify Time", c.out.Timestamp(r.ModifyTime.UnixNano())}})
	return nil
}

// findBindingRule finds a binding rule by ID prefix.
func (c *cmdContext) findBindingRule(client *api.Client, input string) (*cluster.ACLBindingRule, error) {
	id, err := c.resolveID("binding rule", input, []string{"ID", "Auth Method", "Description"}, func(prefix string) ([]prefixMatch, error) {
		list, _, err := client.BindingRules(c.ctx(), api.Query{Prefix: prefix})
		found := make([]prefixMatch, len(list))
		for i, r := range list {
			found[i] = prefixMatch{r.ID, []string{r.ID, r.AuthMethod, r.Description}}
		}
		return found, err
	})
	if err != nil {
		return nil, err
	}
	r, _, err := client.BindingRule(c.ctx(), id.String(), api.Query{})
	return r, err
}

// ruleFlags returns the flags that configure a binding rule.
func ruleFlags() []cli.Flag {
	return []cli.Flag{jsonFlag(), templateFlag(),
		&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the rule"},
		&cli.StringFlag{Name: "selector", Usage: "apply only to logins that match `EXPRESSION`, over value.NAME and list.NAME"},
		&cli.StringFlag{Name: "bind-type", Usage: "`TYPE` of the grant: role, policy or management (full access)"},
		&cli.StringFlag{Name: "bind-name", Usage: "`NAME` of the role or policy; ${value.NAME} expands to a mapped claim"}}
}

// applyRuleFlags updates r from the flags.
func (c *cmdContext) applyRuleFlags(r *cluster.ACLBindingRule) *cluster.ACLBindingRule {
	for name, field := range map[string]*string{"description": &r.Description, "auth-method": &r.AuthMethod, "selector": &r.Selector, "bind-type": &r.BindType, "bind-name": &r.BindName} {
		if c.IsSet(name) {
			*field = c.String(name)
		}
	}
	return r
}

func (app *application) ruleCreate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "create", short: "create a binding rule for an auth method",
		long: "A login that matches several rules gets the permissions of all of them. A login that matches\n" +
			"none gets no token.",
		example: "cluster acl binding-rule create -auth-method ci -selector 'value.project == \"shop/web\"' -bind-type policy -bind-name deploy-web\n" +
			"cluster acl binding-rule create -auth-method sso -selector '\"admins\" in list.groups' -bind-type management",
		flags: append(ruleFlags(), &cli.StringFlag{Name: "auth-method", Usage: "auth `METHOD` that the rule belongs to"}),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			return c.showRule(client.WriteBindingRule(c.ctx(), c.applyRuleFlags(&cluster.ACLBindingRule{})))
		},
	})
}

func (app *application) ruleUpdate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "update", short: "update a binding rule", args: "ID", minArgs: 1, maxArgs: 1,
		long:    "Settings that you omit are unchanged. Tokens that were already issued are not affected.",
		example: "cluster acl binding-rule update -bind-name deploy-shop 698fdad6",
		flags:   ruleFlags(),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			r, err := c.findBindingRule(client, c.Args().First())
			if err != nil {
				return err
			}
			return c.showRule(client.WriteBindingRule(c.ctx(), c.applyRuleFlags(r)))
		},
	})
}

func (app *application) ruleList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list binding rules", example: "cluster acl binding-rule list", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: listAction(api.ACLRulesList.Path, "No ACL binding rules found", (*api.Client).BindingRules, []string{"ID", "Description", "Auth Method"}, func(r api.BindingRuleStub) []string {
			return []string{r.ID, r.Description, r.AuthMethod}
		}),
	})
}

func (app *application) ruleInfo() *cli.Command {
	return app.newCommand(commandSpec{
		name: "info", short: "show a binding rule", args: "ID", minArgs: 1, maxArgs: 1, example: "cluster acl binding-rule info 698fdad6", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			return c.showRule(c.findBindingRule(client, c.Args().First()))
		},
	})
}

func (app *application) ruleDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete a binding rule; tokens already issued are not affected", args: "ID", minArgs: 1, maxArgs: 1, example: "cluster acl binding-rule delete 698fdad6",
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			r, err := c.findBindingRule(client, c.Args().First())
			if err != nil {
				return err
			}
			if err := client.DeleteBindingRule(c.ctx(), r.ID); err != nil {
				return err
			}
			c.out.Line("ACL binding rule %s successfully deleted", r.ID)
			return nil
		},
	})
}

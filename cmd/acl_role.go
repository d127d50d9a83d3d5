// This file implements `cluster acl role`.

package cmd

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (c *cmdContext) showRole(r *cluster.ACLRole, err error) error {
	if err != nil {
		return err
	}
	if c.wantsStructured() {
		return c.printStructured(r)
	}
	c.out.pairs([]pair{{"ID", r.ID}, {"Name", r.Name}, {"Description", r.Description}, {"Policies", joinPolicyNames(r)}})
	return nil
}

func joinPolicyNames(r *cluster.ACLRole) string {
	var names []string
	for _, link := range r.Policies {
		names = append(names, link.Name)
	}
	return strings.Join(names, ",")
}

// findRole finds a role by name or ID prefix.
func (c *cmdContext) findRole(client *api.Client, input string) (*cluster.ACLRole, error) {
	list, _, err := client.Roles(c.ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	found, names := make([]prefixMatch, len(list)), make([]string, len(list))
	for i, r := range list {
		found[i], names[i] = prefixMatch{r.ID, []string{r.ID, r.Name}}, r.Name
	}
	id, err := c.out.matchNameOrPrefix("role", input, []string{"ID", "Name"}, found, names)
	if err != nil {
		return nil, err
	}
	return list[slices.IndexFunc(list, func(r *cluster.ACLRole) bool { return r.ID == id })], nil
}

// roleFlags returns the flags that configure a role.
func roleFlags() []cli.Flag {
	return []cli.Flag{jsonFlag(), templateFlag(),
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the role"},
		&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the role"},
		&cli.StringSliceFlag{Name: "policy", KeepSpace: true, Usage: "add `POLICY` to the role (repeatable)"}}
}

func (app *application) roleCreate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "create", short: "create an ACL role, a named set of policies",
		example: "cluster acl role create -name support -policy reader -policy restarter", flags: roleFlags(),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			return c.showRole(client.WriteRole(c.ctx(), c.applyRoleFlags(&cluster.ACLRole{})))
		},
	})
}

// applyRoleFlags updates r from the flags. Policies are added to the existing ones.
func (c *cmdContext) applyRoleFlags(r *cluster.ACLRole) *cluster.ACLRole {
	if c.IsSet("name") {
		r.Name = c.String("name")
	}
	if c.IsSet("description") {
		r.Description = c.String("description")
	}
	for _, name := range c.StringSlice("policy") {
		if link := (cluster.ACLPolicyLink{Name: name}); !slices.Contains(r.Policies, link) {
			r.Policies = append(r.Policies, link)
		}
	}
	return r
}

func (app *application) roleList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list ACL roles (only your own, without permission to list all)", example: "cluster acl role list",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: listAction(api.ACLRolesList.Path, "No roles found", (*api.Client).Roles, []string{"ID", "Name", "Description", "Policies"}, func(r *cluster.ACLRole) []string {
			return []string{r.ID, r.Name, r.Description, joinPolicyNames(r)}
		}),
	})
}

func (app *application) roleInfo() *cli.Command {
	return app.newCommand(commandSpec{
		name: "info", short: "show an ACL role", args: "NAME|ID", minArgs: 1, maxArgs: 1, example: "cluster acl role info support",
		flags: []cli.Flag{jsonFlag(), templateFlag(), &cli.BoolFlag{Name: "by-name", Usage: "look up the role by name (accepted for compatibility; names always work)"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			return c.showRole(c.findRole(client, c.Args().First()))
		},
	})
}

func (app *application) roleUpdate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "update", short: "update an ACL role for all tokens that have it", args: "NAME|ID", minArgs: 1, maxArgs: 1,
		long: "Without -no-merge, policies are added to the existing ones and settings that you omit are\n" +
			"unchanged.",
		example: "cluster acl role update -policy deployer support\ncluster acl role update -no-merge -name support -policy reader support",
		flags:   append(roleFlags(), &cli.BoolFlag{Name: "no-merge", Usage: "replace the whole role, keeping only its ID"}),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			r, err := c.findRole(client, c.Args().First())
			if err != nil {
				return err
			}
			if c.Bool("no-merge") {
				r = &cluster.ACLRole{ID: r.ID}
			}
			return c.showRole(client.WriteRole(c.ctx(), c.applyRoleFlags(r)))
		},
	})
}

func (app *application) roleDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete an ACL role, revoking its permissions from all tokens", args: "NAME|ID", minArgs: 1, maxArgs: 1, example: "cluster acl role delete support",
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			r, err := c.findRole(client, c.Args().First())
			if err != nil {
				return err
			}
			if err := client.DeleteRole(c.ctx(), r.ID); err != nil {
				return err
			}
			c.out.Line("ACL role %s successfully deleted", r.Name)
			return nil
		},
	})
}

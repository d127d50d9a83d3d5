// This file implements `cluster acl role`.

package aclcmd

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/server/api"
)

func showRole(c *cli.Context, r *cluster.ACLRole) error {
	if c.WantsStructured() {
		return c.PrintStructured(r)
	}
	c.Out.Pairs([]cli.Pair{{Key: "ID", Value: r.ID}, {Key: "Name", Value: r.Name}, {Key: "Description", Value: r.Description}, {Key: "Policies", Value: joinPolicyNames(r)}})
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
func findRole(c *cli.Context, client *api.Client, input string) (*cluster.ACLRole, error) {
	list, _, err := client.Roles(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	found, names := make([]resolve.PrefixMatch, len(list)), make([]string, len(list))
	for i, r := range list {
		found[i], names[i] = resolve.PrefixMatch{ID: r.ID, Row: []string{r.ID, r.Name}}, r.Name
	}
	id, err := resolve.MatchNameOrPrefix(c.Out, "role", input, []string{"ID", "Name"}, found, names)
	if err != nil {
		return nil, err
	}
	return list[slices.IndexFunc(list, func(r *cluster.ACLRole) bool { return r.ID == id })], nil
}

// roleFlags returns the flags that configure a role.
func roleFlags() []cli.Flag {
	return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the role"},
		&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the role"},
		&cli.StringSliceFlag{Name: "policy", KeepSpace: true, Usage: "add `POLICY` to the role (repeatable)"}}
}

func roleCreate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "create", Short: "create an ACL role, a named set of policies",
		Example: "cluster acl role create -name support -policy reader -policy restarter", Flags: roleFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			role, err := client.WriteRole(c.Ctx(), applyRoleFlags(c, &cluster.ACLRole{}))
			if err != nil {
				return err
			}
			return showRole(c, role)
		},
	})
}

// applyRoleFlags updates r from the flags. Policies are added to the existing ones.
func applyRoleFlags(c *cli.Context, r *cluster.ACLRole) *cluster.ACLRole {
	cli.ApplyFlag(c, "name", &r.Name, c.String("name"))
	cli.ApplyFlag(c, "description", &r.Description, c.String("description"))
	for _, name := range c.StringSlice("policy") {
		if link := (cluster.ACLPolicyLink{Name: name}); !slices.Contains(r.Policies, link) {
			r.Policies = append(r.Policies, link)
		}
	}
	return r
}

func roleList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list ACL roles (only your own, without permission to list all)", Example: "cluster acl role list",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: cli.ListAction(api.ACLRolesList.Path, "No roles found", (*api.Client).Roles, []string{"ID", "Name", "Description", "Policies"}, func(r *cluster.ACLRole) []string {
			return []string{r.ID, r.Name, r.Description, joinPolicyNames(r)}
		}),
	})
}

func roleInfo(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "info", Short: "show an ACL role", Args: "NAME|ID", MinArgs: 1, MaxArgs: 1, Example: "cluster acl role info support",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), &cli.BoolFlag{Name: "by-name", Usage: "look up the role by name (accepted for compatibility; names always work)"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			role, err := findRole(c, client, c.Args().First())
			if err != nil {
				return err
			}
			return showRole(c, role)
		},
	})
}

func roleUpdate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "update", Short: "update an ACL role for all tokens that have it", Args: "NAME|ID", MinArgs: 1, MaxArgs: 1,
		Long: "Without -no-merge, policies are added to the existing ones and settings that you omit are\n" +
			"unchanged.",
		Example: "cluster acl role update -policy deployer support\ncluster acl role update -no-merge -name support -policy reader support",
		Flags:   append(roleFlags(), &cli.BoolFlag{Name: "no-merge", Usage: "replace the whole role, keeping only its ID"}),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			r, err := findRole(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if c.Bool("no-merge") {
				r = &cluster.ACLRole{ID: r.ID}
			}
			role, err := client.WriteRole(c.Ctx(), applyRoleFlags(c, r))
			if err != nil {
				return err
			}
			return showRole(c, role)
		},
	})
}

func roleDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete an ACL role, revoking its permissions from all tokens", Args: "NAME|ID", MinArgs: 1, MaxArgs: 1, Example: "cluster acl role delete support",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			r, err := findRole(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if err := client.DeleteRole(c.Ctx(), r.ID); err != nil {
				return err
			}
			c.Out.Line("ACL role %s successfully deleted", r.Name)
			return nil
		},
	})
}

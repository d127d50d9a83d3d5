// This file implements `cluster acl bootstrap` and `cluster acl policy`.

package aclcmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func aclBootstrap(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "bootstrap", Short: "create the initial management token", Args: "[FILE|-]", MaxArgs: 1,
		Long: "A management token has full access from wherever the API is reachable. To choose its secret,\n" +
			"pass a UUID in a file or on standard input. Root on a server needs no token, and can create more\n" +
			"with `cluster acl token create -type management`.\n\n" +
			"Bootstrapping works once per cluster. To repeat it, write the reset index from the error message\n" +
			"to server/acl-bootstrap-reset in the leader's data directory.",
		Example: "cluster acl bootstrap\ncluster acl bootstrap - < secret",
		Flags:   []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			secret := ""
			if name := c.Args().First(); name != "" {
				text, err := cli.ReadText(c, name)
				if err != nil {
					return fmt.Errorf("read secret: %w", err)
				}
				secret = strings.TrimSpace(text)
			}
			first := grants.HasNoTokens(c, client)
			token, err := client.BootstrapAccess(c.Ctx(), secret)
			if secret == "" && cluster.CodeOf(err) == cluster.CodeInvalid { // already bootstrapped
				return fmt.Errorf("%w: to create another token, run `cluster acl token create -type management` as root on a server", err)
			}
			if cluster.ReasonOf(err) == cluster.ErrorMalformedToken {
				return fmt.Errorf("%w: expected a UUID, such as the output of `uuidgen`", err)
			}
			if err != nil {
				return err
			}
			if err := display.PrintToken(c, token); err != nil {
				return err
			}
			grants.Report(c, client, token, first)
			if access, err := client.Access(c.Ctx()); err == nil && !access.Closed {
				c.Out.Warn("users on the cluster's nodes still have access without a token: run `cluster access close` to require authentication")
			}
			return nil
		},
	})
}

func policyApply(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "apply", Short: "create or replace an ACL policy", Args: "NAME FILE|-", MinArgs: 2, MaxArgs: 2,
		Long: "The file contains the rules in HCL or JSON. Changes apply to every holder of the policy from the\n" +
			"next request. The policy \"anonymous\" applies to local users without a token.\n" +
			"`cluster access show NAME` prints more examples of rules like this one:\n\n" +
			"  namespace \"shop\" { policy = \"read\" }",
		Example: "cluster acl policy apply -description \"reads logs\" reader reader.hcl\ncluster acl policy apply reader - < reader.hcl",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the policy"},
			&cli.StringFlag{Name: "job", Usage: "bind the policy to the tasks of job `ID`"},
			&cli.StringFlag{Name: "group", Usage: "with -job: bind it only to `GROUP`"},
			&cli.StringFlag{Name: "task", Usage: "with -group: bind it only to `TASK`"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			rules, err := cli.ReadText(c, c.Args().Get(1))
			if err != nil {
				return fmt.Errorf("read rules: %w", err)
			}
			policy := &cluster.ACLPolicy{Name: c.Args().First(), Description: c.String("description"), Rules: rules}
			if job := (cluster.JobACL{JobID: c.String("job"), Group: c.String("group"), Task: c.String("task")}); job != (cluster.JobACL{}) {
				job.Namespace = c.Namespace(cluster.DefaultNamespace)
				policy.JobACL = &job
			}
			before, _, _ := client.Policy(c.Ctx(), policy.Name, api.Query{}) // nil if it is new; the write reports other errors
			if err := client.WritePolicy(c.Ctx(), policy); err != nil {
				return err
			}
			grants.WarnRebound(c, before, policy)
			c.Out.Line("Successfully wrote %q ACL policy!", policy.Name)
			return nil
		},
	})
}

func policyList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list ACL policies (only your own, without permission to list all)", Example: "cluster acl policy list",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run:   listPolicies(api.ACLPoliciesList.Path),
	})
}

func policySelf(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "self", Short: "list your own ACL policies", Example: "cluster acl policy self",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run:   listPolicies(api.ACLPolicySelf.Path),
	})
}

func listPolicies(path string) func(*cli.Context) error {
	read := func(client *api.Client, ctx context.Context, q api.Query) (list []*cluster.ACLPolicy, meta api.Meta, err error) {
		meta, err = client.Get(ctx, path, q, &list)
		return list, meta, err
	}
	return cli.ListAction(path, "No policies found", read, []string{"Name", "Description"}, func(p *cluster.ACLPolicy) []string { return []string{p.Name, p.Description} })
}

func policyInfo(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "info", Short: "show an ACL policy and its rules", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster acl policy info reader",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.ACLPolicyRead.URL(name), api.Query{})
			}
			policy, _, err := client.Policy(c.Ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			pairs := []cli.Pair{{Key: "Name", Value: policy.Name}, {Key: "Description", Value: policy.Description}}
			if job := policy.JobACL; job != nil {
				pairs = append(pairs, cli.Pair{Key: "Namespace", Value: job.Namespace}, cli.Pair{Key: "JobID", Value: job.JobID}, cli.Pair{Key: "Group", Value: job.Group}, cli.Pair{Key: "Task", Value: job.Task})
			}
			c.Out.Pairs(pairs)
			c.Out.Heading("Rules")
			c.Out.Line("%s", strings.TrimSuffix(cmp.Or(policy.Rules, termfmt.None), "\n"))
			return nil
		},
	})
}

func policyDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete an ACL policy, revoking its permissions from all holders", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster acl policy delete reader",
		Run: cli.DeleteAction((*api.Client).DeletePolicy, "Successfully deleted %s policy!"),
	})
}

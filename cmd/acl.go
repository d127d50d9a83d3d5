// This file implements `cluster acl bootstrap` and `cluster acl policy`.

package cmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) aclBootstrap() *cli.Command {
	return app.newCommand(commandSpec{
		name: "bootstrap", short: "create the initial management token", args: "[FILE|-]", maxArgs: 1,
		long: "A management token has full access from wherever the API is reachable. To choose its secret,\n" +
			"pass a UUID in a file or on standard input. Root on a server needs no token, and can create more\n" +
			"with `cluster acl token create -type management`.\n\n" +
			"Bootstrapping works once per cluster. To repeat it, write the reset index from the error message\n" +
			"to server/acl-bootstrap-reset in the leader's data directory.",
		example: "cluster acl bootstrap\ncluster acl bootstrap - < secret",
		flags:   []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			secret := ""
			if name := c.Args().First(); name != "" {
				text, err := readText(c, name)
				if err != nil {
					return fmt.Errorf("read secret: %w", err)
				}
				secret = strings.TrimSpace(text)
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			first := c.hasNoTokens(client)
			token, err := client.BootstrapAccess(c.ctx(), secret)
			if secret == "" && cluster.CodeOf(err) == cluster.CodeInvalid { // already bootstrapped
				return fmt.Errorf("%w: to create another token, run `cluster acl token create -type management` as root on a server", err)
			}
			if cluster.CodeOf(err) == cluster.CodeInvalid && err.Error() == "invalid acl token" {
				return fmt.Errorf("%w: expected a UUID, such as the output of `uuidgen`", err)
			}
			if err := c.showToken(token, err); err != nil {
				return err
			}
			c.reportGrants(client, token, first)
			if access, err := client.Access(c.ctx()); err == nil && !access.Closed {
				c.out.Warn("users on the cluster's nodes still have access without a token: run `cluster access close` to require authentication")
			}
			return nil
		},
	})
}

// readText reads a file, or standard input for "-", and decodes it from any supported encoding.
func readText(c *cmdContext, name string) (string, error) {
	raw, shown, err := readFile(c, name)
	if err != nil {
		return "", err
	}
	text, err := cluster.DecodeText(raw)
	if err != nil {
		return "", fmt.Errorf("%s: %w", shown, err)
	}
	return string(text), nil
}

func (app *application) policyApply() *cli.Command {
	return app.newCommand(commandSpec{
		name: "apply", short: "create or replace an ACL policy", args: "NAME FILE|-", minArgs: 2, maxArgs: 2,
		long: "The file contains the rules in HCL or JSON. Changes apply to every holder of the policy from the\n" +
			"next request. The policy \"anonymous\" applies to local users without a token.\n" +
			"`cluster access show NAME` prints more examples of rules like this one:\n\n" +
			"  namespace \"shop\" { policy = \"read\" }",
		example: "cluster acl policy apply -description \"reads logs\" reader reader.hcl\ncluster acl policy apply reader - < reader.hcl",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the policy"},
			&cli.StringFlag{Name: "job", Usage: "bind the policy to the tasks of job `ID`"},
			&cli.StringFlag{Name: "group", Usage: "with -job: bind it only to `GROUP`"},
			&cli.StringFlag{Name: "task", Usage: "with -group: bind it only to `TASK`"}},
		run: func(c *cmdContext) error {
			rules, err := readText(c, c.Args().Get(1))
			if err != nil {
				return fmt.Errorf("read rules: %w", err)
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			policy := &cluster.ACLPolicy{Name: c.Args().First(), Description: c.String("description"), Rules: rules}
			if job := (cluster.JobACL{JobID: c.String("job"), Group: c.String("group"), Task: c.String("task")}); job != (cluster.JobACL{}) {
				job.Namespace = c.namespace(cluster.DefaultNamespace)
				policy.JobACL = &job
			}
			before, _, _ := client.Policy(c.ctx(), policy.Name, api.Query{}) // nil if it is new; the write reports other errors
			if err := client.WritePolicy(c.ctx(), policy); err != nil {
				return err
			}
			c.warnRebound(before, policy)
			c.out.Line("Successfully wrote %q ACL policy!", policy.Name)
			return nil
		},
	})
}

func (app *application) policyList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list ACL policies (only your own, without permission to list all)", example: "cluster acl policy list",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run:   listPolicies(api.ACLPoliciesList.Path),
	})
}

func (app *application) policySelf() *cli.Command {
	return app.newCommand(commandSpec{
		name: "self", short: "list your own ACL policies", example: "cluster acl policy self",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run:   listPolicies(api.ACLPolicySelf.Path),
	})
}

func listPolicies(path string) func(*cmdContext) error {
	read := func(client *api.Client, ctx context.Context, q api.Query) (list []*cluster.ACLPolicy, meta api.Meta, err error) {
		meta, err = client.Get(ctx, path, q, &list)
		return list, meta, err
	}
	return listAction(path, "No policies found", read, []string{"Name", "Description"}, func(p *cluster.ACLPolicy) []string { return []string{p.Name, p.Description} })
}

func (app *application) policyInfo() *cli.Command {
	return app.newCommand(commandSpec{
		name: "info", short: "show an ACL policy and its rules", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster acl policy info reader",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name := c.Args().First()
			if c.wantsStructured() {
				return c.printAPIObject(client, api.ACLPolicyRead.URL(name), api.Query{})
			}
			policy, _, err := client.Policy(c.ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			pairs := []pair{{"Name", policy.Name}, {"Description", policy.Description}}
			if job := policy.JobACL; job != nil {
				pairs = append(pairs, pair{"Namespace", job.Namespace}, pair{"JobID", job.JobID}, pair{"Group", job.Group}, pair{"Task", job.Task})
			}
			c.out.pairs(pairs)
			c.out.Heading("Rules")
			c.out.Line("%s", strings.TrimSuffix(cmp.Or(policy.Rules, termfmt.None), "\n"))
			return nil
		},
	})
}

func (app *application) policyDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete an ACL policy, revoking its permissions from all holders", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster acl policy delete reader",
		run: deleteAction((*api.Client).DeletePolicy, "Successfully deleted %s policy!"),
	})
}

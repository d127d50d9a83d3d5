package cmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (p *program) aclBootstrap() *cli.Command {
	return p.command(verb{
		name: "bootstrap", short: "make the first management token, once in a cluster's life", args: "[FILE|-]", max: 1,
		long: "Who has it may do everything, from wherever the API is reached. A file, or standard input, may say its secret, a UUID. Whoever is root on a\n" +
			"server needs no such token, and makes more of them with `cluster acl token create -type management`. This command makes another one after\n" +
			"the index that it names was written into the file server/acl-bootstrap-reset of the data directory, on the server that leads.",
		example: "cluster acl bootstrap\ncluster acl bootstrap - < secret",
		flags:   []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *call) error {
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
			first := c.isFirst(client)
			token, err := client.BootstrapAccess(c.ctx(), secret)
			if secret == "" && cluster.CodeOf(err) == cluster.CodeInvalid { // it is done already
				return fmt.Errorf("%w: `cluster acl token create -type management` makes another token, for root on a server", err)
			}
			if err := c.showToken(token, err); err != nil {
				return err
			}
			c.reportGrants(client, token, first)
			if access, err := client.Access(c.ctx()); err == nil && !access.Closed {
				c.out.warn("whoever is on one of the cluster's machines may go on without a token: `cluster access close` changes that")
			}
			return nil
		},
	})
}

// readText reads a file, or standard input for "-", however another system saved it.
func readText(c *call, name string) (string, error) {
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

func (p *program) policyApply() *cli.Command {
	return p.command(verb{
		name: "apply", short: "write a policy, in place of the one of its name", args: "NAME FILE|-", min: 2, max: 2,
		long: "The file has the rules, in HCL or JSON. What they change holds from the next request on, for everybody who has the policy. The policy\n" +
			"\"anonymous\" is that of users of a machine who show no token. Rules look like this; `cluster access show NAME` has more of them:\n\n" +
			"  namespace \"shop\" { policy = \"read\" }",
		example: "cluster acl policy apply -description \"reads logs\" reader reader.hcl\ncluster acl policy apply reader - < reader.hcl",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "description", Usage: "say in a `TEXT` what it is for"},
			&cli.StringFlag{Name: "job", Usage: "bind it to the tasks of the job `ID`"},
			&cli.StringFlag{Name: "group", Usage: "… of one `GROUP` of that"},
			&cli.StringFlag{Name: "task", Usage: "… and of one `TASK` of that"}},
		run: func(c *call) error {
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
			c.out.line("Successfully wrote %q ACL policy!", policy.Name)
			return nil
		},
	})
}

func (p *program) policyList() *cli.Command {
	return p.command(verb{
		name: "list", short: "list the policies, or those that you have, if you may not see others", example: "cluster acl policy list",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run:   listPolicies(api.ACLPoliciesList.Path),
	})
}

func (p *program) policySelf() *cli.Command {
	return p.command(verb{
		name: "self", short: "list the policies that you have", example: "cluster acl policy self",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run:   listPolicies(api.ACLPolicySelf.Path),
	})
}

func listPolicies(path string) func(*call) error {
	read := func(client *api.Client, ctx context.Context, q api.Query) (list []*cluster.ACLPolicy, meta api.Meta, err error) {
		meta, err = client.Get(ctx, path, q, &list)
		return list, meta, err
	}
	return listed(path, "No policies found", read, []string{"Name", "Description"}, func(p *cluster.ACLPolicy) []string { return []string{p.Name, p.Description} })
}

func (p *program) policyInfo() *cli.Command {
	return p.command(verb{
		name: "info", short: "show a policy with its rules", args: "NAME", min: 1, max: 1, example: "cluster acl policy info reader",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *call) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name := c.Args().First()
			if c.asObject() {
				return c.printObject(client, api.ACLPolicyRead.URL(name), api.Query{})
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
			c.out.heading("Rules")
			c.out.line("%s", strings.TrimSuffix(cmp.Or(policy.Rules, none), "\n"))
			return nil
		},
	})
}

func (p *program) policyDelete() *cli.Command {
	return p.command(verb{
		name: "delete", short: "delete a policy: whoever has it loses what it gave", args: "NAME", min: 1, max: 1, example: "cluster acl policy delete reader",
		run: deleted((*api.Client).DeletePolicy, "Successfully deleted %s policy!"),
	})
}

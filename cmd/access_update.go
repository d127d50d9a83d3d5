// This file implements `cluster access update`, which changes permissions and keeps the token.

package cmd

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) accessUpdate() *cli.Command {
	return app.newCommand(commandSpec{
		name: "update", short: "replace the permissions of a user or pipeline", args: "NAME", minArgs: 1, maxArgs: 1,
		long: "The user keeps their login, and the new permissions apply from the next request. Without\n" +
			"-namespace, they apply in the same namespace as before. `cluster access add -h` lists the\n" +
			"permissions.",
		example: "cluster access update deputy -may \"read logs,restart web,scale web\"",
		flags:   []cli.Flag{&cli.StringFlag{Name: "may", Usage: "comma-separated `PERMISSIONS`, such as \"deploy web\""}},
		run:     (*cmdContext).updateAccess,
	})
}

func (c *cmdContext) updateAccess() error {
	if c.String("may") == "" {
		return cluster.Errorf(cluster.CodeInvalid, "update access for %q: -may is required, such as -may \"read logs\"", truncateInput(c.Args().First()))
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	one, all, err := c.findGrantee(client, c.Args().First())
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(all), func(p grantee) bool { return p.id() == one.id() || one.issuedTokenOf(p) })
	namespace, err := c.grantNamespace(client, one, others)
	if err != nil {
		return err
	}
	if c.IsSet("namespace") || namespace == "" {
		namespace = c.namespace(cluster.DefaultNamespace)
	}
	g, err := c.grantIn(one.Name, namespace)
	if err == nil {
		err = c.checkNamespace(client, g)
	}
	if err == nil {
		err = c.warnUnknownJobs(client, g)
	}
	if err == nil {
		err = c.replaceGrant(client, one, all, g)
	}
	if err != nil {
		return err
	}
	c.out.Line("Permissions of %s: %s (before: %s)", one.Name, g.description(), one.May)
	return nil
}

// grantNamespace returns the namespace of the grantee's permissions, or "" if it has all
// permissions. It fails unless the policy named after the grantee may be replaced.
func (c *cmdContext) grantNamespace(client *api.Client, one grantee, others []grantee) (string, error) {
	policy, _, err := client.Policy(c.ctx(), one.Name, api.Query{})
	switch {
	case one.isManagement() && cluster.CodeOf(err) == cluster.CodeNotFound:
		return "", nil
	case ignoreNotFound(err) != nil:
		return "", err
	case err == nil && slices.Equal(one.policyNames(), []string{one.Name}) && (one.Token == nil || len(one.Token.Roles) == 0):
		if own, err := c.isOwnGeneratedPolicy(client, policy, others); err != nil || own {
			_, namespace := splitGrantDescription(policy.Description)
			return namespace, err
		}
	}
	return "", cluster.Errorf(cluster.CodeRejected, "update access for %q: its policies were not created by `cluster access`, were edited, or are shared: "+
		"change them with `cluster acl policy apply`", one.Name)
}

// replaceGrant gives the grantee the permissions of g. all lists every grantee.
func (c *cmdContext) replaceGrant(client *api.Client, one grantee, all []grantee, g grant) error {
	if g.rules != "" {
		if err := client.WritePolicy(c.ctx(), g.policy()); err != nil {
			return err
		}
	}
	if one.isManagement() == (g.rules == "") {
		return nil
	}
	var err error
	if one.Rule != nil {
		g.bindRule(one.Rule)
		_, err = client.WriteBindingRule(c.ctx(), one.Rule)
	} else {
		g.bindToken(one.Token)
		_, err = client.WriteToken(c.ctx(), one.Token)
	}
	if err == nil { // the tokens of running CI jobs have the previous type
		err = c.revokeIssuedTokens(client, one, all)
	}
	if err != nil || g.rules != "" {
		return err
	}
	return ignoreNotFound(client.DeletePolicy(c.ctx(), g.name))
}

// splitGrantDescription is the inverse of [grant.description].
func splitGrantDescription(description string) (permissions, namespace string) {
	at := max(0, strings.LastIndex(description, namespaceSeparator))
	return description[:at], strings.TrimPrefix(description[at:], namespaceSeparator)
}

// isOwnGeneratedPolicy reports whether applyGrant wrote the policy, and no role or other grantee uses
// it.
func (c *cmdContext) isOwnGeneratedPolicy(client *api.Client, policy *cluster.ACLPolicy, others []grantee) (bool, error) {
	if slices.ContainsFunc(others, func(p grantee) bool { return slices.Contains(p.policyNames(), policy.Name) }) {
		return false, nil
	}
	roles, _, err := client.Roles(c.ctx(), api.Query{})
	if err != nil || slices.ContainsFunc(roles, func(r *cluster.ACLRole) bool {
		return slices.Contains(r.Policies, cluster.ACLPolicyLink{Name: policy.Name})
	}) {
		return false, err
	}
	rules, _, err := acl.Rules(splitGrantDescription(policy.Description))
	return err == nil && rules == policy.Rules && policy.JobACL == nil, nil
}

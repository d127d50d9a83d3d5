// This file implements `cluster access update`, which changes permissions and keeps the token.

package accesscmd

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
)

func accessUpdate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "update", Short: "replace the permissions of a user or pipeline", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Long: "The user keeps their login, and the new permissions apply from the next request. Without\n" +
			"-namespace, they apply in the same namespace as before. `cluster access add -h` lists the\n" +
			"permissions.",
		Example:       "cluster access update deputy -may \"read logs,restart web,scale web\"",
		Flags:         []cli.Flag{&cli.StringFlag{Name: "may", Usage: "comma-separated `PERMISSIONS`, such as \"deploy web\""}},
		RunWithClient: updateAccess,
	})
}

func updateAccess(c *cli.Context, client *api.Client) error {
	if c.String("may") == "" {
		return cluster.Errorf(cluster.CodeInvalid, "update access for %q: -may is required, such as -may \"read logs\"", cli.TruncateInput(c.Args().First()))
	}
	one, all, err := findGrantee(c, client, c.Args().First())
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(all), func(p grants.Grantee) bool { return p.ID() == one.ID() || one.IssuedTokenOf(p) })
	namespace, err := grantNamespace(c, client, one, others)
	if err != nil {
		return err
	}
	if c.IsSet("namespace") || namespace == "" {
		namespace = c.Namespace(cluster.DefaultNamespace)
	}
	g, err := grantIn(c, one.Name, namespace)
	if err == nil {
		err = checkNamespace(c, client, g)
	}
	if err == nil {
		err = g.resolveNames(c, client)
	}
	if err == nil {
		err = replaceGrant(c, client, one, all, g)
	}
	if err != nil {
		return err
	}
	c.Out.Line("Permissions of %s: %s (before: %s)", one.Name, g.description(), one.May)
	return nil
}

// grantNamespace returns the namespace of the grantee's permissions, or "" if it has all
// permissions. It fails unless the policy named after the grantee may be replaced.
func grantNamespace(c *cli.Context, client *api.Client, one grants.Grantee, others []grants.Grantee) (string, error) {
	policy, _, err := client.Policy(c.Ctx(), one.Name, api.Query{})
	switch {
	case one.IsManagement() && cluster.CodeOf(err) == cluster.CodeNotFound:
		return "", nil
	case ignoreNotFound(err) != nil:
		return "", err
	case err == nil && slices.Equal(one.PolicyNames(), []string{one.Name}) && (one.Token == nil || len(one.Token.Roles) == 0):
		if own, err := isOwnGeneratedPolicy(c, client, policy, others); err != nil || own {
			_, namespace := splitGrantDescription(policy.Description)
			return namespace, err
		}
	}
	return "", cluster.Errorf(cluster.CodeRejected, "update access for %q: its policies were not created by `cluster access`, were edited, or are shared: "+
		"change them with `cluster acl policy apply`", one.Name)
}

// replaceGrant gives the grantee the permissions of g. all lists every grantee.
func replaceGrant(c *cli.Context, client *api.Client, one grants.Grantee, all []grants.Grantee, g grant) error {
	if g.rules != "" {
		if err := client.WritePolicy(c.Ctx(), g.policy()); err != nil {
			return err
		}
	}
	if one.IsManagement() == (g.rules == "") {
		return nil
	}
	var err error
	if one.Rule != nil {
		g.bindRule(one.Rule)
		_, err = client.WriteBindingRule(c.Ctx(), one.Rule)
	} else {
		g.bindToken(one.Token)
		_, err = client.WriteToken(c.Ctx(), one.Token)
	}
	if err == nil { // the tokens of running CI jobs have the previous type
		err = revokeIssuedTokens(c, client, one, all)
	}
	if err != nil || g.rules != "" {
		return err
	}
	return ignoreNotFound(client.DeletePolicy(c.Ctx(), g.name))
}

// splitGrantDescription is the inverse of [grant.description].
func splitGrantDescription(description string) (permissions, namespace string) {
	at := max(0, strings.LastIndex(description, namespaceSeparator))
	return description[:at], strings.TrimPrefix(description[at:], namespaceSeparator)
}

// isOwnGeneratedPolicy reports whether applyGrant wrote the policy, and no role or other grantee uses
// it.
func isOwnGeneratedPolicy(c *cli.Context, client *api.Client, policy *cluster.ACLPolicy, others []grants.Grantee) (bool, error) {
	if slices.ContainsFunc(others, func(p grants.Grantee) bool { return slices.Contains(p.PolicyNames(), policy.Name) }) {
		return false, nil
	}
	roles, _, err := client.Roles(c.Ctx(), api.Query{})
	if err != nil || slices.ContainsFunc(roles, func(r *cluster.ACLRole) bool {
		return slices.Contains(r.Policies, cluster.ACLPolicyLink{Name: policy.Name})
	}) {
		return false, err
	}
	rules, _, err := acl.Rules(splitGrantDescription(policy.Description))
	return err == nil && rules == policy.Rules && policy.JobACL == nil, nil
}

// This file implements `cluster access list`, `show` and `remove`.

package accesscmd

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/grants"
	"github.com/cluster/cluster/server/api"
)

func accessList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list users, pipelines and their permissions", Example: "cluster access list\ncluster access list -t '{{range .}}{{.Name}}: {{.May}}{{\"\\n\"}}{{end}}'",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			all, err := grants.ListGrantees(c, client)
			if err != nil {
				return err
			}
			anonymous, err := anonymousGrantee(c, client)
			if err != nil {
				return err
			}
			all = append(all, anonymous...)
			if c.WantsStructured() {
				return c.PrintStructured(all)
			}
			have, get := [][]string{{"Name", "Permissions", "Expires"}}, [][]string{{"Name", "Permissions", "Applies To"}}
			for _, one := range all {
				if one.Rule != nil {
					get = append(get, []string{one.Name, one.May, one.AppliesTo()})
				} else {
					have = append(have, []string{one.Name, one.May, formatExpiry(c, one.Token)})
				}
			}
			if len(have) > 1 {
				c.Out.Table(have)
			} else {
				c.Out.Line("No tokens found")
			}
			if len(get) > 1 {
				c.Out.Heading("Identity Provider Logins")
				c.Out.Table(get)
			}
			return nil
		},
	})
}

// anonymousGrantee returns the entry for callers without a token, or nil if there is no anonymous
// policy.
func anonymousGrantee(c *cli.Context, client *api.Client) ([]grants.Grantee, error) {
	policy, _, err := client.Policy(c.Ctx(), cluster.AnonymousPolicy, api.Query{})
	if err != nil {
		return nil, ignoreNotFound(err)
	}
	return []grants.Grantee{{Name: "anonymous (no token)", May: cmp.Or(policy.Description, "policy "+policy.Name), Policies: []*cluster.ACLPolicy{policy}}}, nil
}

// formatExpiry returns the token's expiry time, or "" if it never expires.
func formatExpiry(c *cli.Context, t *cluster.ACLToken) string {
	if t == nil || t.ExpirationTime == nil {
		return ""
	}
	return c.Out.Timestamp(t.ExpirationTime.UnixNano())
}

// findGrantee finds a grantee by name, or by an ID prefix of its token or binding rule.
func findGrantee(c *cli.Context, client *api.Client, input string) (one grants.Grantee, all []grants.Grantee, err error) {
	if all, err = grants.ListGrantees(c, client); err != nil {
		return grants.Grantee{}, nil, err
	}
	found, names := make([]resolve.PrefixMatch, len(all)), make([]string, len(all))
	for i, p := range all {
		found[i], names[i] = resolve.PrefixMatch{ID: p.ID(), Row: []string{p.ID(), p.Name, p.May}}, p.Name
	}
	id, err := resolve.MatchNameOrPrefix(c.Out, "user", input, []string{"ID", "Name", "Permissions"}, found, names)
	if err != nil {
		return grants.Grantee{}, nil, err
	}
	i := slices.IndexFunc(all, func(p grants.Grantee) bool { return p.ID() == id })
	return all[i], all, nil
}

func accessShow(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "show", Short: "show a user's permissions and policy rules", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster access show deputy",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			one, _, err := findGrantee(c, client, c.Args().First())
			if err != nil {
				return err
			}
			for i, policy := range one.Policies {
				if one.Policies[i], _, err = client.Policy(c.Ctx(), policy.Name, api.Query{}); err != nil {
					return err
				}
			}
			if c.WantsStructured() {
				return c.PrintStructured(one)
			}
			if one.Rule != nil {
				c.Out.Pairs([]cli.Pair{{Key: "Name", Value: one.Name}, {Key: "Permissions", Value: one.May}, {Key: "Applies To", Value: one.AppliesTo()},
					{Key: "Created", Value: c.Out.Timestamp(one.Rule.CreateTime.UnixNano())}, {Key: "Binding Rule", Value: one.Rule.ID}})
			} else {
				c.Out.Pairs([]cli.Pair{{Key: "Name", Value: one.Token.Name}, {Key: "Permissions", Value: one.May}, {Key: "Expires", Value: formatExpiry(c, one.Token)},
					{Key: "Created", Value: c.Out.Timestamp(one.Token.CreateTime.UnixNano())}, {Key: "Accessor ID", Value: one.Token.AccessorID}})
			}
			for _, policy := range one.Policies {
				c.Out.Heading("Policy " + policy.Name)
				c.Out.Line("%s", strings.TrimSpace(policy.Rules))
			}
			return nil
		},
	})
}

func accessRemove(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "remove", Short: "revoke a user's access immediately", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster access remove deputy",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			one, all, err := findGrantee(c, client, c.Args().First())
			if err != nil {
				return err
			}
			if err := revokeAccess(c, client, one, all); err != nil {
				return err
			}
			c.Out.Line("Revoked access for %s", one.Name)
			return nil
		},
	})
}

// revokeAccess deletes a grantee's token or binding rule, and everything that was created only for
// it. all lists every grantee.
func revokeAccess(c *cli.Context, client *api.Client, one grants.Grantee, all []grants.Grantee) error {
	if one.Rule == nil {
		if err := client.DeleteToken(c.Ctx(), one.Token.AccessorID); err != nil {
			return err
		}
	} else if err := client.DeleteBindingRule(c.Ctx(), one.Rule.ID); err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(all), func(p grants.Grantee) bool { return p.ID() == one.ID() })
	if err := revokeIssuedTokens(c, client, one, others); err != nil {
		return err
	}
	others = slices.DeleteFunc(others, one.IssuedTokenOf)
	if slices.Equal(one.PolicyNames(), []string{one.Name}) {
		if _, err := deleteGeneratedPolicy(c, client, one.Name, others); err != nil {
			return err
		}
	}
	if one.Rule == nil || slices.ContainsFunc(others, func(p grants.Grantee) bool { return p.Rule != nil && p.Rule.AuthMethod == one.Rule.AuthMethod }) {
		return nil
	}
	return deleteGeneratedAuthMethod(c, client, one.Rule.AuthMethod)
}

// revokeIssuedTokens deletes the tokens that a pipeline's CI jobs have received.
func revokeIssuedTokens(c *cli.Context, client *api.Client, one grants.Grantee, all []grants.Grantee) error {
	for _, other := range all {
		if one.IssuedTokenOf(other) && other.May == one.May {
			if err := ignoreNotFound(client.DeleteToken(c.Ctx(), other.Token.AccessorID)); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteGeneratedPolicy deletes the named policy if applyGrant wrote it and nothing else uses it.
// It reports whether the policy no longer exists.
func deleteGeneratedPolicy(c *cli.Context, client *api.Client, name string, others []grants.Grantee) (gone bool, err error) {
	policy, _, err := client.Policy(c.Ctx(), name, api.Query{})
	if err != nil {
		return cluster.CodeOf(err) == cluster.CodeNotFound, ignoreNotFound(err)
	}
	if own, err := isOwnGeneratedPolicy(c, client, policy, others); !own {
		return false, err
	}
	return true, ignoreNotFound(client.DeletePolicy(c.Ctx(), name))
}

func ignoreNotFound(err error) error {
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil
	}
	return err
}

// freeGranteeName makes name available for a new grant. It fails if a grantee has the name, unless
// its token has expired, or if a policy has the name, unless it was generated and is unused.
func freeGranteeName(c *cli.Context, client *api.Client, name string, all []grants.Grantee) error {
	ended := func(p grants.Grantee) bool {
		return p.Token != nil && p.Token.ExpirationTime != nil && !c.App.Now().Before(*p.Token.ExpirationTime)
	}
	others := []grants.Grantee{}
	for _, p := range all {
		if p.Name == name && !ended(p) {
			return cluster.Errorf(cluster.CodeConflict, "add access for %q: the name is already in use: choose another, or change its permissions with `cluster access update %s`", name, cli.ShellQuote(name))
		}
		if p.Name != name {
			others = append(others, p)
		}
	}
	gone, err := deleteGeneratedPolicy(c, client, name, others)
	if err == nil && !gone {
		err = cluster.Errorf(cluster.CodeConflict, "add access for %q: a policy with that name already exists and may be in use: choose another name", name)
	}
	if err != nil {
		return err
	}
	for _, p := range all {
		if p.Name != name {
			continue
		}
		if err := ignoreNotFound(client.DeleteToken(c.Ctx(), p.Token.AccessorID)); err != nil {
			return err
		}
	}
	return nil
}

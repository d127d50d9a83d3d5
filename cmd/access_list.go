// This file implements `cluster access list`, `show` and `remove`.

package cmd

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// grantee is a token holder, or a binding rule that issues tokens at login, as for a pipeline.
// Exactly one of Token and Rule is set, except for anonymous callers, where both are nil.
type grantee struct {
	Name     string
	May      string                  // the permissions: the policies' descriptions, or else their names
	Token    *cluster.ACLToken       `json:",omitempty"` // without its secret
	Rule     *cluster.ACLBindingRule `json:",omitempty"`
	Policies []*cluster.ACLPolicy
}

// id returns the ID of the binding rule or the accessor ID of the token.
func (p *grantee) id() string {
	if p.Rule != nil {
		return p.Rule.ID
	}
	return p.Token.AccessorID
}

// policyNames returns the names of the grantee's policies.
func (p *grantee) policyNames() []string {
	switch {
	case p.Rule == nil:
		return p.Token.Policies
	case p.Rule.BindType == cluster.ACLBindPolicy:
		return []string{p.Rule.BindName}
	}
	return nil
}

func (p *grantee) isManagement() bool {
	return p.Rule != nil && p.Rule.BindType == cluster.ACLBindManagement || p.Token != nil && p.Token.Type == cluster.ACLTokenManagement
}

// describePermissions returns the grantee's permissions as text. known lists all policies.
func (p *grantee) describePermissions(known []*cluster.ACLPolicy) string {
	if p.isManagement() {
		return "everything"
	}
	var all []string
	for _, name := range p.policyNames() {
		words := "policy " + name
		for _, policy := range known {
			if policy.Name == name && policy.Description != "" {
				words = policy.Description
			}
		}
		all = append(all, words)
	}
	if p.Rule != nil && p.Rule.BindType == cluster.ACLBindRole {
		all = append(all, "role "+p.Rule.BindName)
	}
	if p.Token != nil {
		for _, role := range p.Token.Roles {
			all = append(all, "role "+cmp.Or(role.Name, role.ID))
		}
	}
	return strings.Join(all, "; ")
}

// appliesTo describes the logins that the binding rule matches. It returns "" for a token.
func (p *grantee) appliesTo() string {
	if p.Rule == nil {
		return ""
	}
	return "anyone who logs in with " + p.Rule.AuthMethod + strings.TrimSuffix(", if "+p.Rule.Selector, ", if ")
}

// issuedTokenOf reports whether other's token was issued by a login that matched p's binding rule,
// as for a CI job.
func (p *grantee) issuedTokenOf(other grantee) bool {
	if p.Rule == nil || other.Token == nil {
		return false
	}
	project, ok := strings.CutSuffix(other.Token.Name, " at "+p.Rule.AuthMethod)
	return ok && other.Token.ExpirationTime != nil && strings.Contains(p.Rule.Selector, strconv.Quote(project))
}

// listGrantees returns all token holders, followed by all binding rules.
func (c *cmdContext) listGrantees(client *api.Client) ([]grantee, error) {
	tokens, _, err := client.Tokens(c.ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	policies, _, err := client.Policies(c.ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	rules, _, err := client.BindingRules(c.ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	all := make([]grantee, 0, len(tokens)+len(rules))
	for _, t := range tokens {
		bare := *t
		bare.SecretID = ""
		all = append(all, grantee{Name: tokenLabel(t), Token: &bare})
	}
	for _, stub := range rules {
		rule, _, err := client.BindingRule(c.ctx(), stub.ID, api.Query{})
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			continue // deleted since it was listed
		}
		if err != nil {
			return nil, err
		}
		all = append(all, grantee{Name: cmp.Or(rule.Description, rule.ID), Rule: rule})
	}
	for i := range all {
		p := &all[i]
		p.May, p.Policies = p.describePermissions(policies), []*cluster.ACLPolicy{}
		for _, policy := range policies {
			if slices.Contains(p.policyNames(), policy.Name) {
				p.Policies = append(p.Policies, policy)
			}
		}
	}
	return all, nil
}

func (app *application) accessList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list users, pipelines and their permissions", example: "cluster access list\ncluster access list -t '{{range .}}{{.Name}}: {{.May}}{{\"\\n\"}}{{end}}'",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			all, err := c.listGrantees(client)
			if err != nil {
				return err
			}
			anonymous, err := c.anonymousGrantee(client)
			if err != nil {
				return err
			}
			all = append(all, anonymous...)
			if c.wantsStructured() {
				return c.printStructured(all)
			}
			have, get := [][]string{{"Name", "Permissions", "Expires"}}, [][]string{{"Name", "Permissions", "Applies To"}}
			for _, one := range all {
				if one.Rule != nil {
					get = append(get, []string{one.Name, one.May, one.appliesTo()})
				} else {
					have = append(have, []string{one.Name, one.May, c.formatExpiry(one.Token)})
				}
			}
			if len(have) > 1 {
				c.out.Table(have)
			} else {
				c.out.Line("No tokens found")
			}
			if len(get) > 1 {
				c.out.Heading("Identity Provider Logins")
				c.out.Table(get)
			}
			return nil
		},
	})
}

// anonymousGrantee returns the entry for callers without a token, or nil if there is no anonymous
// policy.
func (c *cmdContext) anonymousGrantee(client *api.Client) ([]grantee, error) {
	policy, _, err := client.Policy(c.ctx(), cluster.AnonymousPolicy, api.Query{})
	if err != nil {
		return nil, ignoreNotFound(err)
	}
	return []grantee{{Name: "anonymous (no token)", May: cmp.Or(policy.Description, "policy "+policy.Name), Policies: []*cluster.ACLPolicy{policy}}}, nil
}

// formatExpiry returns the token's expiry time, or "" if it never expires.
func (c *cmdContext) formatExpiry(t *cluster.ACLToken) string {
	if t == nil || t.ExpirationTime == nil {
		return ""
	}
	return c.out.Timestamp(t.ExpirationTime.UnixNano())
}

// findGrantee finds a grantee by name, or by an ID prefix of its token or binding rule.
func (c *cmdContext) findGrantee(client *api.Client, input string) (one grantee, all []grantee, err error) {
	if all, err = c.listGrantees(client); err != nil {
		return grantee{}, nil, err
	}
	found, names := make([]prefixMatch, len(all)), make([]string, len(all))
	for i, p := range all {
		found[i], names[i] = prefixMatch{p.id(), []string{p.id(), p.Name, p.May}}, p.Name
	}
	id, err := c.out.matchNameOrPrefix("user", input, []string{"ID", "Name", "Permissions"}, found, names)
	if err != nil {
		return grantee{}, nil, err
	}
	i := slices.IndexFunc(all, func(p grantee) bool { return p.id() == id })
	return all[i], all, nil
}

func (app *application) accessShow() *cli.Command {
	return app.newCommand(commandSpec{
		name: "show", short: "show a user's permissions and policy rules", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster access show deputy",
		flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			one, _, err := c.findGrantee(client, c.Args().First())
			if err != nil {
				return err
			}
			for i, policy := range one.Policies {
				if one.Policies[i], _, err = client.Policy(c.ctx(), policy.Name, api.Query{}); err != nil {
					return err
				}
			}
			if c.wantsStructured() {
				return c.printStructured(one)
			}
			if one.Rule != nil {
				c.out.pairs([]pair{{"Name", one.Name}, {"Permissions", one.May}, {"Applies To", one.appliesTo()},
					{"Created", c.out.Timestamp(one.Rule.CreateTime.UnixNano())}, {"Binding Rule", one.Rule.ID}})
			} else {
				c.out.pairs([]pair{{"Name", one.Token.Name}, {"Permissions", one.May}, {"Expires", c.formatExpiry(one.Token)},
					{"Created", c.out.Timestamp(one.Token.CreateTime.UnixNano())}, {"Accessor ID", one.Token.AccessorID}})
			}
			for _, policy := range one.Policies {
				c.out.Heading("Policy " + policy.Name)
				c.out.Line("%s", strings.TrimSpace(policy.Rules))
			}
			return nil
		},
	})
}

func (app *application) accessRemove() *cli.Command {
	return app.newCommand(commandSpec{
		name: "remove", short: "revoke a user's access immediately", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster access remove deputy",
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			one, all, err := c.findGrantee(client, c.Args().First())
			if err != nil {
				return err
			}
			if err := c.revokeAccess(client, one, all); err != nil {
				return err
			}
			c.out.Line("Revoked access for %s", one.Name)
			return nil
		},
	})
}

// revokeAccess deletes a grantee's token or binding rule, and everything that was created only for
// it. all lists every grantee.
func (c *cmdContext) revokeAccess(client *api.Client, one grantee, all []grantee) error {
	if one.Rule == nil {
		if err := client.DeleteToken(c.ctx(), one.Token.AccessorID); err != nil {
			return err
		}
	} else if err := client.DeleteBindingRule(c.ctx(), one.Rule.ID); err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(all), func(p grantee) bool { return p.id() == one.id() })
	if err := c.revokeIssuedTokens(client, one, others); err != nil {
		return err
	}
	others = slices.DeleteFunc(others, one.issuedTokenOf)
	if slices.Equal(one.policyNames(), []string{one.Name}) {
		if _, err := c.deleteGeneratedPolicy(client, one.Name, others); err != nil {
			return err
		}
	}
	if one.Rule == nil || slices.ContainsFunc(others, func(p grantee) bool { return p.Rule != nil && p.Rule.AuthMethod == one.Rule.AuthMethod }) {
		return nil
	}
	return c.deleteGeneratedAuthMethod(client, one.Rule.AuthMethod)
}

// revokeIssuedTokens deletes the tokens that a pipeline's CI jobs have received.
func (c *cmdContext) revokeIssuedTokens(client *api.Client, one grantee, all []grantee) error {
	for _, other := range all {
		if one.issuedTokenOf(other) && other.May == one.May {
			if err := ignoreNotFound(client.DeleteToken(c.ctx(), other.Token.AccessorID)); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteGeneratedPolicy deletes the named policy if applyGrant wrote it and nothing else uses it.
// It reports whether the policy no longer exists.
func (c *cmdContext) deleteGeneratedPolicy(client *api.Client, name string, others []grantee) (gone bool, err error) {
	policy, _, err := client.Policy(c.ctx(), name, api.Query{})
	if err != nil {
		return cluster.CodeOf(err) == cluster.CodeNotFound, ignoreNotFound(err)
	}
	if own, err := c.isOwnGeneratedPolicy(client, policy, others); !own {
		return false, err
	}
	return true, ignoreNotFound(client.DeletePolicy(c.ctx(), name))
}

func ignoreNotFound(err error) error {
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return nil
	}
	return err
}

// freeGranteeName makes name available for a new grant. It fails if a grantee has the name, unless
// its token has expired, or if a policy has the name, unless it was generated and is unused.
func (c *cmdContext) freeGranteeName(client *api.Client, name string, all []grantee) error {
	ended := func(p grantee) bool {
		return p.Token != nil && p.Token.ExpirationTime != nil && !c.app.now().Before(*p.Token.ExpirationTime)
	}
	others := []grantee{}
	for _, p := range all {
		if p.Name == name && !ended(p) {
			return cluster.Errorf(cluster.CodeConflict, "add access for %q: the name is already in use: choose another, or change its permissions with `cluster access update %s`", name, shellQuote(name))
		}
		if p.Name != name {
			others = append(others, p)
		}
	}
	gone, err := c.deleteGeneratedPolicy(client, name, others)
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
		if err := ignoreNotFound(client.DeleteToken(c.ctx(), p.Token.AccessorID)); err != nil {
			return err
		}
	}
	return nil
}

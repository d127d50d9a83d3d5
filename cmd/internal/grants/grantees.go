package grants

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

// Grantee is a token holder, or a binding rule that issues tokens at login, as for a pipeline.
// Exactly one of Token and Rule is set, except for anonymous callers, where both are nil.
type Grantee struct {
	Name     string
	May      string                  // the permissions: the policies' descriptions, or else their names
	Token    *cluster.ACLToken       `json:",omitempty"` // without its secret
	Rule     *cluster.ACLBindingRule `json:",omitempty"`
	Policies []*cluster.ACLPolicy
}

// ID returns the ID of the binding rule or the accessor ID of the token.
func (g *Grantee) ID() string {
	if g.Rule != nil {
		return g.Rule.ID
	}
	return g.Token.AccessorID
}

// PolicyNames returns the names of the grantee's policies.
func (g *Grantee) PolicyNames() []string {
	switch {
	case g.Rule == nil:
		return g.Token.Policies
	case g.Rule.BindType == cluster.ACLBindPolicy:
		return []string{g.Rule.BindName}
	}
	return nil
}

// IsManagement reports whether the grantee has the rights of a management token.
func (g *Grantee) IsManagement() bool {
	return g.Rule != nil && g.Rule.BindType == cluster.ACLBindManagement || g.Token != nil && g.Token.Type == cluster.ACLTokenManagement
}

// describePermissions returns the grantee's permissions as text. known lists all policies.
func (g *Grantee) describePermissions(known []*cluster.ACLPolicy) string {
	if g.IsManagement() {
		return "everything"
	}
	var all []string
	for _, name := range g.PolicyNames() {
		words := "policy " + name
		for _, policy := range known {
			if policy.Name == name && policy.Description != "" {
				words = policy.Description
			}
		}
		all = append(all, words)
	}
	if g.Rule != nil && g.Rule.BindType == cluster.ACLBindRole {
		all = append(all, "role "+g.Rule.BindName)
	}
	if g.Token != nil {
		for _, role := range g.Token.Roles {
			all = append(all, "role "+cmp.Or(role.Name, role.ID))
		}
	}
	return strings.Join(all, "; ")
}

// AppliesTo describes the logins that the binding rule matches. It returns "" for a token.
func (g *Grantee) AppliesTo() string {
	if g.Rule == nil {
		return ""
	}
	return "anyone who logs in with " + g.Rule.AuthMethod + strings.TrimSuffix(", if "+g.Rule.Selector, ", if ")
}

// IssuedTokenOf reports whether other's token was issued by a login that matched g's binding rule,
// as for a CI job.
func (g *Grantee) IssuedTokenOf(other Grantee) bool {
	if g.Rule == nil || other.Token == nil {
		return false
	}
	project, ok := strings.CutSuffix(other.Token.Name, " at "+g.Rule.AuthMethod)
	return ok && other.Token.ExpirationTime != nil && strings.Contains(g.Rule.Selector, strconv.Quote(project))
}

// ListGrantees returns all token holders, followed by all binding rules.
func ListGrantees(c *cli.Context, client *api.Client) ([]Grantee, error) {
	tokens, _, err := client.Tokens(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	policies, _, err := client.Policies(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	rules, _, err := client.BindingRules(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	all := make([]Grantee, 0, len(tokens)+len(rules))
	for _, t := range tokens {
		bare := *t
		bare.SecretID = ""
		all = append(all, Grantee{Name: display.TokenLabel(t), Token: &bare})
	}
	for _, stub := range rules {
		rule, _, err := client.BindingRule(c.Ctx(), stub.ID, api.Query{})
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			continue // deleted since it was listed
		}
		if err != nil {
			return nil, err
		}
		all = append(all, Grantee{Name: cmp.Or(rule.Description, rule.ID), Rule: rule})
	}
	for i := range all {
		p := &all[i]
		p.May, p.Policies = p.describePermissions(policies), []*cluster.ACLPolicy{}
		for _, policy := range policies {
			if slices.Contains(p.PolicyNames(), policy.Name) {
				p.Policies = append(p.Policies, policy)
			}
		}
	}
	return all, nil
}

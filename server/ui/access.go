package ui

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// accessPage is the page about who may do what.
type accessPage struct {
	Self         *cluster.ACLToken // without its secret; nil: the person is known by his connection, or not at all
	May          []string          // what he may do, in words
	MayNot       []string
	Manages      bool // he says who may what, and so sees the others
	Tokens       []tokenRow
	All          int // before the search
	Find         string
	Prev         string // address of the page before, "" if there is none
	Next         string
	Policies     []policyRow
	MorePolicies int // that are not listed
	Roles        []*cluster.ACLRole
	Methods      []authMethodRow
	Notice       string
}

// tokenRow is somebody who has a token.
type tokenRow struct {
	ID, Name   string
	May        string // in words
	Ends       int64  // unix nanoseconds; 0: never
	Since      int64
	Own        bool // it is the token of who looks
	SharedName bool // others are called so, too
}

// Short tells the token from others of its name.
func (t tokenRow) Short() string { return t.ID[:min(8, len(t.ID))] }

// policyRow is a policy in the list.
type policyRow struct {
	*cluster.ACLPolicy
	Tokens int // tokens that have it, by themselves or by a role
}

// authMethodRow is a way to sign in, and what it gives to whom.
type authMethodRow struct {
	api.AuthMethodStub
	Rules []*cluster.ACLBindingRule
	More  int // rules that are not listed
}

const (
	tokensPerPage   = 50
	maxPolicies     = 200
	maxBindingRules = 50 // of a way to sign in: each is asked for by itself
)

// capabilityLabels are what people may do, by what that needs.
var capabilityLabels = []struct {
	needs api.Capability
	words string
}{
	{api.ListJobs, "View jobs and allocations"}, {api.ReadLogs, "Read task logs"}, {api.ReadFS, "Read task files"}, {api.AllocLifecycle, "Restart and reschedule allocations"},
	{api.AllocExec, "Open a terminal in an allocation"}, {api.ScaleJob, "Scale jobs"}, {api.SubmitJob, "Run, update and stop jobs"}, {api.ReadVariable, "Read variables"},
	{api.WriteVariable, "Write variables"}, {api.ReadNode, "View nodes"}, {api.WriteNode, "Drain nodes and change their eligibility"}, {api.ReadAgent, "View servers and metrics"},
	{api.WriteOperator, "Change the cluster configuration"}, {api.ManageAccess, "Manage access control (ACL)"},
}

func showAccess(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	p := accessPage{Find: v.filterText()}
	if v.URL.Query().Get("done") == "removed" {
		p.Notice = "The token was revoked."
	}
	may := make([]bool, len(capabilityLabels))
	var wg sync.WaitGroup
	for i := range capabilityLabels {
		wg.Go(func() { may[i], _ = v.May(ctx, capabilityLabels[i].needs, cluster.AllNamespaces, "") })
	}
	var policies []*cluster.ACLPolicy
	var meta api.Meta
	var err error
	wg.Go(func() { policies, meta, err = v.Policies(ctx, api.Query{Stale: true}) })
	wg.Go(func() { p.Roles, _, _ = v.Roles(ctx, api.Query{Stale: true}) }) // without them the page says less, as below
	if v.token != "" {
		wg.Go(func() {
			if own, _, err := v.Token(ctx, "self", api.Query{Stale: true}); err == nil {
				p.Self = own
				p.Self.SecretID = ""
			}
		})
	}
	wg.Wait()
	if err != nil {
		return err
	}
	for i, one := range capabilityLabels {
		if may[i] {
			p.May = append(p.May, one.words)
			p.Manages = p.Manages || one.needs == api.ManageAccess
		} else {
			p.MayNot = append(p.MayNot, one.words)
		}
	}
	slices.SortFunc(policies, func(a, b *cluster.ACLPolicy) int { return strings.Compare(a.Name, b.Name) })
	policies, p.MorePolicies = truncate(policies, maxPolicies)
	for _, one := range policies {
		p.Policies = append(p.Policies, policyRow{ACLPolicy: one})
	}
	if p.Manages {
		if err := v.addTokens(ctx, &p); err != nil {
			return err
		}
	}
	topics := []string(nil)
	if p.Manages {
		topics = []string{api.TopicACLToken, api.TopicACLPolicy, api.TopicACLRole, api.TopicACLMethod, api.TopicBindingRule}
	}
	return v.render("access", pageInfo{title: "Access", section: "access", topics: topics, index: meta.Index}, p)
}

// addTokens adds what those see who say who may what.
func (v *pageRequest) addTokens(ctx context.Context, p *accessPage) error {
	tokens, _, err := v.Tokens(ctx, api.Query{Stale: true})
	if err != nil {
		return err
	}
	p.All = len(tokens)
	words, number := map[string]string{}, map[string]int{}
	for _, policy := range p.Policies {
		words[policy.Name] = cmp.Or(policy.Description, policy.Name)
	}
	byRole := map[string][]cluster.ACLPolicyLink{}
	for _, role := range p.Roles {
		byRole[role.ID] = role.Policies
	}
	called := map[string]int{}
	for _, t := range tokens {
		called[t.Name]++
	}
	for _, t := range tokens {
		h := tokenRow{ID: t.AccessorID, Name: cmp.Or(t.Name, "token "+t.AccessorID[:min(8, len(t.AccessorID))]), May: "all (management token)", Since: t.CreateTime.UnixNano(), Own: p.Self != nil && p.Self.AccessorID == t.AccessorID, SharedName: t.Name != "" && called[t.Name] > 1}
		if t.ExpirationTime != nil {
			h.Ends = t.ExpirationTime.UnixNano()
		}
		if t.Type != cluster.ACLTokenManagement {
			var gives []string
			has := map[string]bool{}
			for _, name := range t.Policies {
				gives, has[name] = append(gives, cmp.Or(words[name], name)), true
			}
			for _, role := range t.Roles {
				gives = append(gives, "role "+cmp.Or(role.Name, role.ID))
				for _, policy := range byRole[role.ID] {
					has[policy.Name] = true
				}
			}
			for name := range has {
				number[name]++
			}
			h.May = cmp.Or(strings.Join(gives, "; "), "none")
		}
		if hasText(p.Find, h.Name, h.May, h.ID) {
			p.Tokens = append(p.Tokens, h)
		}
	}
	for i := range p.Policies {
		p.Policies[i].Tokens = number[p.Policies[i].Name]
	}
	sort.Slice(p.Tokens, func(i, j int) bool {
		a, b := p.Tokens[i], p.Tokens[j]
		return a.Name < b.Name || a.Name == b.Name && a.ID < b.ID
	})
	p.Tokens, p.Prev, p.Next = paginate(p.Tokens, tokensPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	p.Methods, err = v.authMethodRows(ctx)
	return err
}

// authMethodRows are the ways to sign in, with what they give.
func (v *pageRequest) authMethodRows(ctx context.Context) (all []authMethodRow, err error) {
	stubs, _, err := v.AuthMethods(ctx, api.Query{})
	if err != nil {
		return nil, err
	}
	rules, _, err := v.BindingRules(ctx, api.Query{Stale: true})
	if err != nil {
		return nil, err
	}
	for _, stub := range stubs {
		line := authMethodRow{AuthMethodStub: stub}
		own := slices.DeleteFunc(slices.Clone(rules), func(one api.BindingRuleStub) bool { return one.AuthMethod != stub.Name })
		own, line.More = truncate(own, maxBindingRules)
		for _, one := range own {
			if rule, _, err := v.BindingRule(ctx, one.ID, api.Query{Stale: true}); err == nil { // else it is gone meanwhile
				line.Rules = append(line.Rules, rule)
			}
		}
		all = append(all, line)
	}
	return all, nil
}

// policyPage is the page of one policy.
type policyPage struct {
	*cluster.ACLPolicy
	Roles []string // that have it
}

func showPolicy(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	name := v.PathValue("policy")
	policy, _, err := v.Policy(ctx, name, api.Query{Stale: true})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		return cluster.Errorf(cluster.CodeNotFound, "Policy %q does not exist, or is not attached to your token.", name)
	}
	if err != nil {
		return err
	}
	p := policyPage{ACLPolicy: policy}
	roles, _, _ := v.Roles(ctx, api.Query{Stale: true}) // without them the page says less
	for _, role := range roles {
		if slices.Contains(role.Policies, cluster.ACLPolicyLink{Name: policy.Name}) {
			p.Roles = append(p.Roles, role.Name)
		}
	}
	return v.render("policy", pageInfo{title: policy.Name, section: "access"}, p)
}

// revokeToken takes somebody's token back.
func revokeToken(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	if err := v.DeleteToken(ctx, v.PostFormValue("token")); err != nil {
		return err
	}
	return v.redirect("/ui/access?done=removed")
}

// accessRoutes are the pages about who may do what.
func (h *handler) accessRoutes() {
	h.pages.Handle("GET /ui/access", h.pageHandler(showAccess))
	h.pages.Handle("GET /ui/access/policies/{policy}", h.pageHandler(showPolicy))
	h.pages.Handle("POST /ui/access/remove", h.pageHandler(revokeToken))
}

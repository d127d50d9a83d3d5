// This file implements the ACL pages.

package ui

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// accessPage is the ACL page.
type accessPage struct {
	Self         *cluster.ACLToken // without its secret; nil if the user has no token
	May          []string          // labels of the user's capabilities
	MayNot       []string
	Manages      bool // the user manages ACLs, and so sees all tokens
	Tokens       []tokenRow
	All          int // before filtering
	Find         string
	Prev         string // URL of the previous page, or ""
	Next         string
	Policies     []policyRow
	MorePolicies int // that are not listed
	Roles        []*cluster.ACLRole
	Methods      []authMethodRow
	Notice       string
}

type tokenRow struct {
	ID, Name   string
	May        string // a description of its permissions
	Ends       int64  // unix nanoseconds; 0: never
	Since      int64
	Own        bool // the current user's token
	SharedName bool // another token has the same name
}

// Short returns an ID prefix that distinguishes tokens with the same name.
func (t tokenRow) Short() string { return t.ID[:min(8, len(t.ID))] }

type policyRow struct {
	*cluster.ACLPolicy
	Tokens int // tokens that have it, directly or through a role
}

// authMethodRow is an auth method with its binding rules.
type authMethodRow struct {
	api.AuthMethodStub
	Rules []*cluster.ACLBindingRule
	More  int // rules that are not listed
}

const (
	tokensPerPage   = 50
	maxPolicies     = 200
	maxBindingRules = 50 // per auth method; each takes a request
)

// capabilityLabels describes the capabilities that the page lists.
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
	wg.Go(func() { p.Roles, _, _ = v.Roles(ctx, api.Query{Stale: true}) }) // optional, as is the next request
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
	lists.Sort(policies, func(a, b *cluster.ACLPolicy) int { return strings.Compare(a.Name, b.Name) })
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

// addTokens adds the tokens and auth methods, which only ACL managers see.
func (pr *pageRequest) addTokens(ctx context.Context, p *accessPage) error {
	tokens, _, err := pr.Tokens(ctx, api.Query{Stale: true})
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
	p.Tokens, p.Prev, p.Next = paginate(p.Tokens, tokensPerPage, parsePageNumber(pr.URL.Query().Get("page")), pr.URL)
	p.Methods, err = pr.authMethodRows(ctx)
	return err
}

func (pr *pageRequest) authMethodRows(ctx context.Context) (all []authMethodRow, err error) {
	stubs, _, err := pr.AuthMethods(ctx, api.Query{})
	if err != nil {
		return nil, err
	}
	rules, _, err := pr.BindingRules(ctx, api.Query{Stale: true})
	if err != nil {
		return nil, err
	}
	for _, stub := range stubs {
		line := authMethodRow{AuthMethodStub: stub}
		own := slices.DeleteFunc(slices.Clone(rules), func(one api.BindingRuleStub) bool { return one.AuthMethod != stub.Name })
		own, line.More = truncate(own, maxBindingRules)
		for _, one := range own {
			if rule, _, err := pr.BindingRule(ctx, one.ID, api.Query{Stale: true}); err == nil { // otherwise it was just deleted
				line.Rules = append(line.Rules, rule)
			}
		}
		all = append(all, line)
	}
	return all, nil
}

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
	roles, _, _ := v.Roles(ctx, api.Query{Stale: true}) // optional
	for _, role := range roles {
		if slices.Contains(role.Policies, cluster.ACLPolicyLink{Name: policy.Name}) {
			p.Roles = append(p.Roles, role.Name)
		}
	}
	return v.render("policy", pageInfo{title: policy.Name, section: "access"}, p)
}

func revokeToken(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	if err := v.DeleteToken(ctx, v.PostFormValue("token")); err != nil {
		return err
	}
	return v.redirect("/ui/access?done=removed")
}

func (h *handler) accessRoutes() {
	h.pages.Handle("GET /ui/access", h.pageHandler(showAccess))
	h.pages.Handle("GET /ui/access/policies/{policy}", h.pageHandler(showPolicy))
	h.pages.Handle("GET /ui/access/audit", h.pageHandler(showAudit))
	h.pages.Handle("GET /ui/access/new", h.pageHandler(showNewToken))
	h.pages.Handle("POST /ui/access/new", h.pageHandler(createToken))
	h.pages.Handle("POST /ui/access/remove", h.pageHandler(revokeToken))
}

// This file implements creating an ACL token.

package ui

import (
	"context"
	"crypto/sha256"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// newTokenPage is the form, with the user's input if it was rejected.
type newTokenPage struct {
	Name       string
	Management bool
	Policies   []formChoice
	Roles      []formChoice
	Lifetimes  []formChoice
	Error      string
}

// formChoice is a checkbox or an option.
type formChoice struct {
	Value, Label, Description string
	Chosen                    bool
}

// createdTokenPage is the only page that shows a token's secret.
type createdTokenPage struct {
	Name, AccessorID, Secret string
	Login                    string // the token for `cluster login`, or "" without remote access
	Ends                     int64  // unix nanoseconds; 0: never
	Grants                   *cluster.VariableGrants
}

// neverExpires is the lifetime of a permanent token.
const neverExpires = "never"

// tokenForm returns the form, filled in from the request if that is a POST.
func (pr *pageRequest) tokenForm(ctx context.Context) (newTokenPage, error) {
	may, err := pr.May(ctx, api.ManageAccess, cluster.AllNamespaces, "")
	if err == nil && !may {
		err = cluster.Errorf(cluster.CodeForbidden, "Creating a token requires a management token.")
	}
	if err != nil {
		return newTokenPage{}, err
	}
	policies, _, err := pr.Policies(ctx, api.Query{Stale: true})
	if err != nil {
		return newTokenPage{}, err
	}
	roles, _, err := pr.Roles(ctx, api.Query{Stale: true})
	if err != nil {
		return newTokenPage{}, err
	}
	p := newTokenPage{Name: strings.TrimSpace(pr.PostFormValue("name")), Management: pr.PostFormValue("type") == cluster.ACLTokenManagement}
	for _, policy := range policies {
		if policy.JobACL == nil { // otherwise it is meant for tasks
			p.Policies = append(p.Policies, formChoice{policy.Name, policy.Name, policy.Description, slices.Contains(pr.PostForm["policy"], policy.Name)})
		}
	}
	for _, role := range roles {
		p.Roles = append(p.Roles, formChoice{role.ID, role.Name, role.Description, slices.Contains(pr.PostForm["role"], role.ID)})
	}
	for _, list := range [][]formChoice{p.Policies, p.Roles} {
		lists.Sort(list, func(a, b formChoice) int { return strings.Compare(a.Label, b.Label) })
	}
	for _, one := range [][2]string{{"1h", "In 1 hour"}, {"24h", "In 1 day"}, {"168h", "In 7 days"}, {"720h", "In 30 days"}, {"2160h", "In 90 days"}, {"8760h", "In 1 year"}, {neverExpires, "Never"}} {
		chosen := one[0] == pr.PostFormValue("ttl") || pr.Method == http.MethodGet && one[0] == "2160h"
		p.Lifetimes = append(p.Lifetimes, formChoice{Value: one[0], Label: one[1], Chosen: chosen})
	}
	return p, nil
}

func showNewToken(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	p, err := v.tokenForm(ctx)
	if err != nil {
		return err
	}
	return v.render("token_new", pageInfo{title: "Create a token", section: "access"}, p)
}

// requestedToken returns the token that the submitted form describes.
func (pr *pageRequest) requestedToken() (*cluster.ACLToken, error) {
	t := &cluster.ACLToken{Name: strings.TrimSpace(pr.PostFormValue("name")), Type: cluster.ACLTokenClient, Policies: pr.PostForm["policy"]}
	for _, id := range pr.PostForm["role"] {
		t.Roles = append(t.Roles, cluster.ACLRoleLink{ID: id})
	}
	if pr.PostFormValue("type") == cluster.ACLTokenManagement {
		t.Type = cluster.ACLTokenManagement
	}
	switch limited := len(t.Policies)+len(t.Roles) > 0; {
	case t.Name == "":
		return nil, cluster.Errorf(cluster.CodeInvalid, "Enter a name, so that the audit log shows who used the token.")
	case t.Type == cluster.ACLTokenClient && !limited:
		return nil, cluster.Errorf(cluster.CodeInvalid, "A client token needs permissions. Select at least one policy or role.")
	case t.Type == cluster.ACLTokenManagement && limited:
		return nil, cluster.Errorf(cluster.CodeInvalid, "Policies and roles do not limit a management token. Clear them, or create a client token.")
	}
	if text := pr.PostFormValue("ttl"); text != neverExpires {
		ttl, err := time.ParseDuration(text)
		if err != nil || ttl <= 0 {
			return nil, cluster.Errorf(cluster.CodeInvalid, "Select when the token expires.")
		}
		t.ExpirationTTL = cluster.Lifetime(ttl)
	}
	return t, nil
}

// createToken responds with the secret directly, so that it is in no URL and is stored nowhere.
func createToken(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	form, err := v.tokenForm(ctx)
	if err != nil {
		return err
	}
	token, err := v.requestedToken()
	if err == nil {
		token, err = v.CreateToken(ctx, token)
	}
	if err != nil {
		form.Error = capitalize(err.Error())
		v.renderStatic(statusOf(err), "token_new", "Create a token", form)
		return nil
	}
	p := createdTokenPage{Name: token.Name, AccessorID: token.AccessorID, Secret: token.SecretID, Login: v.loginToken(ctx, token.SecretID), Grants: token.VariableGrants}
	if token.ExpirationTime != nil {
		p.Ends = token.ExpirationTime.UnixNano()
	}
	return v.render("token_created", pageInfo{title: "Token created", section: "access"}, p)
}

// loginToken returns the token for `cluster login`, or "" if no server accepts remote connections.
func (pr *pageRequest) loginToken(ctx context.Context, secret string) string {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	view, err := pr.ClusterView(ctx)
	if err != nil || len(view.Authority) != sha256.Size {
		return ""
	}
	login := link.Login{Authority: [sha256.Size]byte(view.Authority), Secret: secret}
	for _, s := range view.Servers {
		if s.HTTPS != "" && s.Status != "left" {
			login.Addresses = append(login.Addresses, s.HTTPS)
		}
	}
	if len(login.Addresses) == 0 {
		return ""
	}
	return login.Text()
}

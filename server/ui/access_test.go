package ui

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
)

// TestAccessPageRespectsPermissions also checks that no token secret is shown.
func TestAccessPageRespectsPermissions(t *testing.T) {
	w := newTestUI(t)
	ends := time.Now().Add(90 * time.Minute)
	deputy := &cluster.ACLToken{AccessorID: "id-of-deputy", SecretID: "s3cret", Name: "deputy", Type: cluster.ACLTokenClient, Policies: []string{"logs"}, Roles: []cluster.ACLRoleLink{{ID: "r", Name: "ops"}}, ExpirationTime: &ends}
	w.responses["GET /v1/acl/token/self"] = deputy
	w.responses["GET "+api.ACLPoliciesList.Path] = []*cluster.ACLPolicy{{Name: "logs", Description: "read logs"}, {Name: "all"}}
	w.responses["GET "+api.ACLRolesList.Path] = []*cluster.ACLRole{{ID: "r", Name: "ops", Policies: []cluster.ACLPolicyLink{{Name: "all"}, {Name: "logs"}}}}
	w.responses["GET "+api.ACLTokensList.Path] = []*cluster.ACLToken{deputy, {AccessorID: "id-of-root", SecretID: "s3cret", Type: cluster.ACLTokenManagement}}
	w.responses["GET "+api.ACLMethodsList.Path], w.responses["GET "+api.ACLRulesList.Path] = []api.AuthMethodStub{}, []api.BindingRuleStub{}
	w.responses["GET "+api.AccessMay.URL(string(api.ReadLogs))] = api.AuthzResult{}
	for _, c := range []struct{ refusal, words string }{{"no", "You are not signed in"}, {"", "permissions of your local user"}} {
		w.responses["GET "+api.AccessMay.URL(string(api.ReadLogs))] = api.AuthzResult{Refusal: c.refusal}
		if text := w.get("/ui/access").Body.String(); !strings.Contains(text, c.words) {
			t.Errorf("without a token: want %q in:\n%s", c.words, text)
		}
	}
	page := func() string { return w.get("/ui/access", "Cookie", "cluster-token=s3cret").Body.String() }
	got := page()
	for _, want := range []string{"You are signed in as <b>deputy</b>", "in 1 h", "Read task logs", "Your policies", "read logs"} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}
	if strings.Contains(got, "ACL tokens") || w.wasRequested("GET "+api.ACLTokensList.Path+" s3cret") || strings.Contains(got, "s3cret") {
		t.Errorf("a user without ACL permissions sees tokens:\n%s", got)
	}
	w.responses["GET "+api.AccessMay.URL(string(api.ManageAccess))] = api.AuthzResult{}
	got = page()
	for _, want := range []string{"read logs; role ops", "all (management token)", "token id-of-ro", "You are signed in with this token.", ">1 token<"} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in\n%s", want, got)
		}
	}
	if strings.Contains(got, "s3cret") {
		t.Errorf("the page shows a secret:\n%s", got)
	}
	w.responses["DELETE "+api.ACLTokenDelete.URL("id-of-deputy")] = ""
	if got := w.post("/ui/access/remove", url.Values{"token": {"id-of-deputy"}}, sameOriginHeaders...); got.Code != http.StatusSeeOther || !w.wasRequested("DELETE "+api.ACLTokenDelete.URL("id-of-deputy")) {
		t.Errorf("got %d\n%s\nwant a redirect and a DELETE request", got.Code, got.Body)
	}
}

// populateAccess adds hostile text to the responses for services, variables and ACLs.
func (test *testUI) populateAccess() {
	maps.Copy(test.responses, map[string]any{
		"GET " + api.ServicesList.Path:                       filled[[]api.ServiceList](),
		"GET " + api.ServiceInstancesRead.URL("x"):           filled[[]cluster.ServiceInstanceStatus](),
		"GET " + api.ServiceRead.URL("x"):                    filled[[]cluster.ServiceRegistration](),
		"GET /v1/client/ingress":                             filled[route.IngressState](),
		"GET " + api.CertificatesList.Path:                   filled[[]cluster.CertificateStatus](),
		"GET " + api.VariablesList.Path:                      filled[[]cluster.Variable](),
		"GET " + api.VariableRead.URL("x"):                   filled[cluster.Variable](),
		"GET " + api.ACLPoliciesList.Path:                    filled[[]*cluster.ACLPolicy](),
		"GET " + api.ACLPolicyRead.URL("x"):                  filled[cluster.ACLPolicy](),
		"GET " + api.ACLRolesList.Path:                       filled[[]*cluster.ACLRole](),
		"GET " + api.ACLTokensList.Path:                      filled[[]*cluster.ACLToken](),
		"GET " + api.ACLRulesList.Path:                       []api.BindingRuleStub{{ID: "x", AuthMethod: hostileText}},
		"GET " + api.ACLRuleRead.URL("x"):                    filled[cluster.ACLBindingRule](),
		"GET " + api.AccessMay.URL(string(api.ManageAccess)): api.AuthzResult{},
		"GET " + api.AccessMay.URL(string(api.ReadVariable)): api.AuthzResult{},
		"PUT " + api.SearchFuzzy.Path:                        api.FuzzySearchResponse{Matches: map[string][]api.FuzzyMatch{"jobs": {{ID: hostileText, Scope: []string{hostileText, hostileText}}}}},
	})
}

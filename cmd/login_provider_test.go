package cmd

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/server/api"
)

// signInRoutes returns login handlers that accept every login. The ACL token is named after the
// provider's token.
func (f *fakeCluster) signInRoutes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	methods := fakeStore[cluster.ACLAuthMethod]{id: func(m *cluster.ACLAuthMethod) string { return m.Name }, initialize: func(m *cluster.ACLAuthMethod) { m.TokenLocality = "local" }}
	rules := fakeStore[cluster.ACLBindingRule]{id: func(r *cluster.ACLBindingRule) string { return r.ID }}
	rules.initialize = func(r *cluster.ACLBindingRule) {
		r.ID, r.CreateTime, r.ModifyTime = f.id(0xc0).String(), fakeNow, fakeNow
	}
	token := func(name string) (any, error) {
		return cluster.ACLToken{AccessorID: f.id(0xa0).String(), SecretID: f.id(0xb0).String(), Name: name, Type: "client", Policies: []string{"deploy-web"}, CreateTime: fakeNow}, nil
	}
	return map[api.Route]func(string, url.Values, []byte) (any, error){
		api.ACLMethodsList: methods.all, api.ACLMethodCreate: methods.write, api.ACLMethodRead: methods.read, api.ACLMethodDelete: methods.drop,
		api.ACLRulesList: rules.all, api.ACLRuleCreate: rules.write, api.ACLRuleRead: rules.read, api.ACLRuleWrite: rules.write, api.ACLRuleDelete: rules.drop,
		api.ACLLogin: func(_ string, _ url.Values, body []byte) (any, error) {
			var asked api.LoginRequest
			if err := json.Unmarshal(body, &asked); err != nil {
				return nil, err
			}
			return token(asked.AuthMethodName + " of " + asked.LoginToken)
		},
		api.ACLAuthURL: func(_ string, _ url.Values, body []byte) (any, error) {
			var asked api.AuthURLRequest
			if err := json.Unmarshal(body, &asked); err != nil {
				return nil, err
			}
			return api.AuthURLResponse{AuthURL: "https://provider.example/?" + url.Values{"state": {"of " + asked.ClientNonce}, "redirect_uri": {asked.RedirectURI}}.Encode()}, nil
		},
		api.ACLCompleteAuth: func(_ string, _ url.Values, body []byte) (any, error) {
			var asked api.CompleteAuthRequest
			if err := json.Unmarshal(body, &asked); err != nil || asked.State != "of "+asked.ClientNonce {
				return nil, cluster.Errorf(cluster.CodeForbidden, "%+v: %v", asked, err)
			}
			return token(asked.AuthMethodName + " of " + asked.Code + " by " + asked.Iss)
		},
	}
}

// The callback delivers the provider's response, and unrelated requests are rejected.
func TestOIDCCallback(t *testing.T) {
	for resp, want := range map[string]string{
		"&code=ada&iss=it": "Name        = sso of ada by it",
		"&error=access_denied&error_description=not+you": "the provider denied the request: access_denied not you",
	} {
		s := newSession(t)
		s.run("acl", "auth-method", "create", "-name", "sso", "-type", "OIDC")
		stderr, errors := io.Pipe()
		var out bytes.Buffer
		done := make(chan int, 1)
		go func() {
			status := s.app(&out, errors).Run(t.Context(), []string{"login", "-oidc-callback-addr", "127.0.0.1:0"})
			errors.Close()
			done <- status
		}()
		lines := bufio.NewScanner(stderr)
		for lines.Scan() && !strings.HasPrefix(lines.Text(), "https://") {
		}
		at, err := url.Parse(lines.Text())
		if err != nil {
			t.Fatal(err)
		}
		rest := make(chan string, 1)
		go func() {
			text, _ := io.ReadAll(stderr)
			rest <- string(text)
		}()
		back := at.Query().Get("redirect_uri")
		for _, c := range []struct {
			state  string
			status int
		}{{"another", http.StatusNotFound}, {at.Query().Get("state"), http.StatusOK}} {
			got, err := http.Get(back + "?state=" + url.QueryEscape(c.state) + resp)
			if err != nil {
				t.Fatal(err)
			}
			got.Body.Close()
			if got.StatusCode != c.status {
				t.Errorf("state %q: %s", c.state, got.Status)
			}
		}
		<-done
		if text := out.String() + <-rest; !strings.Contains(text, want) {
			t.Errorf("%s: %s", resp, text)
		}
	}
}

// The fake server follows the protocol of GitHub Actions.
func TestLoginRequestsGitHubIDToken(t *testing.T) {
	actions := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer secret" && r.URL.Query().Get("job") == "1" {
			_ = json.NewEncoder(w).Encode(map[string]string{"value": "the job, for " + r.URL.Query().Get("audience")})
		}
	}))
	defer actions.Close()
	s := newSession(t)
	s.run("acl", "auth-method", "create", "-name", "github", "-type", "JWT")
	s.env["ACTIONS_ID_TOKEN_REQUEST_URL"], s.env["ACTIONS_ID_TOKEN_REQUEST_TOKEN"] = actions.URL+"/?job=1", "secret"
	if out, status := s.run("login", "-t", "{{.Name}}"); out != "github of the job, for cluster\n" || status != exitcode.OK {
		t.Errorf("%d %s", status, out)
	}
	s.env["ACTIONS_ID_TOKEN_REQUEST_TOKEN"] = "another"
	if out, status := s.run("login"); status != exitcode.Error || !strings.Contains(out, "and no token") {
		t.Errorf("%d %s", status, out)
	}
}

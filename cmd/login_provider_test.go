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

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

// The callback delivers the provider's response, and unrelated requests are rejected.
func TestOIDCCallback(t *testing.T) {
	for resp, want := range map[string]string{
		"&code=ada&iss=it": "Name        = sso of ada by it",
		"&error=access_denied&error_description=not+you": "the provider denied the request: access_denied not you",
	} {
		s := newSession(t)
		s.Run("acl", "auth-method", "create", "-name", "sso", "-type", "OIDC")
		stderr, errors := io.Pipe()
		var out bytes.Buffer
		done := make(chan int, 1)
		go func() {
			status := s.App(&out, errors).Run(t.Context(), []string{"login", "-oidc-callback-addr", "127.0.0.1:0"})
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
				t.Errorf("state %q: %s, want %d", c.state, got.Status, c.status)
			}
		}
		<-done
		if text := out.String() + <-rest; !strings.Contains(text, want) {
			t.Errorf("%s: %s, want %q", resp, text, want)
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
	s.Run("acl", "auth-method", "create", "-name", "github", "-type", "JWT")
	s.Env["ACTIONS_ID_TOKEN_REQUEST_URL"], s.Env["ACTIONS_ID_TOKEN_REQUEST_TOKEN"] = actions.URL+"/?job=1", "secret"
	if out, status := s.Run("login", "-t", "{{.Name}}"); out != "github of the job, for cluster\n" || status != exitcode.OK {
		t.Errorf("got %d %s, want 0 and the GitHub token's name", status, out)
	}
	s.Env["ACTIONS_ID_TOKEN_REQUEST_TOKEN"] = "another"
	if out, status := s.Run("login"); status != exitcode.Error || !strings.Contains(out, "and no token") {
		t.Errorf("got %d %s, want an error about the missing token", status, out)
	}
}

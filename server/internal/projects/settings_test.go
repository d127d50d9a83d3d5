package projects

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestInvalidSettingsAreRefused(t *testing.T) {
	const url = "https://git.example.org/shop.git"
	for want, settings := range map[string]api.ProjectSettings{
		"must look like https://": gitSettings("file:///etc"),
		"URL must look like":      gitSettings("/srv/git/shop"),
		"look like https://HOST":  gitSettings("ext::sh -c id"),
		"must have no password":   gitSettings("https://ada:token@git.example.org/shop.git"),
		"users can read it":       gitSettings("https://git.example.org/shop.git?ref=v1"),
		"not a valid branch":      {Git: &api.GitSource{URL: url, Ref: "--upload-pack=x"}},
		"must stay inside":        {Git: &api.GitSource{URL: url, Path: "a/../../b"}},
		"must be a relative path": {Git: &api.GitSource{URL: url, Path: "a"}, Files: []string{"../../b"}},
		"only applies to an SSH":  {Git: &api.GitSource{URL: url, HostKey: "x"}},
		"invalid host key":        {Git: &api.GitSource{URL: "git@host:shop", HostKey: "x"}},
		"not in PEM format":       {Git: &api.GitSource{URL: url, CACert: "x"}},
		"poll interval":           {Git: &api.GitSource{URL: url, Interval: -time.Second}},
		"unknown opt-in":          {Allow: []api.ProjectOptIn{"everything"}},
		"unknown format":          {Format: "helm"},
		"invalid time window":     {Images: api.ImageUpdatePolicy{Window: "night"}},
		"invalid version":         {Images: api.ImageUpdatePolicy{Versions: map[string]string{"db": "latest"}}},
	} {
		_, err := newWorld(t).write(shop, api.ProjectWriteRequest{Settings: settings})
		if cluster.CodeOf(err) != cluster.CodeInvalid || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "token@") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestCredentialsStayWithTheirServer(t *testing.T) {
	w := newWorld(t)
	password := func(url string, credentials *api.GitCredentials) string {
		_, err := w.write(shop, api.ProjectWriteRequest{Settings: gitSettings(url), Credentials: credentials})
		w.must(err)
		remote, err := w.project().remote(xorSealer{})
		w.must(err)
		return remote.Password
	}
	for _, other := range []string{"https://evil.example.org/shop", "http://git.example.org/shop", "https://git.example.org:8443/shop"} {
		password("https://git.example.org/shop", &api.GitCredentials{Username: "ci", Password: "hunter2"})
		if got := password("https://GIT.example.org/renamed", nil); got != "hunter2" || strings.Contains(w.stateText(), "hunter2") {
			t.Fatalf("password = %q, state = %q", got, w.stateText())
		}
		if got := password(other, nil); got != "" {
			t.Errorf("%s gets the password", other)
		}
	}
}

func TestAnotherUserCannotReadFurtherRepositoriesWithStoredCredentials(t *testing.T) {
	w := newWorld(t)
	for _, c := range []struct{ user, path, given, want string }{
		{"ada", "shop", "hunter2", "hunter2"}, {"ada", "renamed", "", "hunter2"}, {"eve", "renamed", "", "hunter2"}, {"eve", "payroll", "", ""},
	} {
		r := api.ProjectWriteRequest{Settings: gitSettings("https://git.example.org/" + c.path)}
		if c.given != "" {
			r.Credentials = &api.GitCredentials{Username: "ci", Password: c.given}
		}
		w.must(w.try(shop, func(e *Edit) error {
			_, err := e.Write(xorSealer{}, r, api.ProjectOwner{Token: c.user}, "")
			return err
		}))
		if remote, err := w.project().remote(xorSealer{}); err != nil || remote.Password != c.want {
			t.Errorf("%+v: password = %q, %v", c, remote.Password, err)
		}
	}
}

func TestDeployKeyIsGeneratedOnce(t *testing.T) {
	w := newWorld(t)
	r := api.ProjectWriteRequest{Settings: gitSettings("ssh://git@git.example.org:2222/shop.git")}
	first, err := w.write(shop, r)
	w.must(err)
	r.Settings.Git.HostKey = "[git.example.org]:2222 " + first.DeployKey // as ssh-keyscan prints a key
	second, err := w.write(shop, r)
	w.must(err)
	if !strings.HasPrefix(first.DeployKey, w.project().Settings.Git.HostKey+" ") || second.DeployKey != first.DeployKey || strings.Contains(w.stateText(), "PRIVATE KEY") {
		t.Errorf("deploy keys %q and %q; state = %q", first.DeployKey, second.DeployKey, w.stateText())
	}
	if _, err := w.write(shop, api.ProjectWriteRequest{Settings: r.Settings, CheckIndex: w.project().Version - 1}); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("a write with an old index: %v", err)
	}
}

func TestWebhookSignatures(t *testing.T) {
	w := newWorld(t)
	body := []byte(`{"ref": "refs/heads/main"}`)
	sign := func(secret string) string {
		mac := hmac.New(sha256.New, []byte(secret))
		mac.Write(body)
		return fmt.Sprintf("%x", mac.Sum(nil))
	}
	accepts := func(name, value string) bool {
		valid, err := w.project().VerifyWebhook(xorSealer{}, http.Header{name: {value}}, body)
		w.must(err)
		return valid
	}
	r := api.ProjectWriteRequest{Settings: gitSettings("https://git.example.org/shop.git")}
	_, err := w.write(shop, r)
	if w.must(err); accepts("X-Gitlab-Token", "") || accepts("X-Gitea-Signature", sign("")) {
		t.Error("a project without a secret accepts a webhook")
	}
	r.RotateWebhookSecret = true
	response, err := w.write(shop, r)
	w.must(err)
	for secret, want := range map[string]bool{response.WebhookSecret: true, "wrong": false, "": false} {
		for name, value := range map[string]string{"X-Hub-Signature-256": "sha256=" + sign(secret), "X-Gitea-Signature": sign(secret), "X-Gitlab-Token": secret} {
			if got := accepts(name, value); got != want {
				t.Errorf("%s with the secret %q: accepted = %v", name, secret, got)
			}
		}
	}
}

func FuzzGitURL(f *testing.F) {
	for _, seed := range []string{"https://host/a.git", "git@host:a/b.git", "ssh://git@host:22/a", "host:a", "git@host:/srv/a", "https://a:b@host/c"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if server, err := parseGitURL(text); err == nil && (server.host == "" || strings.HasPrefix(text, "-")) {
			t.Errorf("%q is accepted as %+v", text, server)
		}
	})
}

func TestUsernameMovesFromTheURLToTheCredentials(t *testing.T) {
	w := newWorld(t)
	for _, c := range []struct {
		url         string
		given       *api.GitCredentials
		wantURL     string
		credentials api.GitCredentials
	}{
		{"https://acme-user@git.example.org/shop", &api.GitCredentials{Password: "hunter2"}, "https://git.example.org/shop", api.GitCredentials{Username: "acme-user", Password: "hunter2"}},
		{"https://acme-user@git.example.org/app", nil, "https://git.example.org/app", api.GitCredentials{Username: "acme-user", Password: "hunter2"}},
		{"https://acme-user@other.example.org/app", nil, "https://other.example.org/app", api.GitCredentials{Username: "acme-user"}},
		{"https://git.example.org/app", nil, "https://git.example.org/app", api.GitCredentials{}},
	} {
		_, err := w.write(shop, api.ProjectWriteRequest{Settings: gitSettings(c.url), Credentials: c.given})
		w.must(err)
		remote, err := w.project().remote(xorSealer{})
		w.must(err)
		if remote.URL != c.wantURL || remote.GitCredentials != c.credentials || strings.Contains(w.stateText(), "acme-user") {
			t.Errorf("%s: got %+v, and the state %q", c.url, remote, w.stateText())
		}
	}
	_, err := w.write(shop, api.ProjectWriteRequest{Settings: gitSettings("https://ada@git.example.org/shop"), Credentials: &api.GitCredentials{Username: "bob"}})
	if err == nil || !strings.Contains(err.Error(), "different user names") {
		t.Errorf("two user names: %v", err)
	}
}

func TestFetchOfARunClearsThePollsError(t *testing.T) {
	for _, kind := range []api.ProjectRunKind{api.RunSync, api.RunDiff} {
		w := newWorld(t)
		_, err := w.write(shop, api.ProjectWriteRequest{Settings: gitSettings("git@git.example.org:shop")})
		w.must(err)
		w.must(w.try(shop, func(e *Edit) error {
			e.notePoll(api.GitHead{Error: "the key was rejected"}, time.Time{}, true)
			run := e.queue("1", kind, api.TriggerUser)
			e.start(run)
			e.finish(run, api.ProjectRunResult{State: api.RunSucceeded, Commit: &api.GitCommit{Hash: "abc"}})
			return nil
		}))
		if f := w.project().Fetch; f.Error != "" || !f.FailingSince.IsZero() || f.Head != "abc" {
			t.Errorf("after a %s: %+v", kind, f)
		}
	}
}

package image

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/text/registryhost"
)

func TestImagePulledWithLoginNeedsVerifiedAccess(t *testing.T) {
	ctx, ref := t.Context(), mustParse(t, "registry.example/app:1")
	stored := map[string]*Credentials{"owner": {Username: "ci", LoginRegistry: "registry.example"}, "stranger": {Username: "other", LoginRegistry: "registry.example"}}
	var outage error
	id := "one" // of the image that has the name
	logins := &Logins{Dir: t.TempDir(), Lookup: func(_ context.Context, namespace, _ string) (*Credentials, error) {
		if outage != nil {
			return nil, outage
		}
		return stored[namespace], nil
	}}
	denied, own := driver.Invalidf("denied"), &Credentials{Username: "ci", Password: "pw"}
	pull := func(namespace string, own *Credentials, wantVerify bool, result error) error {
		t.Helper()
		return logins.Pull(ctx, namespace, ref, own, func(login *Credentials, verify bool) (string, error) {
			if verify != wantVerify || (login != nil) != (own == nil && outage == nil && stored[namespace] != nil) {
				t.Errorf("pull for %s: login %v, verify %v", namespace, login, verify)
			}
			return id, result
		})
	}
	check := func(step, namespace string, own *Credentials, want bool) {
		t.Helper()
		if got := logins.AllowsCached(ctx, namespace, ref, id, own); got != want {
			t.Errorf("%s: %s may use the cached image: %v, want %v", step, namespace, got, want)
		}
	}
	pull("stranger", nil, false, denied)
	check("after a failed pull", "guest", nil, true)

	pull("owner", nil, false, nil)
	pull("stranger", nil, true, denied)
	pull("guest", nil, true, denied)
	logins = &Logins{Dir: logins.Dir, Lookup: logins.Lookup}
	check("after a restart", "owner", nil, true)
	check("with another login", "stranger", nil, false)
	check("without a login", "guest", nil, false)
	check("with unverified credentials", "guest", own, false)

	pull("guest", own, true, nil)
	check("with verified credentials", "guest", own, true)
	check("with another password", "guest", &Credentials{Username: "ci", Password: "guess"}, false)
	check("another job of that namespace", "guest", nil, false)

	id = "two"
	pull("stranger", nil, true, nil)
	pull("owner", nil, true, denied)
	check("a new image after a revocation", "owner", nil, false)
	check("a new image after a revocation", "guest", own, false)
	if logins.AllowsArchive(ctx, "owner", ref, "two", nil) || !logins.AllowsArchive(ctx, "owner", ref, "loaded", nil) || logins.AllowsArchive(ctx, "guest", ref, "", nil) {
		t.Error("an archive needs access to the repository, and to a pulled image that has its name")
	}
	id = "one"
	check("the old image after a revocation", "owner", nil, true)

	outage = errors.New("no leader")
	check("without servers", "owner", nil, true)
	check("without servers", "guest", nil, false)
	if err := pull("owner", nil, true, denied); err == nil || errors.Is(err, driver.ErrInvalid) {
		t.Errorf("a denial without servers is %v, want a retryable error", err)
	}

	outage, stored["owner"] = nil, nil
	check("after a logout", "owner", nil, false)
	pull("guest", nil, true, nil)
	check("of a public repository", "owner", nil, true)
	id = "three"
	pull("stranger", nil, true, nil)
	check("after another pull with a login", "guest", nil, false)
}

func TestLogInUsesTheTokenService(t *testing.T) {
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		switch {
		case r.URL.Path == "/token" && password == "pw" && !r.URL.Query().Has("scope"):
			fmt.Fprint(w, `{"token":"granted"}`)
		case r.Header.Get("Authorization") != "Bearer granted":
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer registry.Close()
	for password, wantRefused := range map[string]bool{"pw": false, "guess": true} {
		access := Access{Credentials: &Credentials{Username: "ci", Password: password}}
		if refused, err := access.LogIn(t.Context(), strings.TrimPrefix(registry.URL, "http://")); refused != wantRefused || (err != nil) != wantRefused {
			t.Errorf("password %q: refused %v, %v", password, refused, err)
		}
	}
}

func TestHashesOfTaskCredentialsAreSalted(t *testing.T) {
	logins, own := &Logins{Dir: t.TempDir()}, &Credentials{Username: "ci", Password: "pw"}
	first, _ := logins.read("registry.example/app")
	second, _ := logins.read("registry.example/app")
	if first.holder("shop", own) == second.holder("shop", own) {
		t.Error("two files have the same hash for a password")
	}
}

func FuzzServersAndNodesAgreeOnTheRegistry(f *testing.F) {
	for _, scheme := range []string{"", "https://", "http://", "docker://", "https://docker://"} {
		for _, first := range []string{"", "acme/", "Acme/", "aCME/team/", "localhost/", "LOCALHOST/", "host:5000/", "GHCR.io/", "[fd00::1]:5000/",
			"docker.io/", "index.docker.io/", "registry-1.docker.io/", "team/ghcr.io/", "a_b.example/"} {
			f.Add(scheme + first + "app:1")
		}
	}
	f.Fuzz(func(t *testing.T, name string) {
		ref, err := Parse(name)
		if err != nil {
			return
		}
		got, want := registryhost.OfImage(name), registryhost.Of(reference.Domain(ref))
		if _, err := registryhost.Parse(got); got != want && (want != "" || err == nil) { // an invalid host has no login
			t.Errorf("%q gets the credentials of %q, but nodes contact %q", name, got, want)
		}
	})
}

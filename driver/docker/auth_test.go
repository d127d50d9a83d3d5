//go:build linux

package docker

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// installCredentialHelper adds a docker-credential-keeper to PATH that has credentials for one
// address.
func installCredentialHelper(t *testing.T, address, resp string) {
	t.Helper()
	dir := t.TempDir()
	script := fmt.Sprintf("#!/bin/sh\nread -r address\n[ \"$1 $address\" = 'get %s' ] || { echo 'credentials not found in native keychain'; exit 1; }\necho '%s'\n", address, resp)
	if err := os.WriteFile(filepath.Join(dir, "docker-credential-keeper"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func TestLogin(t *testing.T) {
	for _, c := range []struct{ name, file, domain, keeps, answer, want string }{
		{"default credential store", `{"auths": {"reg.example:5000": {}}, "credsStore": "keeper"}`, "reg.example:5000", "reg.example:5000", `{"Username": "me", "Secret": "s"}`, "me s"},
		{"under the login's server name", `{"auths": {"https://reg.example/v2/": {}}, "credsStore": "keeper"}`, "reg.example", "https://reg.example/v2/", `{"Username": "me", "Secret": "s"}`, "me s"},
		{"Docker Hub", `{"credsStore": "keeper"}`, "docker.io", "https://index.docker.io/v1/", `{"Username": "<token>", "Secret": "t"}`, "token t"},
		{"per-registry helper", `{"credHelpers": {"reg.example": "keeper"}, "credsStore": "none"}`, "reg.example", "reg.example", `{"Username": "me", "Secret": "s"}`, "me s"},
		{"credentials in the file", `{"auths": {"reg.example": {"auth": "bWU6cA=="}}, "credsStore": "none"}`, "reg.example", "", "", "me p"},
		{"nobody knows", `{"credsStore": "keeper"}`, "reg.example", "other", "", ""},
		{"no such helper", `{"credsStore": "none"}`, "reg.example", "", "", "docker-credential-none to get the credentials for reg.example: not found in the PATH"},
		{"failing helper", `{"credsStore": "keeper"}`, "reg.example", "reg.example", `s3cret`, "its output is not JSON"},
		{"a path", `{"credsStore": "../x"}`, "reg.example", "", "", "invalid executable name"},
	} {
		t.Run(c.name, func(t *testing.T) {
			installCredentialHelper(t, c.keeps, c.answer)
			dir := t.TempDir()
			t.Setenv("DOCKER_CONFIG", dir)
			if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(c.file), 0o600); err != nil {
				t.Fatal(err)
			}
			auth, err := DefaultOptions().nodeCredentials(t.Context(), c.domain)
			got := ""
			switch {
			case err != nil:
				got = err.Error()
			case auth != nil && auth.IdentityToken != "":
				got = "token " + auth.IdentityToken
			case auth != nil:
				got = auth.Username + " " + auth.Password
			}
			if (c.want == "") != (got == "") || !strings.Contains(got, c.want) || strings.Contains(got, "s3cret") {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

// Credentials from `docker login` on the node are used for private images.
func TestPullAfterDockerLogin(t *testing.T) {
	r := newImageServer(t)
	r.password = "fr0m-keeper"
	installCredentialHelper(t, r.host(), `{"Username": "me", "Secret": "fr0m-keeper"}`)
	dir := t.TempDir()
	t.Setenv("DOCKER_CONFIG", dir)
	write := func(text string) {
		if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	d := newTestDriver(t, Config{Options: testOptions(sharedEngine(t)), Dir: t.TempDir()})
	write(`{"auths": {"` + r.host() + `": {}}, "credsStore": "keeper"}`)
	runTask(t, d, pulledTask(t, d, r, "1"), nil)

	write(`{"credsStore": "gone"}`)
	msg := ""
	if err := d.Start(t.Context(), pulledTask(t, d, r, "2"), func(text string) { msg += text + "\n" }); err == nil || !strings.Contains(msg, "pulling without credentials: run docker-credential-gone") {
		t.Errorf("without the helper: error %v, notices %q; want an error and a notice about the helper", err, msg)
	}
}

//go:build linux

package image

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// startDockerHub serves an imitation of Docker Hub's hosts, and makes it the process's proxy, so that no request
// leaves this host. Only the user ci with the password pw may read the repository team/app of origin.
func startDockerHub(t *testing.T, origin *testRegistry) Registries {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, DNSNames: []string{"*.docker.io"}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	caFile := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	hub := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, hasLogin := r.BasicAuth()
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		repository, _, _ := strings.Cut(strings.NewReplacer("/manifests/", " ", "/blobs/", " ", "/tags/", " ").Replace(strings.TrimPrefix(r.URL.Path, "/v2/")), " ")
		switch scope := r.FormValue("scope"); {
		case r.Host == "auth.docker.io" && r.FormValue("service") == "registry.docker.io":
			if hasLogin && user+":"+password != "ci:pw" {
				http.Error(w, `{"details":"incorrect username or password"}`, http.StatusUnauthorized)
				return
			}
			if !hasLogin && !strings.HasPrefix(scope, "repository:library/") {
				scope = "" // the token grants nothing
			}
			fmt.Fprintf(w, `{"token": "for-%s"}`, scope)
		case r.Host != dockerHubHost || hasLogin:
			t.Errorf("unexpected request for %s%s, with a password: %t", r.Host, r.URL, hasLogin)
		case repository == "" && token != "", token == "for-repository:"+repository+":pull":
			origin.Config.Handler.ServeHTTP(w, r)
		default:
			w.Header().Set("WWW-Authenticate", `Bearer realm="https://auth.docker.io/token",service="registry.docker.io"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	hub.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	hub.StartTLS()
	t.Cleanup(hub.Close)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		upstream, err := net.Dial("tcp", hub.Listener.Addr().String())
		if err != nil {
			t.Error(err)
			return
		}
		defer upstream.Close()
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer client.Close()
		io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(upstream, client)
		io.Copy(client, upstream)
	}))
	t.Cleanup(proxy.Close)
	t.Setenv("HTTPS_PROXY", proxy.URL)
	return Registries{CertsDir: t.TempDir(), CAFiles: map[string][]string{"docker.io": {caFile}, dockerHubHost: {caFile}}}
}

func TestDockerHubNamesAndTokenService(t *testing.T) {
	const inChild = "TEST_DOCKER_HUB"
	if os.Getenv(inChild) == "" { // a process reads its proxy settings only once
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = []string{inChild + "=1", "TMPDIR=" + t.TempDir()}
		if output, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
		return
	}
	origin, ctx := newTestRegistry(t), t.Context()
	registries, login := startDockerHub(t, origin), &Credentials{Username: "ci", Password: "pw"}
	for _, path := range []string{"library/redis:1", "library/redis:2", "team/app:1", "team/app:2"} {
		origin.push(t, path, imageOf(t, layerOf(t, fileEntry("name", path))))
	}
	for password, wantRefused := range map[string]bool{"pw": false, "guess": true} {
		access := Access{registries, &Credentials{Username: "ci", Password: password}}
		if refused, err := access.LogIn(ctx, "docker.io"); refused != wantRefused || (err != nil) != wantRefused {
			t.Errorf("login with %q: refused %t, %v", password, refused, err)
		}
	}
	for name, isPrivate := range map[string]bool{"redis:1": false, "docker.io/redis:1": false, "index.docker.io/library/redis:1": false,
		"team/app:1": true, "docker.io/team/app:1": true, "index.docker.io/team/app:1": true, "registry-1.docker.io/team/app:1": true} {
		ref := mustParse(t, name)
		for _, auth := range []*Credentials{nil, login} {
			denied := isPrivate && auth == nil
			status, err := new(UpdateChecker).Check(ctx, Access{registries, auth}, UpdateQuery{Ref: ref, ListTags: true})
			if (err != nil) != denied || !denied && !slices.Contains(status.Tags, "2") {
				t.Errorf("check of %s, with a login %t: %+v, %v", name, auth != nil, status, err)
			}
			store := openStore(t, t.TempDir(), Settings{Registries: registries})
			if _, err := store.Pull(ctx, Request{Ref: ref, Auth: auth}, nil); (err != nil) != denied || IsMissing(err) != denied {
				t.Errorf("pull of %s, with a login %t: %v", name, auth != nil, err)
			}
		}
	}
}

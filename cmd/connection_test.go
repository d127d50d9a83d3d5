package cmd

import (
	"crypto/tls"
	"encoding/pem"
	"flag"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// Nomad's TLS flags and environment variables control certificate verification.
func TestNomadTLSSettings(t *testing.T) {
	s := newSession(t)
	secure := httptest.NewTLSServer(s.Fake)
	defer secure.Close()
	dir := t.TempDir()
	file := filepath.Join(dir, "ca.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		env  map[string]string
		args string
		ok   bool
	}{
		{nil, "", false},
		{map[string]string{"NOMAD_CACERT": file}, "", true},
		{map[string]string{"NOMAD_CAPATH": dir}, "", true},
		{map[string]string{"NOMAD_SKIP_VERIFY": "true"}, "", true},
		{nil, "-ca-cert=" + file, true},
		{nil, "-insecure", true},
		{nil, "-tls-skip-verify", true},
		{map[string]string{"NOMAD_CACERT": file, "NOMAD_TLS_SERVER_NAME": "example.com"}, "", true},
		{map[string]string{"NOMAD_CACERT": file, "NOMAD_TLS_SERVER_NAME": "server.global.nomad"}, "", false},
		{map[string]string{"NOMAD_CACERT": file}, "-tls-server-name=other", false},
	} {
		s.Env = map[string]string{"NOMAD_ADDR": secure.URL}
		maps.Copy(s.Env, test.env)
		text, status := s.Run(append([]string{"node", "status"}, strings.Fields(test.args)...)...)
		if ok := status == 0; ok != test.ok || !ok && !strings.Contains(text, "certificate") {
			t.Errorf("%v %s: %d\n%s\nwant success = %v, or else a certificate error", test.env, test.args, status, text, test.ok)
		}
	}
}

// Errors for an unknown CA and for an invalid token include a remedy.
func TestCertificateAndTokenErrorsIncludeHints(t *testing.T) {
	s := newSession(t)
	secure := httptest.NewTLSServer(s.Fake)
	defer secure.Close()
	refuse := func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeForbidden, "ACL token not found")
	}
	s.Fake.Handlers[api.NodesList], s.Fake.Handlers[api.ACLTokenRead] = refuse, refuse
	for _, test := range []struct{ address, name, want string }{
		{secure.URL, "", "`cluster login -`"},
		{secure.URL, "", "-ca-cert FILE"},
		{s.Fake.Server.URL, "CLUSTER_TOKEN", "ACL token not found. The token comes from CLUSTER_TOKEN: run `unset CLUSTER_TOKEN`"},
		{s.Fake.Server.URL, "NOMAD_TOKEN", "`unset NOMAD_TOKEN`"},
		{s.Fake.Server.URL, "", "The token comes from -token"},
	} {
		s.Env = map[string]string{"CLUSTER_ADDR": test.address, test.name: "secret"}
		args := []string{"node", "status"}
		if test.name == "" {
			args = append(args, "-token", "secret")
		}
		if text, status := s.Run(args...); status != exitcode.Error || !strings.Contains(text, test.want) || strings.Contains(text, "secret") || strings.Contains(text, "is it running") {
			t.Errorf("%v: %s, want an error with only the hint %q", test, text, test.want)
		}
	}
	s.Fake.Handlers[api.ACLTokenRead] = func(string, url.Values, []byte) (any, error) { return cluster.ACLToken{}, nil }
	s.Env = map[string]string{"CLUSTER_ADDR": s.Fake.Server.URL, "CLUSTER_TOKEN": "secret"}
	if text, _ := s.Run("node", "status"); strings.Contains(text, "unset") {
		t.Errorf("the error suggests unsetting a valid token: %s", text)
	}
}

// If the cluster requires a client certificate, the error explains how to pass one.
func TestMissingClientCertificateHint(t *testing.T) {
	s := newSession(t)
	secure := httptest.NewUnstartedServer(s.Fake)
	secure.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	s.Env = map[string]string{"CLUSTER_ADDR": secure.URL}
	if text, status := s.Run("node", "status", "-insecure"); status != exitcode.Error || !strings.Contains(text, "-client-cert") {
		t.Errorf("got %d %s, want an error that mentions -client-cert", status, text)
	}
}

// This tests when the login file is used. The e2e tests cover its content.
func TestSavedLoginAppliesWithoutAddress(t *testing.T) {
	s := newSession(t)
	home, agent := t.TempDir(), s.Env["CLUSTER_ADDR"]
	file := filepath.Join(home, ".config", "cluster", "login")
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	plain, err := url.Parse(agent) // it does not serve HTTPS
	if err != nil {
		t.Fatal(err)
	}
	text := link.Login{Addresses: []string{plain.Host, plain.Host}, Secret: "secret"}.Text()
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(part string, args ...string) {
		t.Helper()
		if got, _ := s.Run(args...); !strings.Contains(got, part) || strings.Contains(got, "secret") {
			t.Errorf("%v: want %q:\n%s", args, part, got)
		}
	}
	write(text)
	s.Env["HOME"] = home
	expect("n1", "node", "status")
	delete(s.Env, "CLUSTER_ADDR")
	expect("reach the cluster: none of the login token's servers responded: "+plain.Host+": tls: first record does not look like a TLS handshake; "+plain.Host+": tls: ", "node", "status")
	expect("n1", "node", "status", "-address", agent)
	write(text[:60])
	expect("read login token: it is truncated: copy all of it; run `cluster logout` to remove the saved login ("+file+")", "node", "status")
	expect("read login token: it is truncated: copy all of it", "login", text[:60])
	expect("Logged out", "logout")
	expect("Not logged in", "logout")
}

// The saved login's namespace applies unless a flag or the environment overrides it.
func TestSavedLoginSetsDefaultNamespace(t *testing.T) {
	s := newSession(t)
	s.Fake.Apply("https 192.0.2.7:4646")
	s.Env["HOME"] = t.TempDir()
	var out strings.Builder
	p := s.App(&out, io.Discard)
	s.Run("namespace", "apply", "shop")
	p.Run(t.Context(), strings.Fields("access add deputy -may read -namespace shop"))
	login, err := link.ParseLogin(out.String())
	if err == nil {
		err = p.SaveLogin(login)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		env        map[string]string
		flag, want string
	}{
		{nil, "", "shop"},
		{nil, "other", "other"},
		{map[string]string{"NOMAD_NAMESPACE": "other"}, "", "other"},
		{map[string]string{"CLUSTER_ADDR": "127.0.0.1:1"}, "", "default"}, // another cluster
	} {
		s.Env = map[string]string{"HOME": s.Env["HOME"]}
		maps.Copy(s.Env, test.env)
		flags := flag.NewFlagSet("", flag.ContinueOnError)
		flags.String("namespace", test.flag, "")
		c := &cli.Context{Context: urfave.NewContext(nil, flags, nil), App: p}
		if got := c.Namespace(cluster.DefaultNamespace); got != test.want {
			t.Errorf("%+v: namespace = %q, want %q", test, got, test.want)
		}
	}
}

package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

func TestLoginTokenRoundTrips(t *testing.T) {
	want := Login{Authority: testToken().Authority, Addresses: []string{"192.0.2.7:4646", "[fd00::2]:4646"}, Secret: "5e3c8a53-6b4e-4b6e-9bd2-0f6a2f4f8a11"}
	text := want.Text()
	for _, form := range []string{text, " " + text + "\n", text[:50] + "\n  " + text[50:]} {
		got, err := ParseLogin(form)
		if err != nil || got.Authority != want.Authority || got.Secret != want.Secret || !slices.Equal(got.Addresses, want.Addresses) {
			t.Errorf("got %q reads as %+v, %v; want the original login", form, got, err)
		}
	}
	if strings.Trim(text, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" || strings.Contains(want.String(), want.Secret) {
		t.Errorf("login %s encodes as %s, want plain characters and a redacted String", want, text)
	}
	for end := range len(text) {
		if _, err := ParseLogin(text[:end]); err == nil {
			t.Fatalf("a token truncated to %d of %d characters was accepted", end, len(text))
		}
	}
	if _, err := ParseLogin(testToken().Text()); err == nil || !strings.Contains(err.Error(), "invalid format: it must start with clusterlogin1_") {
		t.Errorf("a join token: %v, want a format error", err)
	}
}

// A login token from before namespaces were added has none.
func TestLoginNamespaceIsOptional(t *testing.T) {
	const old = "clusterlogin1_abnaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaabbyytsmrogaxdelrxhi2dmnbwmiydambqgrrwillcgaydaljugaydaljygaydaljqgaydambqgaydambqgq24gig3"
	login, err := ParseLogin(old)
	if err != nil || login.Namespace != "" || login.Text() != old {
		t.Fatalf("namespace %q, encoding %s, %v; want no namespace and the same text", login.Namespace, login.Text(), err)
	}
	login.Namespace = "shop"
	if got, err := ParseLoginFile(login.FileContent()); err != nil || !reflect.DeepEqual(got, login) {
		t.Errorf("round trip gave the namespace %q and the secret %q, %v; want the original", got.Namespace, got.Secret, err)
	}
}

// startAPIServer starts an API server that responds with its name, with a certificate issued years
// ago. Handshakes fail while failing is set.
func startAPIServer(t *testing.T, authority *pki.Authority, name string, failing *atomic.Bool) (server *httptest.Server, address string) {
	t.Helper()
	made, err := authority.NewAPICert([]string{pki.ServerName}, nil, time.Now().AddDate(-5, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }))
	server.TLS = &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		if failing.Load() {
			return nil, errors.New("ill")
		}
		return made, nil
	}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	return server, server.Listener.Addr().String()
}

func TestLoginFailsOverToNextServer(t *testing.T) {
	ca, err := pki.NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	otherCA, err := pki.NewAuthority(cluster.ID{2})
	if err != nil {
		t.Fatal(err)
	}
	var failing, healthy atomic.Bool
	first, one := startAPIServer(t, ca, "one", &failing)
	_, two := startAPIServer(t, ca, "two", &healthy)
	_, foreign := startAPIServer(t, otherCA, "foreign", &healthy)
	ask := func(addresses ...string) func() string {
		client := &http.Client{Transport: Login{Authority: pki.Fingerprint(ca.Certificate), Addresses: addresses}.Transport()}
		t.Cleanup(client.CloseIdleConnections)
		return func() string {
			request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+addresses[0], nil)
			if err != nil {
				t.Fatal(err)
			}
			response, err := client.Do(request)
			if err != nil {
				return err.Error()
			}
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			if err != nil {
				t.Fatal(err)
			}
			return string(text)
		}
	}
	both := ask(foreign, one, two)
	if got := both(); got != "one" {
		t.Errorf("response from server %q, want one", got)
	}
	failing.Store(true)
	first.CloseClientConnections()
	if got := both(); got != "two" {
		t.Errorf("after the first server stopped: response from %q, want two", got)
	}
	if got := ask(one)(); !strings.Contains(got, "none of the login token's servers responded: "+one+": ") {
		t.Error(got)
	}
	if got := ask(foreign)(); !strings.Contains(got, "replaced or recreated") {
		t.Error(got)
	}
}

// The certificate is presented to a server that requires one, also after the login was read from
// the user's file.
func TestLoginPresentsClientCertificate(t *testing.T) {
	ca, err := pki.NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	key, public, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	certificate, err := ca.Issue(cluster.ID{3}, pki.RoleClient, public, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := WriteIdentity(dir, ca.PEM(), key, certificate); err != nil {
		t.Fatal(err)
	}
	server, at := startAPIServer(t, ca, "one", new(atomic.Bool))
	server.TLS.ClientAuth = tls.RequireAnyClientCert
	l := Login{Authority: pki.Fingerprint(ca.Certificate), Addresses: []string{at}, Secret: "secret"}
	ask := func(l Login) error {
		t.Helper()
		kept, err := ParseLoginFile(l.FileContent())
		if err != nil || !reflect.DeepEqual(kept, l) {
			t.Fatalf("round trip gave %+v, %v; want the original", kept, err)
		}
		client := &http.Client{Transport: kept.Transport()}
		defer client.CloseIdleConnections()
		response, err := client.Get("https://" + at)
		if err == nil {
			response.Body.Close()
		}
		return err
	}
	if err := ask(l); err == nil || !strings.Contains(err.Error(), "certificate required") {
		t.Errorf("without a certificate: error = %v, want \"certificate required\"", err)
	}
	l.CertFile, l.KeyFile = filepath.Join(dir, nodeCertFile), filepath.Join(dir, nodeKeyFile)
	if err := ask(l); err != nil {
		t.Error(err)
	}
	l.CertFile = filepath.Join(dir, "none")
	if err := ask(l); err == nil || !strings.Contains(err.Error(), "read client certificate") {
		t.Errorf("missing certificate file: error = %v, want a read error", err)
	}
	if old, err := ParseLoginFile(l.Text()); err != nil || old.Secret != "secret" || old.CertFile != "" {
		t.Errorf("file with only the token: %+v, %v; want a login without a certificate", old, err)
	}
}

// The server accepts the connection and sends nothing.
func TestLoginDialTimesOutOnSilentServer(t *testing.T) {
	ca, err := pki.NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	l := Login{Authority: pki.Fingerprint(ca.Certificate)}
	if _, err := l.dial(ctx, silent.Addr().String()); err == nil || err.Error() != "no response" {
		t.Error(err)
	}
}

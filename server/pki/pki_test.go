package pki

import (
	"crypto/tls"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func issueLeaf(t *testing.T, a *Authority, node cluster.ID, role Role, now time.Time) func() *tls.Certificate {
	t.Helper()
	key, public, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	certificate, err := a.Issue(node, role, public, now)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		t.Fatal(err)
	}
	return func() *tls.Certificate { return &pair }
}

func newTestCA(t *testing.T) *Authority {
	t.Helper()
	a, err := NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// connPair returns both ends of a buffered connection, so that one side can reject a certificate
// while the other still writes.
func connPair() (a, b net.Conn, err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer listener.Close()
	if b, err = net.Dial("tcp", listener.Addr().String()); err == nil {
		a, err = listener.Accept()
	}
	return a, b, err
}

// handshake returns the handshake error of each side.
func handshake(server, client *tls.Config) (serverErr, clientErr error) {
	a, b, err := connPair()
	if err != nil {
		return err, err
	}
	s, c := tls.Server(a, server), tls.Client(b, client)
	done := make(chan error, 1)
	go func() {
		err := s.Handshake()
		if err != nil {
			a.Close()
		}
		done <- err
	}()
	clientErr = c.Handshake()
	if clientErr != nil {
		b.Close()
	}
	serverErr = <-done
	a.Close()
	b.Close()
	return serverErr, clientErr
}

func TestHandshakeRequiresOwnCA(t *testing.T) {
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	clock := func() time.Time { return now }
	ca, otherCA := newTestCA(t), newTestCA(t)
	server := TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{1}, RoleServer, now), clock, "raft/1")
	for _, test := range []struct {
		name   string
		client *tls.Config
		ok     bool
	}{
		{"our own", TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{2}, RoleServer, now), clock, "raft/1"), true},
		{"foreign authority", TLS(ca.Certificate, issueLeaf(t, otherCA, cluster.ID{2}, RoleServer, now), clock, "raft/1"), false},
		{"expired", TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{2}, RoleServer, now.Add(-2*LeafLifetime)), clock, "raft/1"), false},
		{"other protocol version", TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{2}, RoleServer, now), clock, "raft/2"), false},
		{"no certificate", &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"raft/1"}}, false},
	} {
		serverErr, clientErr := handshake(server, test.client)
		if ok := serverErr == nil && clientErr == nil; ok != test.ok {
			t.Errorf("%s: server error %v, client error %v; want success = %v", test.name, serverErr, clientErr, test.ok)
		}
	}
}

func TestCAIsValidAtAnyTime(t *testing.T) {
	ca := newTestCA(t)
	for _, year := range []int{1970, 2026, 9998} {
		now := time.Date(year, 1, 2, 0, 0, 0, 0, time.UTC)
		clock := func() time.Time { return now }
		server := TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{1}, RoleServer, now), clock, "raft/1")
		client := TLS(ca.Certificate, issueLeaf(t, ca, cluster.ID{2}, RoleServer, now), clock, "raft/1")
		if serverErr, clientErr := handshake(server, client); serverErr != nil || clientErr != nil {
			t.Errorf("year %d: server error %v, client error %v; want none", year, serverErr, clientErr)
		}
	}
}

func TestSealedKeyRequiresItsKey(t *testing.T) {
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	a := newTestCA(t)
	key, other := make([]byte, 32), append(make([]byte, 31), 1)
	sealed, err := a.Seal(key)
	if err != nil {
		t.Fatal(err)
	}
	back, err := Unseal(a.PEM(), sealed, key)
	if err != nil {
		t.Fatal(err)
	}
	if !back.Certificate.Equal(a.Certificate) {
		t.Error("decryption returned a different CA")
	}
	issueLeaf(t, back, cluster.ID{3}, RoleClient, now)
	if _, err := Unseal(a.PEM(), sealed, other); err == nil {
		t.Error("a wrong key decrypted the CA key")
	}
	if _, err := Unseal(a.PEM(), sealed[:5], key); err == nil {
		t.Error("a truncated ciphertext was decrypted")
	}
}

func TestDeriveDependsOnKeyAndPurpose(t *testing.T) {
	a, b := newTestCA(t), newTestCA(t)
	derive := func(a *Authority, purpose string) string {
		t.Helper()
		secret, err := a.Derive(purpose, 16)
		if err != nil || len(secret) != 16 {
			t.Fatalf("got %x, %v; want 16 bytes", secret, err)
		}
		return string(secret)
	}
	seal := make([]byte, 32)
	sealed, err := a.Seal(seal)
	if err != nil {
		t.Fatal(err)
	}
	back, err := Unseal(a.PEM(), sealed, seal)
	if err != nil {
		t.Fatal(err)
	}
	if one := derive(a, "one"); one != derive(back, "one") || one == derive(a, "two") || one == derive(b, "one") {
		t.Error("the derived secret must depend on exactly the key and the purpose")
	}
}

func TestIdentityIsReadBack(t *testing.T) {
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	pair := issueLeaf(t, newTestCA(t), cluster.ID{7, 15: 1}, RoleClient, now)
	node, role, ok := Identity(pair().Leaf)
	if !ok || node != (cluster.ID{7, 15: 1}) || role != RoleClient {
		t.Errorf("Identity = %v, %v, %v; want the node's ID and the client role", node, role, ok)
	}
}

func TestSecretIsBoundToCAAndPurpose(t *testing.T) {
	a, b := newTestCA(t), newTestCA(t)
	sealed, err := a.SealSecret("password", []byte("hunter2"))
	if err != nil || strings.Contains(string(sealed), "hunter2") {
		t.Fatalf("got %q, %v; want a ciphertext", sealed, err)
	}
	if secret, err := a.OpenSecret("password", sealed); err != nil || string(secret) != "hunter2" {
		t.Errorf("got %q, %v; want \"hunter2\"", secret, err)
	}
	for name, open := range map[string]func() ([]byte, error){
		"another authority": func() ([]byte, error) { return b.OpenSecret("password", sealed) },
		"another purpose":   func() ([]byte, error) { return a.OpenSecret("user", sealed) },
		"cut":               func() ([]byte, error) { return a.OpenSecret("password", sealed[:5]) },
	} {
		if secret, err := open(); err == nil {
			t.Errorf("%s: decrypted to %q, want an error", name, secret)
		}
	}
}

package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestAPIAndNodeCertificatesAreDistinct(t *testing.T) {
	ca, otherCA, now := newTestCA(t), newTestCA(t), time.Now()
	site := func(a *Authority) *tls.Certificate {
		made, err := a.NewAPICert([]string{"localhost", ServerName}, []net.IP{{192, 0, 2, 7}}, now.Add(-3*365*day)) // years off
		if err != nil {
			t.Fatal(err)
		}
		return made
	}
	if _, _, isNode := Identity(site(ca).Leaf); isNode {
		t.Error("the API certificate has a node identity")
	}
	withAuthority := func(leaf *tls.Certificate, a *Authority) *tls.Certificate {
		chain := *leaf
		chain.Certificate = [][]byte{leaf.Leaf.Raw, a.Certificate.Raw}
		return &chain
	}
	node := issueLeaf(t, ca, cluster.ID{1}, RoleServer, now)
	if _, err := handshake(&tls.Config{Certificates: []tls.Certificate{*site(ca)}}, APIClientTLS(Fingerprint(ca.Certificate))); err != nil {
		t.Errorf("verify the API certificate: %v", err)
	}
	for name, shown := range map[string]*tls.Certificate{
		"a node's":                              withAuthority(node(), ca),
		"another cluster's":                     site(otherCA),
		"a foreign leaf with this cluster's CA": withAuthority(site(otherCA), ca),
		"a leaf without its CA":                 nil,
	} {
		if name == "a leaf without its CA" {
			whole := site(ca)
			shown = &tls.Certificate{Certificate: whole.Certificate[:1], PrivateKey: whole.PrivateKey}
		}
		if _, err := handshake(&tls.Config{Certificates: []tls.Certificate{*shown}}, APIClientTLS(Fingerprint(ca.Certificate))); err == nil {
			t.Errorf("%s: the certificate was accepted for the API", name)
		} else if name == "another cluster's" && !errors.Is(err, ErrForeign) {
			t.Errorf("%s certificate: %v, want ErrForeign", name, err)
		}
	}
	clock := func() time.Time { return now }
	nodes := TLS(ca.Certificate, node, clock, "raft/1")
	shown := site(ca)
	asNode := TLS(ca.Certificate, func() *tls.Certificate { return shown }, clock, "raft/1")
	if _, err := handshake(asNode, nodes); err == nil {
		t.Error("a node accepted the API certificate from a server")
	}
	if err, _ := handshake(nodes, asNode); err == nil {
		t.Error("a node accepted the API certificate from a client")
	}
}

func TestAPICertificatePassesStandardVerification(t *testing.T) {
	ca, now := newTestCA(t), time.Now()
	made, err := ca.NewAPICert([]string{"localhost", ServerName}, []net.IP{{192, 0, 2, 7}, net.IPv6loopback}, now)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate)
	for name, ok := range map[string]bool{"localhost": true, ServerName: true, "192.0.2.7": true, "::1": true, "192.0.2.8": false, "other": false} {
		if _, err := made.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name}); (err == nil) != ok {
			t.Errorf("%s: %v, want valid = %v", name, err, ok)
		}
	}
}

package apiserver

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

// connAt is a connection with a given local IP.
type connAt struct {
	net.Conn
	ip string
}

func (a connAt) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(a.ip), Port: 4646} }

// Ordinary clients get the operator's certificate. Clients that trust the cluster CA get one from
// it, reissued for new addresses.
func TestCertificateSelection(t *testing.T) {
	clusterCA, err := pki.NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	operatorCA, err := pki.NewAuthority(cluster.ID{2})
	if err != nil {
		t.Fatal(err)
	}
	configured, err := operatorCA.NewAPICert([]string{"api.example.com"}, nil, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(configured.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	c := config.Agent{Name: "One", Addresses: config.Addresses{HTTP: "0.0.0.0"}}
	c.TLS = config.TLS{CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key")}
	for file, block := range map[string]*pem.Block{c.TLS.CertFile: {Type: "CERTIFICATE", Bytes: configured.Leaf.Raw}, c.TLS.KeyFile: {Type: "PRIVATE KEY", Bytes: key}} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s, _ := newCertSource(&c, slog.New(slog.DiscardHandler))
	handshake := func(name, ip string) *x509.Certificate {
		t.Helper()
		cert, err := s.getCertificate(&tls.ClientHelloInfo{ServerName: name, Conn: connAt{ip: ip}})
		if err != nil {
			t.Fatal(err)
		}
		return cert.Leaf
	}
	if !handshake(pki.ServerName, "192.0.2.7").Equal(configured.Leaf) {
		t.Error("a client-only node did not use the operator's certificate")
	}
	s.issue, s.names = clusterCA.NewAPICert, certDNSNames(&c, "api.example.com:4646", "192.0.2.7:4647")
	if !handshake("", "192.0.2.7").Equal(configured.Leaf) || !handshake("api.example.com", "192.0.2.7").Equal(configured.Leaf) {
		t.Error("the operator's certificate was not served")
	}
	first := handshake(pki.ServerName, "192.0.2.7")
	if !slices.Contains(first.DNSNames, "one") || !slices.Contains(first.DNSNames, "api.example.com") || slices.Contains(first.DNSNames, "192.0.2.7") {
		t.Errorf("DNS names = %v, want one and api.example.com, and no IP address", first.DNSNames)
	}
	if !handshake(pki.ServerName, "192.0.2.7").Equal(first) {
		t.Error("the certificate was not reused")
	}
	if next := handshake(pki.ServerName, "192.0.2.8"); next.Equal(first) || next.VerifyHostname("192.0.2.8") != nil {
		t.Errorf("IP addresses after an address change = %v, want a new certificate for 192.0.2.8", next.IPAddresses)
	}
}

func TestUnreadableClientCARejectsAllCallers(t *testing.T) {
	c := config.Agent{Addresses: config.Addresses{HTTP: "0.0.0.0"}, TLS: config.TLS{VerifyClient: true, CAFile: filepath.Join(t.TempDir(), "none")}}
	if _, err := loadClientCAs(&c); err == nil || !strings.Contains(err.Error(), "tls.ca_file") {
		t.Error(err)
	}
	_, https := newCertSource(&c, slog.New(slog.DiscardHandler))
	if _, err := https.GetConfigForClient(nil); err == nil {
		t.Error("GetConfigForClient succeeded with an unreadable client CA")
	}
}

// The first certificate is requested at once, and the next after half its lifetime.
func TestCertificateIsRenewedWhenDue(t *testing.T) {
	w := agenttest.NewNetwork(t)
	id, requests, issuedAt := cluster.ID{3}, 0, time.Now().Add(-pki.LeafLifetime*2/3)
	servers := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		var request api.SelfSiteRequest
		var public *ecdsa.PublicKey
		err := json.NewDecoder(r.Body).Decode(&request)
		if err == nil {
			public, err = pki.ParsePublic(request.Key)
		}
		if err != nil || r.URL.Path != api.SelfSite.URL(id.String()) {
			t.Errorf("%s: %v", r.URL, err)
			return
		}
		certificate, err := w.Authority.IssueAPICert(public, []string{"localhost"}, nil, issuedAt)
		if err != nil {
			t.Error(err)
		}
		requests, issuedAt = requests+1, time.Now()
		json.NewEncoder(rw).Encode(api.SelfSiteResponse{Certificate: certificate})
	}))
	defer servers.Close()
	client, err := api.New(api.Config{Address: servers.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	s, identity := &Server{certs: &certSource{}}, w.Add(id, pki.RoleClient, nil).Identity
	if _, err := s.certs.getCertificate(&tls.ClientHelloInfo{}); err == nil {
		t.Error("getCertificate succeeded before a certificate was issued")
	}
	for _, want := range []int{1, 2, 2} {
		if err := s.renewIfDue(t.Context(), client, identity); err != nil || requests != want {
			t.Fatalf("got %d requests, want %d: %v", requests, want, err)
		}
		if cert, err := s.certs.getCertificate(&tls.ClientHelloInfo{}); err != nil || cert.Leaf.VerifyHostname("localhost") != nil || len(cert.Certificate) != 2 {
			t.Errorf("getCertificate = %v, %v; want a chain of 2 for localhost", cert, err)
		}
	}
}

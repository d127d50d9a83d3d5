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

// at is a connection that came in at an address.
type at struct {
	net.Conn
	ip string
}

// LocalAddr is that address.
func (a at) LocalAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(a.ip), Port: 4646} }

// TestTheSiteShowsWhatEachKnows: people's tools the operator's certificate, who logged in that of the cluster, with addresses that are new.
func TestTheSiteShowsWhatEachKnows(t *testing.T) {
	ours, err := pki.NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	theirs, err := pki.NewAuthority(cluster.ID{2})
	if err != nil {
		t.Fatal(err)
	}
	given, err := theirs.Site([]string{"api.example.com"}, nil, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(given.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	c := config.Agent{Name: "One", Addresses: config.Addresses{HTTP: "0.0.0.0"}}
	c.TLS = config.TLS{CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key")}
	for file, block := range map[string]*pem.Block{c.TLS.CertFile: {Type: "CERTIFICATE", Bytes: given.Leaf.Raw}, c.TLS.KeyFile: {Type: "PRIVATE KEY", Bytes: key}} {
		if err := os.WriteFile(file, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s, _ := openSite(&c, slog.New(slog.DiscardHandler))
	show := func(name, ip string) *x509.Certificate {
		t.Helper()
		shown, err := s.choose(&tls.ClientHelloInfo{ServerName: name, Conn: at{ip: ip}})
		if err != nil {
			t.Fatal(err)
		}
		return shown.Leaf
	}
	if !show(pki.ServerName, "192.0.2.7").Equal(given.Leaf) {
		t.Error("a node that is no server has another certificate than its operator's")
	}
	s.issue, s.names = ours.Site, siteNames(&c, "api.example.com:4646", "192.0.2.7:4647")
	if !show("", "192.0.2.7").Equal(given.Leaf) || !show("api.example.com", "192.0.2.7").Equal(given.Leaf) {
		t.Error("the operator's certificate is not shown")
	}
	first := show(pki.ServerName, "192.0.2.7")
	if !slices.Contains(first.DNSNames, "one") || !slices.Contains(first.DNSNames, "api.example.com") || slices.Contains(first.DNSNames, "192.0.2.7") {
		t.Errorf("it is for %v", first.DNSNames)
	}
	if !show(pki.ServerName, "192.0.2.7").Equal(first) {
		t.Error("each caller gets another one")
	}
	if next := show(pki.ServerName, "192.0.2.8"); next.Equal(first) || next.VerifyHostname("192.0.2.8") != nil {
		t.Errorf("at a new address it is for %v", next.IPAddresses)
	}
}

// TestFilesThatCannotBeReadLetNobodyIn where callers should show certificates, and are an error for a reload.
func TestFilesThatCannotBeReadLetNobodyIn(t *testing.T) {
	c := config.Agent{Addresses: config.Addresses{HTTP: "0.0.0.0"}, TLS: config.TLS{VerifyClient: true, CAFile: filepath.Join(t.TempDir(), "none")}}
	if _, err := callersAuthorities(&c); err == nil || !strings.Contains(err.Error(), "tls.ca_file") {
		t.Error(err)
	}
	_, https := openSite(&c, slog.New(slog.DiscardHandler))
	if _, err := https.GetConfigForClient(nil); err == nil {
		t.Error("callers are let in without a certificate")
	}
}

// TestANodeAsksForItsCertificateInTime: for the first at once, for the next when half of that one's life is over.
func TestANodeAsksForItsCertificateInTime(t *testing.T) {
	w := agenttest.NewNetwork(t)
	id, asked, made := cluster.ID{3}, 0, time.Now().Add(-pki.LeafLifetime*2/3)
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
		certificate, err := w.Authority.SiteFor(public, []string{"localhost"}, nil, made)
		if err != nil {
			t.Error(err)
		}
		asked, made = asked+1, time.Now()
		json.NewEncoder(rw).Encode(api.SelfSiteResponse{Certificate: certificate})
	}))
	defer servers.Close()
	client, err := api.New(api.Config{Address: servers.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	s, identity := &Server{site: &site{}}, w.Add(id, pki.RoleClient, nil).Identity
	if _, err := s.site.choose(&tls.ClientHelloInfo{}); err == nil {
		t.Error("it shows a certificate that it does not have")
	}
	for _, want := range []int{1, 2, 2} {
		if err := s.renewSite(t.Context(), client, identity); err != nil || asked != want {
			t.Fatalf("asked %d times, want %d: %v", asked, want, err)
		}
		if shown, err := s.site.choose(&tls.ClientHelloInfo{}); err != nil || shown.Leaf.VerifyHostname("localhost") != nil || len(shown.Certificate) != 2 {
			t.Errorf("it shows %v, %v", shown, err)
		}
	}
}

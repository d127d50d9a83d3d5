package ingress

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"math/big"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// testCA issues certificates that the harness's clients trust.
type testCA struct {
	*x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
}

func newTestCA(t testing.TB) *testCA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	der, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	a := &testCA{key: key, pool: x509.NewCertPool()}
	if a.Certificate, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	a.pool.AddCert(a.Certificate)
	return a
}

func (a *testCA) sign(t testing.TB, source string, names ...string) route.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	c := &x509.Certificate{SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: source}, DNSNames: names, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, c, a.Certificate, key.Public(), a.key)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return route.Certificate{Names: names, Source: source, Ends: c.NotAfter,
		Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), Key: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})}
}

// enableHTTPS adds the listener "https" and returns a CA that the harness's clients trust.
func (h *harness) enableHTTPS() *testCA {
	h.ca = newTestCA(h)
	h.config.Entries = append(h.config.Entries, Listener{Name: "https", Protocol: route.HTTP, TLS: true, Addresses: loopback})
	return h.ca
}

// dialTLS connects to a listener and performs the TLS handshake.
func (h *harness) dialTLS(entry string, c *tls.Config) (*tls.Conn, error) {
	h.Helper()
	raw, err := net.Dial("tcp", h.addr(entry))
	if err != nil {
		h.Fatal(err)
	}
	if c.RootCAs == nil && h.ca != nil {
		c.RootCAs = h.ca.pool
	}
	conn := tls.Client(raw, c)
	h.Cleanup(func() { raw.Close() })
	return conn, conn.HandshakeContext(h.Context())
}

// A restarted agent does not know which internal names clients requested earlier.
func TestExpiringInternalCertIsRequestedAgain(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	old, ordered := a.sign(t, route.SourceInternal, "old.example.org"), a.sign(t, route.SourceACME, "ordered.example.org")
	old.Ends, ordered.Ends = time.Now().Add(20*time.Minute), time.Now().Add(20*time.Minute) // of a lifetime of 80 minutes
	w.config.Certificates = []route.Certificate{old, ordered, a.sign(t, route.SourceInternal, "new.example.org")}
	w.apply()
	for _, name := range []string{"old.example.org", "ordered.example.org", "new.example.org"} {
		if _, err := w.dialTLS("https", &tls.Config{ServerName: name}); err != nil {
			t.Error(err)
		}
	}
	if names := w.state().Needs.Names; !slices.Equal(names, []string{"old.example.org"}) {
		t.Errorf("requested certificates = %v, want old.example.org", names)
	}
}

func TestBestCertificateIsServed(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	late := a.sign(t, route.SourceFile, "late.example.org")
	late.Ends = time.Now().Add(-time.Minute)
	wrong := a.sign(t, route.SourceFile, "wrong.example.org")
	wrong.Key = late.Key
	w.config.Certificates = []route.Certificate{
		a.sign(t, route.SourceInternal, "shop.example.org"), a.sign(t, route.SourceACME, "shop.example.org"), a.sign(t, route.SourceInternal, "blog.example.org"),
		a.sign(t, route.SourceFile, "*.example.org", "example.org"), a.sign(t, route.SourceInternal, "*.inside.example.org"), late, a.sign(t, route.SourceACME, "late.example.org"), wrong,
	}
	w.apply()
	for name, want := range map[string]string{
		"shop.example.org": route.SourceFile, "SHOP.example.org": route.SourceFile, "blog.example.org": route.SourceFile, "example.org": route.SourceFile, "new.example.org": route.SourceFile,
		"a.inside.example.org": route.SourceInternal, "late.example.org": route.SourceFile, "wrong.example.org": route.SourceFile,
		"other.test": "no certificate for this name", "a.b.example.org": "no certificate for this name",
	} {
		conn, err := w.dialTLS("https", &tls.Config{ServerName: name, InsecureSkipVerify: true})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if got := conn.ConnectionState().PeerCertificates[0].Subject.CommonName; got != want {
			t.Errorf("%s: served certificate %q, want %q", name, got, want)
		}
	}
	s := w.state()
	if len(s.Problems) != 1 || !strings.Contains(s.Problems[0].Place, "wrong.example.org") {
		t.Errorf("problems = %+v, want one for wrong.example.org", s.Problems)
	}
	if strings.Join(s.Needs.Names, " ") != "a.b.example.org other.test" {
		t.Errorf("requested names = %q, want a.b.example.org and other.test", s.Needs.Names)
	}
}

// Clients send no SNI when they connect to an IP address.
func TestCertificateIsSelectedByIPWithoutSNI(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.config.Entries[1].Addresses = nil // listen on all addresses, as is the default
	w.config.Certificates = []route.Certificate{a.sign(t, "other", "127.0.0.2"), a.sign(t, route.SourceFile, "127.0.0.1")}
	w.apply()
	_, port, _ := net.SplitHostPort(w.addr("https"))
	for address, want := range map[string]string{"127.0.0.1": route.SourceFile, "127.0.0.2": "other", "127.0.0.3": "no certificate for this name"} {
		c, err := tls.Dial("tcp", net.JoinHostPort(address, port), &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.ConnectionState().PeerCertificates[0].Subject.CommonName; got != want {
			t.Errorf("%s: served certificate %q, want %q", address, got, want)
		}
		c.Close()
	}
}

func TestHandshakeWaitsForOrderedCertificate(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("shop"))))
	w.config.Ordering = []string{"shop.example.org"}
	w.apply()
	at := w.addr("https")
	done := make(chan error)
	go func() {
		conn, err := tls.Dial("tcp", at, &tls.Config{ServerName: "shop.example.org", RootCAs: a.pool})
		if err == nil {
			conn.Close()
		}
		done <- err
	}()
	n, err := w.Pending(t.Context())
	if err != nil || len(n.Names) != 1 || n.Names[0] != "shop.example.org" {
		t.Fatalf("pending = %+v (%v), want shop.example.org", n, err)
	}
	w.config.Certificates = append(w.config.Certificates, a.sign(t, route.SourceACME, "shop.example.org"))
	w.apply()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// handshakeDuration returns how long a TLS handshake for the name takes.
func handshakeDuration(t *testing.T, p *process, name string) time.Duration {
	localAddr, there := net.Pipe()
	defer localAddr.Close()
	defer there.Close()
	start := time.Now()
	go tls.Server(there, p.tlsConfig).Handshake()
	if err := tls.Client(localAddr, &tls.Config{ServerName: name, InsecureSkipVerify: true}).Handshake(); err != nil {
		t.Error(err)
	}
	return time.Since(start)
}

// Handshakes wait only for names that match a HostRegexp rule and are in an on-demand domain.
func TestHandshakeWaitsForOnDemandCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := newProcess(Config{})
		if err != nil {
			t.Fatal(err)
		}
		rules := route.Table{Routers: []route.Router{{Name: "all", Protocol: route.HTTP, Rule: "HostRegexp(`{sub:[a-z]+}.home.lan`) || HostRegexp(`{sub:[a-z]+}.example.org`)"}}}
		p.table.Store(&routingTable{matchesHostRegexp: rules.HostRegexpMatcher(), onDemandDomains: []string{"home.lan"}})
		for name, want := range map[string]time.Duration{"a.home.lan": internalCertTimeout, "a1.home.lan": 0, "a.example.org": 0, "home.lan": 0} {
			if waited := handshakeDuration(t, p, name); waited != want {
				t.Errorf("%s: the handshake waited %v, want %v", name, waited, want)
			}
		}
	})
}

// One name's order takes too long, and another name has no order.
func TestHandshakeWaitsOnceForMissingCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := newProcess(Config{})
		if err != nil {
			t.Fatal(err)
		}
		p.table.Store(&routingTable{ordering: map[string]bool{"shop.example.org": true}})
		shake := func(name string) time.Duration { return handshakeDuration(t, p, name) }
		if waited := shake("blog.example.org"); waited != 0 {
			t.Errorf("the handshake waited %v without a pending order, want 0", waited)
		}
		for _, want := range []time.Duration{acmeOrderTimeout, 0, 0} {
			if waited := shake("shop.example.org"); waited != want {
				t.Errorf("the handshake waited %v, want %v", waited, want)
			}
		}
		time.Sleep(certMissTTL)
		if waited := shake("shop.example.org"); waited != acmeOrderTimeout {
			t.Errorf("a minute later the handshake waited %v, want %v", waited, acmeOrderTimeout)
		}
	})
}

func TestACMEChallengesAreAnswered(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	w.addRoute("shop", "Host(`shop.example.org`)", serviceOf(startBackend(t, respondWith("of the service"))))
	w.config.Challenges = []route.Challenge{{Name: "shop.example.org", Token: "abc", Answer: "abc.def"}}
	proof := a.sign(t, route.SourceACME, "shop.example.org")
	proof.Answers = true
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceFile, "shop.example.org"), proof}
	w.apply()
	if resp, text := w.get("http://shop.example.org" + acmeChallengePath + "abc"); resp.StatusCode != http.StatusOK || text != "abc.def" {
		t.Errorf("http-01: %s %q, want 200 \"abc.def\"", resp.Status, text)
	}
	conn, err := w.dialTLS("https", &tls.Config{ServerName: "shop.example.org", NextProtos: []string{acmeALPNProtocol}})
	if err != nil || conn.ConnectionState().NegotiatedProtocol != acmeALPNProtocol || conn.ConnectionState().PeerCertificates[0].SerialNumber.Cmp(parseLeaf(t, proof).SerialNumber) != 0 {
		t.Errorf("tls-alpn-01: %v, want the challenge certificate", err)
	}

	// Another node placed the order, and the token reaches this node late.
	late := make(chan string)
	url := "http://" + w.addr("http") + acmeChallengePath + "late"
	started := make(chan struct{})
	go func() {
		close(started)
		resp, err := http.Get(url)
		if err != nil {
			late <- err.Error()
			return
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		late <- string(text)
	}()
	<-started
	w.config.Challenges = append(w.config.Challenges, route.Challenge{Token: "late", Answer: "late.def"})
	w.apply()
	if text := <-late; text != "late.def" {
		t.Errorf("response for a late token = %q, want \"late.def\"", text)
	}
}

func parseLeaf(t *testing.T, c route.Certificate) *x509.Certificate {
	block, _ := pem.Decode(c.Chain)
	l, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestUnknownChallengeTokenReachesBackendAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := newProcess(Config{})
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		if text := p.challengeResponse(context.Background(), "foreign"); text != "" || time.Since(start) != challengeTimeout {
			t.Errorf("got %q after %s, want \"\" after %s", text, time.Since(start), challengeTimeout)
		}
	})
}

func TestRedirectToHTTPSWhenCertificateIsTrusted(t *testing.T) {
	w := newHarness(t)
	a := w.enableHTTPS()
	s := serviceOf(startBackend(t, respondWith("here")))
	for _, name := range []string{"ordered", "inside", "none", "http", "wanted"} {
		w.addRoute(name, "Host(`"+name+".example.org`)", s)
	}
	w.config.Table.Routers[3].Entries = []string{"http"}
	w.config.Table.Routers[4].TLS = &route.TLS{}
	w.config.Certificates = []route.Certificate{a.sign(t, route.SourceACME, "ordered.example.org", "http.example.org"), a.sign(t, route.SourceInternal, "inside.example.org")}
	w.apply()
	_, localAddr, _ := net.SplitHostPort(w.addr("http"))
	_, port, _ := net.SplitHostPort(w.addr("https"))
	for asked, want := range map[string]string{"": "", ":" + localAddr: ":" + port} { // a Host without a port implies forwarding from port 80
		resp, _ := w.get("http://ordered.example.org" + asked + "/a%2Fb?c=d")
		if resp.StatusCode != http.StatusFound || resp.Header.Get("Location") != "https://ordered.example.org"+want+"/a%2Fb?c=d" {
			t.Errorf("name with a trusted certificate: got %s to %q, want a redirect to HTTPS", resp.Status, resp.Header.Get("Location"))
		}
	}
	if resp, _ := w.get("http://wanted.example.org"); resp.Header.Get("Location") != "https://wanted.example.org/" {
		t.Errorf("service that requires HTTPS: got %s, want a redirect", resp.Status)
	}
	for _, name := range []string{"inside", "none", "http"} {
		if resp, text := w.get("http://" + name + ".example.org"); text != "here" {
			t.Errorf("%s: got %s %q, want \"here\"", name, resp.Status, text)
		}
	}
	if resp, text := w.get("https://ordered.example.org"); text != "here" {
		t.Errorf("over HTTPS: got %s %q, want \"here\"", resp.Status, text)
	}
}

func TestBackdatedInternalCertificateIsNotRenewedEarly(t *testing.T) {
	now := time.Now()
	for days, want := range map[int]bool{11: false, 9: true} {
		s := &servedCert{route.Certificate{Source: route.SourceInternal, Ends: now.AddDate(0, 0, days)},
			&tls.Certificate{Leaf: &x509.Certificate{NotBefore: now.AddDate(-1, 0, 0)}}}
		if got := s.needsRenewal(now); got != want {
			t.Errorf("with %d days left: needsRenewal = %t", days, got)
		}
	}
}

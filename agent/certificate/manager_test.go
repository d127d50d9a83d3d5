package certificate

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
)

// testCluster has several ingress nodes that share a store and a CA. It runs in a synctest bubble.
type testCluster struct {
	*testing.T
	ca       *fakeCA
	store    *memStore
	settings Settings
	resolver *fakeResolver
	clock    *hostclock.Clock
	exchange dnsExchange // for dns-01 lookups, if the settings have resolvers
	mu       sync.Mutex  // guards managers
	managers []*Manager
	stops    []context.CancelFunc
}

func newTestCluster(t *testing.T) *testCluster {
	tc := &testCluster{T: t, ca: newFakeCA(t), store: newMemStore(), resolver: &fakeResolver{}}
	tc.settings = Settings{ACME: &ACME{Authority: "https://authority.test/directory"}, Inside: []string{"cluster.internal"}}
	tc.ca.validate = tc.answerChallenge
	return tc
}

// answerChallenge responds to a challenge like an ingress, which waits briefly for unknown tokens.
func (tc *testCluster) answerChallenge(name, kind, token string) string {
	time.Sleep(propagationDelay)
	tc.mu.Lock()
	keepers := slices.Clone(tc.managers)
	tc.mu.Unlock()
	for _, m := range keepers {
		for _, c := range m.Challenges() {
			if kind == challengeHTTP && c.Token == token && c.Name == name {
				return c.Answer
			}
		}
		for _, c := range m.Certificates() {
			if kind == challengeTLSALPN && c.Answers && c.Names[0] == name {
				return token
			}
		}
	}
	return ""
}

// start starts another ingress node that wants the given names.
func (tc *testCluster) start(wanted ...string) *Manager {
	return tc.startWithStore(tc.store, wanted...)
}

func (tc *testCluster) startWithStore(store Store, wanted ...string) *Manager {
	m := New(Config{Settings: tc.settings, Node: fmt.Sprint("n", len(tc.managers)+1), Store: store, Clock: tc.clock, Logger: slog.New(slog.DiscardHandler), Resolver: tc.resolver, Transport: tc.ca})
	m.exchange = tc.exchange
	m.SetNames(wanted)
	ctx, cancel := context.WithCancel(tc.Context())
	tc.mu.Lock()
	tc.managers, tc.stops = append(tc.managers, m), append(tc.stops, cancel)
	tc.mu.Unlock()
	go m.Run(ctx)
	return m
}

// stopAll stops all ingress nodes.
func (tc *testCluster) stopAll() {
	for _, stop := range tc.stops {
		stop()
	}
	synctest.Wait()
}

// advance advances the fake clock.
func (tc *testCluster) advance(d time.Duration) {
	synctest.Sleep(d)
}

// servedCerts lists the names and sources of the certificates that a node serves.
func servedCerts(m *Manager) string {
	var all []string
	for _, c := range m.Certificates() {
		if !c.Answers {
			all = append(all, strings.Join(c.Names, ",")+" "+c.Source)
		}
	}
	return strings.Join(all, "; ")
}

// fakeResolver resolves every name that is not in absent.
type fakeResolver struct{ absent sync.Map }

func (r *fakeResolver) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	if _, absent := r.absent.Load(strings.TrimSuffix(host, ".")); absent {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return []netip.Addr{netip.MustParseAddr("203.0.113.7")}, nil
}

func (r *fakeResolver) LookupTXT(context.Context, string) ([]string, error) { return nil, nil }

func withCluster(t *testing.T, test func(*testCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t)
		defer tc.stopAll()
		test(tc)
	})
}

// All nodes must serve the certificate before waiting clients time out.
func TestThreeIngressesShareOneOrder(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		for range 3 {
			tc.start("shop.example.org", "Shop.example.org.")
		}
		tc.advance(3 * time.Second)
		for _, m := range tc.managers {
			if got := servedCerts(m); got != "shop.example.org ordered" {
				t.Errorf("%s serves %q, want the ordered certificate: %+v", m.Node, got, m.State())
			}
		}
		if orders := tc.ca.orderedNames(); len(orders) != 1 || len(tc.ca.accounts) != 1 {
			t.Errorf("orders = %q from %d accounts, want 1 from 1", orders, len(tc.ca.accounts))
		}
		if tc.store.writeCount() > 5 {
			t.Errorf("got %d writes, want at most 5", tc.store.writeCount())
		}
	})
}

// Each renewal is one order for all nodes, and renewals continue indefinitely.
func TestRenewalAtTwoThirdsOfLifetime(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.start("shop.example.org")
		tc.start("shop.example.org")
		tc.advance(56 * 24 * time.Hour)
		if orders := tc.ca.orderedNames(); len(orders) != 1 {
			t.Errorf("orders after 56 of 90 days = %q, want 1", orders)
		}
		tc.advance(5 * 24 * time.Hour)
		if orders := tc.ca.orderedNames(); len(orders) != 2 {
			t.Errorf("orders after 61 days = %q, want 2", orders)
		}
		tc.advance(365 * 24 * time.Hour)
		if orders := tc.ca.orderedNames(); len(orders) < 7 || len(orders) > 9 {
			t.Errorf("orders after another year = %q, want 7 to 9", orders)
		}
	})
}

// The ordering node dies in the middle of the order.
func TestOtherNodeTakesOverExpiredLease(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		hangs := make(chan struct{})
		tc.ca.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
			if strings.Contains(r.URL.Path, "authz") {
				select {
				case <-hangs:
				case <-r.Context().Done():
				}
			}
			return false
		}
		tc.start("shop.example.org")
		tc.advance(time.Minute) // the lease is renewed, so no node takes over
		second := tc.start("shop.example.org")
		tc.advance(time.Minute)
		if orders := tc.ca.orderedNames(); len(orders) != 1 {
			t.Fatalf("orders while the first node holds the lease = %q, want 1", orders)
		}
		tc.stops[0]()
		close(hangs)
		tc.advance(leaseTimeout + 3*time.Second)
		if got := servedCerts(second); got != "shop.example.org ordered" {
			t.Errorf("the second node serves %q, want the ordered certificate: %+v", got, second.State())
		}
	})
}

// Retry-After also binds processes that start later, and a rate-limited name does not delay others.
func TestRetryAfterIsObeyed(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		var limited atomic.Bool
		tc.ca.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if !strings.Contains(r.URL.Path, "new-order") || limited.Swap(true) {
				return false
			}
			w.Header().Set("Retry-After", "7200")
			writeProblem(w, http.StatusTooManyRequests, "rateLimited", "too many certificates already issued")
			return true
		}
		m := tc.start("shop.example.org")
		tc.advance(time.Minute)
		if s := m.State()[0]; !strings.Contains(s.Trouble, "too many certificates") || time.Until(s.Next) < 118*time.Minute {
			t.Errorf("status = %+v, want the rate limit error and a retry in 2 hours", s)
		}
		tc.stops[0]()
		m = tc.start("shop.example.org", "new.example.org")
		tc.advance(110 * time.Minute)
		if got := servedCerts(m); got != "new.example.org ordered" || len(tc.ca.orderedNames()) != 1 {
			t.Errorf("before Retry-After: served %q, orders %q; want only new.example.org", got, tc.ca.orderedNames())
		}
		tc.advance(time.Hour)
		if got := servedCerts(m); got != "new.example.org ordered; shop.example.org ordered" {
			t.Errorf("after Retry-After: served %q, want both certificates", got)
		}
	})
}

// The challenge port is blocked for a day.
func TestFailingNameBacksOff(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.ca.validate = func(name, _, token string) string {
			if name == "closed.example.org" {
				return ""
			}
			return token
		}
		m := tc.start("closed.example.org", "open.example.org")
		tc.start("closed.example.org")
		tc.advance(59 * time.Minute)
		orders := len(tc.ca.orderedNames()) - 1
		if orders < 3 || orders > maxOrdersPerNameHour {
			t.Errorf("got %d orders in the first hour, want 3 to %d", orders, maxOrdersPerNameHour)
		}
		if s := m.State()[0]; !strings.Contains(s.Trouble, "port 80 or 443") || s.Next.IsZero() {
			t.Errorf("status = %+v, want advice on ports and a retry time", s)
		}
		if got := servedCerts(m); got != "open.example.org ordered" {
			t.Errorf("served %q, want only open.example.org", got)
		}
		tc.advance(23 * time.Hour)
		if orders = len(tc.ca.orderedNames()) - 1; orders > 9 {
			t.Errorf("got %d orders in a day, want at most 9", orders)
		}
	})
}

// Clients wait only for the listed names, so the list must be empty when no order is in progress.
func TestOrderingListsPendingNames(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.ca.validate = func(name, kind, token string) string {
			time.Sleep(5 * time.Second)
			if name == "closed.example.org" {
				return ""
			}
			return tc.answerChallenge(name, kind, token)
		}
		tc.resolver.absent.Store("later.example.org", true)
		names := []string{"closed.example.org", "later.example.org", "nas.lan", "shop.example.org"}
		m, other := tc.start(names...), tc.start(names...)
		if got := strings.Replace(strings.Join(m.Ordering(), " "), "later.example.org ", "", 1); got != "closed.example.org shop.example.org" { // this name's preflight may have run already
			t.Errorf("pending names at the start = %q, want closed and shop", got)
		}
		tc.advance(3 * time.Second)
		for _, m := range []*Manager{m, other} {
			if got := strings.Join(m.Ordering(), " "); got != "closed.example.org shop.example.org" {
				t.Errorf("%s: pending names after 3 s = %q, want closed and shop", m.Node, got)
			}
		}
		tc.advance(20 * time.Second)
		for _, m := range []*Manager{m, other} {
			if got := m.Ordering(); len(got) != 0 {
				t.Errorf("%s: pending names after the orders = %q, want none", m.Node, got)
			}
		}
	})
}

// storedStatus returns the user-visible status of all certificates in the store.
func (tc *testCluster) storedStatus() string {
	tc.store.mu.Lock()
	defer tc.store.mu.Unlock()
	var all []string
	for _, record := range tc.store.records {
		var f cluster.CertificateFact
		if err := json.Unmarshal(record.Text, &f); err != nil {
			tc.Fatal(err)
		}
		for _, s := range f.Status {
			if !f.Idle {
				all = append(all, fmt.Sprintf("%s %s %.20s", s.Names, s.Source, s.Trouble))
			}
		}
	}
	slices.Sort(all)
	return strings.Join(all, "; ")
}

// The status must update within seconds of a reload, even though no job has changed.
func TestStatusFollowsSettings(t *testing.T) {
	certificate, key := selfSignedPEM(t, time.Unix(0, 0), time.Unix(1e10, 0), "own.example.org")
	file := filepath.Join(t.TempDir(), "own.pem")
	if err := os.WriteFile(file, []byte(certificate+key), 0o600); err != nil {
		t.Fatal(err)
	}
	withCluster(t, func(tc *testCluster) {
		tc.ca.validate = func(name, kind, token string) string {
			if name == "closed.example.org" {
				return ""
			}
			return tc.answerChallenge(name, kind, token)
		}
		acme := tc.settings.ACME
		for _, step := range []struct {
			what   string
			change func(s *Settings)
			want   string
		}{
			{"without settings", func(s *Settings) { s.ACME = nil },
				"[closed.example.org]  ACME is not enabled:; [nas.home.lan]  public CAs do not is; [own.example.org]  ACME is not enabled:; [shop.example.org]  ACME is not enabled:"},
			{"with a file and a domain", func(s *Settings) { s.Given, s.Inside = []Files{{Certificate: file}}, append(s.Inside, "home.lan") },
				"[closed.example.org]  ACME is not enabled:; [nas.home.lan] inside ; [own.example.org] given ; [shop.example.org]  ACME is not enabled:"},
			{"with an ACME CA", func(s *Settings) { s.ACME = acme },
				"[closed.example.org] ordered the CA returned \"the; [nas.home.lan] inside ; [own.example.org] given ; [shop.example.org] ordered "},
			{"without it", func(s *Settings) { s.ACME = nil },
				"[closed.example.org]  ACME is not enabled:; [nas.home.lan] inside ; [own.example.org] given ; [shop.example.org] ordered ACME is not enabled:"},
			{"with ACME enabled again", func(s *Settings) { s.ACME = acme },
				"[closed.example.org] ordered the CA returned \"the; [nas.home.lan] inside ; [own.example.org] given ; [shop.example.org] ordered "},
		} {
			tc.stopAll()
			tc.managers, tc.stops = nil, nil // restart as the same node
			step.change(&tc.settings)
			tc.start("closed.example.org", "nas.home.lan", "own.example.org", "shop.example.org")
			tc.advance(5 * time.Second)
			if got := tc.storedStatus(); got != step.want {
				t.Errorf("%s: status =\n%s\nwant\n%s", step.what, got, step.want)
			}
			writes := tc.store.writeCount()
			tc.advance(10 * time.Second)
			if tc.store.writeCount() != writes {
				t.Errorf("%s: %d more writes, want none", step.what, tc.store.writeCount()-writes)
			}
		}
		if len(tc.ca.orderedNames()) != 2 {
			t.Errorf("orders %q, want 2", tc.ca.orderedNames())
		}
	})
}

// A user who has fixed the cause does not have to wait for the backoff.
func TestManualRenewalSkipsBackoff(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		var open atomic.Bool
		tc.ca.validate = func(_, _, token string) string {
			if open.Load() {
				return token
			}
			return ""
		}
		m := tc.start("shop.example.org", "grafana.cluster.internal")
		tc.advance(12 * time.Hour)
		open.Store(true)
		orders := len(tc.ca.orderedNames())
		for _, name := range []string{"shop.example.org", "grafana.cluster.internal"} {
			record := tc.store.records[namePrefix+name]
			record.Text = append([]byte(`{"Asked":true,`), record.Text[1:]...)
			if _, err := tc.store.Write(t.Context(), record); err != nil {
				t.Fatal(err)
			}
		}
		tc.advance(3 * time.Second)
		if got := servedCerts(m); got != "grafana.cluster.internal inside; shop.example.org ordered" || len(tc.ca.orderedNames()) != orders+1 {
			t.Errorf("served %q after %d more orders, want both certificates after 1: %+v", got, len(tc.ca.orderedNames())-orders, m.State())
		}
		if s := m.State()[0]; s.Ends.Before(time.Now().Add(leafLifetime - time.Minute)) {
			t.Errorf("the internal certificate was not renewed: %+v", s)
		}
		tc.advance(time.Hour)
		if len(tc.ca.orderedNames()) != orders+1 {
			t.Error("one renewal request caused several orders")
		}
	})
}

// The certificate is issued soon after the DNS record appears.
func TestOrderWaitsForDNSRecord(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.resolver.absent.Store("later.example.org", true)
		m := tc.start("later.example.org")
		tc.advance(5 * time.Minute)
		if s := m.State()[0]; len(tc.ca.orderedNames()) != 0 || !strings.Contains(s.Trouble, "create a DNS record") {
			t.Errorf("orders %q, status %+v; want no order and advice to create a DNS record", tc.ca.orderedNames(), s)
		}
		tc.resolver.absent.Clear()
		tc.advance(unresolvedPollInterval + 3*time.Second)
		if got := servedCerts(m); got != "later.example.org ordered" {
			t.Errorf("served %q, want later.example.org: %+v", got, m.State())
		}
	})
}

// Existing certificates are still served, and the order is retried soon.
func TestCAOutageKeepsCertificates(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		m := tc.start("old.example.org")
		tc.advance(3 * time.Second)
		var transient atomic.Bool
		transient.Store(true)
		tc.ca.intercept = func(w http.ResponseWriter, _ *http.Request) bool {
			if transient.Load() {
				writeProblem(w, http.StatusBadGateway, "serverInternal", "maintenance")
			}
			return transient.Load()
		}
		m.SetNames([]string{"old.example.org", "new.example.org"})
		tc.advance(time.Hour)
		if s := m.State()[0]; servedCerts(m) != "old.example.org ordered" || !strings.Contains(s.Trouble, "the CA is unavailable") {
			t.Errorf("served %q, status %+v; want the old certificate and a CA outage error", servedCerts(m), s)
		}
		transient.Store(false)
		tc.advance(7 * time.Minute)
		if got := servedCerts(m); got != "new.example.org ordered; old.example.org ordered" {
			t.Errorf("served %q, want both certificates: %+v", got, m.State())
		}
	})
}

// Existing certificates are still served, and no order starts that could not be recorded.
func TestServerOutageKeepsCertificates(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		m := tc.start("old.example.org")
		tc.advance(3 * time.Second)
		tc.store.setError(cluster.Errorf(cluster.CodeUnavailable, "no leader"))
		m.SetNames([]string{"old.example.org", "new.example.org"})
		tc.advance(time.Hour)
		if orders := tc.ca.orderedNames(); servedCerts(m) != "old.example.org ordered" || len(orders) != 1 || !strings.Contains(m.State()[0].Trouble, "no leader") {
			t.Errorf("served %q, orders %q, status %+v; want the old certificate and a \"no leader\" error", servedCerts(m), orders, m.State())
		}
		tc.store.setError(nil)
		tc.advance(time.Minute)
		if got := servedCerts(m); got != "new.example.org ordered; old.example.org ordered" {
			t.Errorf("served %q, want both certificates", got)
		}
	})
}

// Older servers do not support certificates. The status says so, and the CA is not contacted.
func TestOlderServersAreReported(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.store.setError(cluster.Errorf(cluster.CodeNotFound, "404 page not found"))
		m := tc.start("shop.example.org")
		tc.advance(time.Hour)
		if s := m.State(); len(s) != 1 || !strings.Contains(s[0].Trouble, "upgrade them first") || len(tc.ca.accounts) != 0 {
			t.Errorf("status = %+v, want advice to upgrade the servers", s)
		}
	})
}

// Only internal names get on-demand certificates, up to the limit.
func TestOnDemandCertificates(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		m := tc.start("grafana.cluster.internal")
		tc.advance(3 * time.Second)
		m.RequestOnDemand([]string{"a.cluster.internal", "shop.example.org", "a b.cluster.internal"})
		tc.advance(3 * time.Second)
		if got := servedCerts(m); got != "a.cluster.internal inside; grafana.cluster.internal inside" || len(tc.ca.orderedNames()) != 0 {
			t.Errorf("served %q, want two internal certificates and no order", got)
		}
		for i := range 2 * maxOnDemand {
			m.RequestOnDemand([]string{fmt.Sprintf("n%d.cluster.internal", i)})
		}
		tc.advance(10 * time.Second)
		if n := len(m.Certificates()); n != maxOnDemand+1 || m.OnDemandDomains() != nil {
			t.Errorf("%d certificates, on-demand domains %q; want %d and none", n, m.OnDemandDomains(), maxOnDemand+1)
		}
	})
}

// The status names the wrong URL, and a corrected URL is used immediately.
func TestWrongDirectoryURLIsReported(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.ca.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path != "/wrong" {
				return false
			}
			w.WriteHeader(http.StatusNotFound)
			fmt.Fprintln(w, "<html>not here</html>")
			return true
		}
		right := tc.settings.ACME
		tc.settings.ACME = &ACME{Authority: "https://authority.test/wrong"}
		m := tc.start("shop.example.org")
		tc.advance(10 * time.Minute)
		if s := m.State()[0]; !strings.Contains(s.Trouble, "https://authority.test/wrong returned status 404") {
			t.Errorf("status = %+v, want the URL and its status 404", s)
		}
		tc.stopAll()
		tc.managers, tc.stops, tc.settings.ACME = nil, nil, right
		m = tc.start("shop.example.org")
		tc.advance(3 * time.Second)
		if got := servedCerts(m); got != "shop.example.org ordered" {
			t.Errorf("served %q, want shop.example.org: %+v", got, m.State())
		}
	})
}

// The internal CA must not be able to sign other names.
func TestInternalCAIssuesInternalNames(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		for range 3 {
			tc.start("grafana.cluster.internal", "*.apps.cluster.internal")
		}
		tc.advance(3 * time.Second)
		for _, m := range tc.managers {
			if got := servedCerts(m); got != "*.apps.cluster.internal inside; grafana.cluster.internal inside" {
				t.Errorf("%s serves %q, want two internal certificates: %+v", m.Node, got, m.State())
			}
		}
		all := loadInternalCAs(tc.managers[0].lookupRecord(cluster.CertificateAuthorityKey))
		if len(all) != 1 || len(tc.ca.orderedNames()) != 0 {
			t.Fatalf("%d CAs, orders %q; want 1 CA and no order", len(all), tc.ca.orderedNames())
		}
		tc.advance(400 * 24 * time.Hour)
		for _, c := range tc.managers[1].Certificates() {
			if c.Ends.Before(time.Now().Add(9 * 24 * time.Hour)) {
				t.Errorf("%q expires at %v, want at least 9 more days", c.Names, c.Ends)
			}
		}
		tc.settings.Inside = append(tc.settings.Inside, "home.lan")
		m := tc.start("nas.home.lan", "grafana.cluster.internal")
		tc.advance(3 * time.Second)
		all = loadInternalCAs(m.lookupRecord(cluster.CertificateAuthorityKey))
		if got := servedCerts(m); got != "*.apps.cluster.internal inside; grafana.cluster.internal inside; nas.home.lan inside" || len(all) != 2 || !slices.Equal(all[1].certificate.PermittedDNSDomains, []string{"home.lan"}) {
			t.Errorf("with another domain: served %q from %d CAs, want a second CA for home.lan", got, len(all))
		}
	})
}

// Certificates load before any names are set, so that a running ingress never receives an empty
// list.
func TestNewProcessLoadsExistingCertificates(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.start("shop.example.org")
		tc.advance(3 * time.Second)
		m := tc.start()
		<-m.Loaded()
		if got := servedCerts(m); got != "shop.example.org ordered" {
			t.Errorf("served %q, want shop.example.org", got)
		}
		tc.store.setError(cluster.Errorf(cluster.CodeUnavailable, "no leader"))
		<-tc.start().Loaded()
	})
}

// The status explains why the name has no certificate.
func TestNoOrderWithoutACMESettings(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.settings.ACME = nil
		m := tc.start("shop.example.org")
		tc.advance(time.Hour)
		if s := m.State(); len(s) != 1 || !strings.Contains(s[0].Trouble, "acme { }") || len(tc.ca.accounts) != 0 {
			t.Errorf("status = %+v, want advice to add an acme block", s)
		}
		if record, ok := tc.store.records[nodePrefix+"n1"]; !ok || !strings.Contains(string(record.Text), "acme { }") {
			t.Errorf("stored status = %s, want advice to add an acme block", record.Text)
		}
	})
}

// The report is written once, lists as many names as fit, and counts the rest.
func TestNodeReportIsTruncated(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.settings.ACME = nil
		var names []string
		for i := range 1000 {
			names = append(names, fmt.Sprintf("n%d.example.org", i))
		}
		tc.start(names...)
		tc.advance(time.Hour)
		if tc.store.writeCount() != 1 || tc.store.refused != 0 {
			t.Errorf("got %d records were written and %d refused, want 1 and 0", tc.store.writeCount(), tc.store.refused)
		}
		var r nodeReport
		if err := json.Unmarshal(tc.store.records[nodePrefix+"n1"].Text, &r); err != nil {
			t.Fatal(err)
		}
		listed := len(r.Status) - 1
		if listed < 100 || r.Status[listed].Names[0] != fmt.Sprintf("… and %d more", 1000-listed) {
			t.Errorf("%d names listed, followed by %+v; want at least 100 and a count of the rest", listed, r.Status[max(listed, 0)])
		}
	})
}

// Clients must not be able to flood the log with names beyond the limit.
func TestOnDemandLimitWarningIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := New(Config{Settings: Settings{Inside: []string{"cluster.internal"}}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		for hours := 1; hours < 3; hours++ {
			for i := range 2 * maxOnDemand {
				m.RequestOnDemand([]string{fmt.Sprintf("n%d.cluster.internal", i)})
			}
			if n := strings.Count(log.String(), "\n"); n != hours {
				t.Errorf("got %d lines in %d hours, want one per hour", n, hours)
			}
			time.Sleep(time.Hour)
		}
	})
}

func TestCertificateSourceSelection(t *testing.T) {
	given := []route.Certificate{{Names: []string{"*.own.example.org", "own.example.org"}}}
	for _, test := range []struct {
		name string
		acme *ACME
		want string // the source, or part of the reason why there is none
	}{
		{"a.own.example.org", &ACME{Authority: "x"}, "covered"},
		{"a.b.own.example.org", &ACME{Authority: "x"}, route.SourceACME},
		{"own.example.org", &ACME{Authority: "x"}, "covered"},
		{"cluster.internal", nil, route.SourceInternal},
		{"notcluster.internal", &ACME{Authority: "x"}, "public CAs do not issue"},
		{"notcluster.internal", &ACME{Authority: "x", AuthorityCA: "ca.pem"}, route.SourceACME},
		{"nas", &ACME{Authority: "x"}, "public CAs do not issue"},
		{"shop.home.lan", nil, `domains = ["home.lan"]`},
		{"*.shop.home.lan", nil, `domains = ["home.lan"]`},
		{"nas.lan", &ACME{Authority: "x"}, `domains = ["lan"]`},
		{"nas", nil, `domains = ["nas"]`},
		{"192.0.2.1", &ACME{Authority: "x"}, route.SourceACME},
		{"2001:db8::1", &ACME{Authority: "x", Hook: "h"}, route.SourceACME},
		{"192.0.2.1", &ACME{Authority: "x", Hook: "h", Challenge: challengeDNS}, "cannot validate an IP address"},
		{"192.0.2.1", nil, "requires ACME (`cluster ingress enable -email"},
		{"192.168.1.1", &ACME{Authority: "x"}, "a public address"},
		{"100.64.0.1", &ACME{Authority: "x"}, "a public address"},
		{"192.168.1.1", &ACME{Authority: "x", AuthorityCA: "ca.pem"}, route.SourceACME},
		{"*.example.org", &ACME{Authority: "x"}, "set hook"},
		{"*.example.org", &ACME{Authority: "x", Hook: "h"}, route.SourceACME},
		{"*.example.org", &ACME{Authority: "x", Hook: "h", Challenge: challengeHTTP}, "set hook"},
		{"example.org", &ACME{}, "has no authority"},
	} {
		s := Settings{ACME: test.acme, Inside: []string{"Cluster.Internal."}}
		got := "covered"
		if wants := s.requestsFor([]string{test.name}, given); len(wants) == 1 {
			got = wants[0].source + wants[0].reason
		}
		if !strings.Contains(got, test.want) {
			t.Errorf("%s with %+v: got %q, want %q", test.name, test.acme, got, test.want)
		}
	}
	if wants := (&Settings{ACME: &ACME{Authority: "x", Hook: "h"}}).requestsFor([]string{"*.example.org", "a.example.org", "example.org"}, nil); len(wants) != 2 {
		t.Errorf("requests = %+v, want 2, because the wildcard covers a.example.org", wants)
	}
}

// If port 80 is blocked, the next order uses port 443.
func TestFallbackFromHTTP01ToTLSALPN01(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.ca.validate = func(name, kind, token string) string {
			if kind == challengeHTTP {
				return ""
			}
			return tc.answerChallenge(name, kind, token)
		}
		tc.start("shop.example.org")
		m := tc.start("shop.example.org")
		tc.advance(2 * time.Minute)
		if got := servedCerts(m); got != "shop.example.org ordered" || len(tc.ca.orderedNames()) != 2 {
			t.Errorf("served %q after the orders %q, want the certificate after 2: %+v", got, tc.ca.orderedNames(), m.State())
		}
		if c := m.Certificates(); len(c) != 1 || len(m.Challenges()) != 0 {
			t.Errorf("certificates = %+v, want 1 and no remaining challenge", c)
		}
	})
}

// The hook gets lego's arguments, and its failure appears in the status.
func TestDNS01Hook(t *testing.T) {
	dir := t.TempDir()
	hook, zone := filepath.Join(dir, "hook"), filepath.Join(dir, "zone")
	script := "#!/bin/sh\necho \"$@ $CERTBOT_DOMAIN\" >>" + zone + "\n[ ! -e " + dir + "/broken ] || { echo 'no such zone'; exit 3; }\n"
	if err := os.WriteFile(hook, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	withCluster(t, func(tc *testCluster) {
		tc.settings.ACME.Hook = hook
		tc.ca.validate = func(name, kind, token string) string {
			if text, _ := os.ReadFile(zone); kind == challengeDNS && strings.HasPrefix(string(text), "present _acme-challenge.example.org. ") {
				return token
			}
			return ""
		}
		m := tc.start("*.example.org", "a.example.org")
		tc.advance(2 * time.Minute)
		text, err := os.ReadFile(zone)
		if lines := strings.Split(string(text), "\n"); err != nil || servedCerts(m) != "*.example.org ordered" || len(lines) != 3 || !strings.HasPrefix(lines[1], "cleanup ") || !strings.HasSuffix(lines[1], " example.org") {
			t.Errorf("served %q, hook calls %q, %v; want the wildcard after present and cleanup: %+v", servedCerts(m), text, err, m.State())
		}
		if err := os.WriteFile(filepath.Join(dir, "broken"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		m.SetNames([]string{"*.example.org", "*.example.com"})
		tc.advance(10 * time.Second)
		if s := m.State()[0]; !strings.Contains(s.Trouble, "no such zone") || !strings.Contains(s.Trouble, hook+" present _acme-challenge.example.com.") {
			t.Errorf("status = %+v, want the hook's command and error", s)
		}
	})
}

// The CA has lost the account. Recovery needs no operator action.
func TestLostAccountIsRegisteredAgain(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		m := tc.start("a.example.org")
		tc.advance(3 * time.Second)
		tc.ca.mu.Lock()
		clear(tc.ca.accounts)
		tc.ca.mu.Unlock()
		m.SetNames([]string{"a.example.org", "b.example.org"})
		tc.advance(3 * time.Second)
		if got := servedCerts(m); got != "a.example.org ordered; b.example.org ordered" {
			t.Errorf("served %q, want both certificates: %+v", got, m.State())
		}
	})
}

// Names do not wait for each other, and orders stay below the limits of public CAs.
func TestManyNamesStayWithinRateLimits(t *testing.T) {
	testhost.Slow(t)
	withCluster(t, func(tc *testCluster) {
		var names []string
		for i := range 250 {
			names = append(names, fmt.Sprintf("n%d.example.org", i))
		}
		m := tc.start(names...)
		tc.start(names...)
		tc.advance(10 * time.Second)
		if n := len(m.Certificates()); n < 50 {
			t.Errorf("got %d certificates after 10 s, want at least 50", n)
		}
		tc.advance(50 * time.Minute)
		if n := len(tc.ca.orderedNames()); n < maxOrdersPerHour || n > maxOrdersPerHour+2*maxConcurrentOrders {
			t.Errorf("got %d orders in an hour, want about %d", n, maxOrdersPerHour)
		}
		tc.advance(3 * time.Hour)
		if n, orders := len(m.Certificates()), len(tc.ca.orderedNames()); n != 250 || orders != 250 {
			t.Errorf("got %d certificates after 4 hours, %d orders; want 250 of each", n, orders)
		}
	})
}

// Two nodes are configured with different CAs.
func TestConflictingSettingsDoNotOrderForever(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.start("shop.example.org")
		tc.settings.ACME = &ACME{Authority: "https://other.test/directory"}
		tc.start("shop.example.org")
		tc.advance(5 * 24 * time.Hour)
		if n := len(tc.ca.orderedNames()); n > maxIssuerChangesPerWeek+1 {
			t.Errorf("got %d orders, want at most %d", n, maxIssuerChangesPerWeek+1)
		}
	})
}

func TestPreflightAddressCheck(t *testing.T) {
	for _, test := range []struct{ found, ours, want string }{
		{"203.0.113.7", "203.0.113.7", ""},
		{"203.0.113.7", "203.0.113.8", "not the address of an ingress node"},
		{"203.0.113.7", "192.168.1.8", ""}, // may be forwarded by NAT
		{"203.0.113.7", "", ""},
		{"192.168.1.8", "192.168.1.8", "a public CA cannot reach"},
		{"::ffff:203.0.113.7", "203.0.113.7", ""},
	} {
		var ingressAddrs []netip.Addr
		if test.ours != "" {
			ingressAddrs = []netip.Addr{netip.MustParseAddr(test.ours)}
		}
		got := checkAddresses("a.example.org", []netip.Addr{netip.MustParseAddr(test.found)}, ingressAddrs)
		if !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("%s, ours %s: %q, want %q", test.found, test.ours, got, test.want)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Duration{
		"": 0, "60": time.Minute, "-5": 0, "99999999": week, "soon": 0, "Tue, 01 Jan 2030 02:00:00 GMT": 2 * time.Hour, "Tue, 01 Jan 2019 02:00:00 GMT": 0,
	} {
		if got := retryAfter(http.Header{"Retry-After": {text}}, now); got != want {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

func TestCachedRequestsFollowEachInput(t *testing.T) {
	m := New(Config{})
	for _, step := range []struct {
		name   string
		change func()
		want   string
	}{
		{"rules", func() { m.SetNames([]string{"b.lan", "a.lan"}) }, "a.lan b.lan"},
		{"on-demand name", func() { m.onDemand = []string{"c.lan"} }, "a.lan b.lan c.lan"},
		{"on-demand name replaced in place", func() { m.onDemand[0] = "d.lan" }, "a.lan b.lan d.lan"},
		{"custom certificate", func() { m.validFileCerts = []route.Certificate{{Names: []string{"a.lan"}}} }, "b.lan d.lan"},
		{"its expiry", func() { m.validFileCerts = nil }, "a.lan b.lan d.lan"},
		{"removed rules", func() { m.SetNames(nil) }, "d.lan"},
	} {
		step.change()
		requests := m.requestsLocked()
		var names []string
		for _, r := range requests {
			names = append(names, r.name)
		}
		if got := strings.Join(names, " "); got != step.want {
			t.Fatalf("%s: the requests are for %q, want %q", step.name, got, step.want)
		}
		if &m.requestsLocked()[0] != &requests[0] {
			t.Errorf("%s: the requests were computed again without a change", step.name)
		}
	}
}

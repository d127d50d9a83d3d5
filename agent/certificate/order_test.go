package certificate

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

const day = 24 * time.Hour

// editRecord changes the fields of a name's stored record, as a server or an older node does.
func (tc *testCluster) editRecord(name string, edit func(fields map[string]any)) {
	tc.store.mu.Lock()
	record := tc.store.records[namePrefix+name]
	tc.store.mu.Unlock()
	var fields map[string]any
	if err := json.Unmarshal(record.Text, &fields); err != nil {
		tc.Fatal(err)
	}
	edit(fields)
	record.Text, _ = json.Marshal(fields)
	if _, err := tc.store.Write(tc.Context(), record); err != nil {
		tc.Fatal(err)
	}
}

func TestOutageCostsNoOrderBudget(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.ca.unreachable.Store(true)
		m := tc.start("shop.example.org")
		tc.advance(3 * time.Minute)
		if s := m.State()[0]; !strings.Contains(s.Trouble, "cannot reach") || !s.Next.After(time.Now()) {
			t.Errorf("status %+v, want a connection error and a retry time", s)
		}
		tc.ca.unreachable.Store(false)
		tc.advance(3 * time.Minute)
		if got := servedCerts(m); got != "shop.example.org ordered" {
			t.Errorf("serves %q: %+v, want shop.example.org", got, m.State())
		}
	})
}

func TestOutageDoesNotLengthenBackoffOfRefusals(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.ca.validate = func(string, string, string) string { return "" }
		tc.ca.unreachable.Store(true)
		tc.start("shop.example.org")
		tc.advance(2 * time.Hour)
		tc.ca.unreachable.Store(false)
		tc.advance(8 * time.Minute)
		if n := len(tc.ca.orderedNames()); n < 2 {
			t.Errorf("%d orders; the first refusal must be retried after a minute", n)
		}
	})
}

// One 503 at any step delays the order by its Retry-After, and causes no second order.
func TestThrottledStepIsRetried(t *testing.T) {
	for failing := int32(1); ; failing++ {
		reached := false
		withCluster(t, func(tc *testCluster) {
			var requests atomic.Int32
			var throttledAt time.Time
			tc.ca.intercept = func(w http.ResponseWriter, r *http.Request) bool {
				n := requests.Add(1)
				if n == failing+1 && time.Since(throttledAt) < 20*time.Second {
					t.Errorf("request %d, %s, came %v after the 503; want at least 20s", n, r.URL.Path, time.Since(throttledAt))
				}
				if n != failing {
					return false
				}
				reached, throttledAt = true, time.Now()
				w.Header().Set("Retry-After", "20")
				writeProblem(w, http.StatusServiceUnavailable, "rateLimited", "Service busy; retry later.")
				return true
			}
			m := tc.start("shop.example.org")
			tc.advance(40 * time.Second)
			if got := servedCerts(m); got != "shop.example.org ordered" || len(tc.ca.orderedNames()) != 1 {
				tc.Fatalf("with a 503 for request %d: serves %q after %q: %+v, want the certificate from one order", failing, got, tc.ca.orderedNames(), m.State())
			}
			if rec := m.lookupRecord(namePrefix + "shop.example.org"); len(rec.Orders) != 1 {
				t.Errorf("with a 503 for request %d: %d orders are counted, want 1", failing, len(rec.Orders))
			}
		})
		if !reached || t.Failed() {
			return
		}
	}
}

func TestRenewalRequestAboveLimitIsExplained(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		m := tc.start("shop.example.org")
		tc.start("shop.example.org")
		for range maxOrdersPerNameHour {
			tc.advance(5 * time.Second)
			tc.editRecord("shop.example.org", func(f map[string]any) {
				f["Asked"] = true
				delete(f["Status"].([]any)[0].(map[string]any), "Next")
			})
		}
		tc.advance(5 * time.Second)
		if s := m.State()[0]; !strings.Contains(s.Trouble, "limit of 4 orders per hour") || time.Until(s.Next) < 59*time.Minute {
			t.Errorf("status %+v, want the hourly limit and a retry in an hour", s)
		}
		writes := tc.store.writeCount()
		if tc.advance(50 * time.Minute); tc.store.writeCount() != writes {
			t.Errorf("got %d writes while waiting, want none", tc.store.writeCount()-writes)
		}
		if tc.advance(11 * time.Minute); len(tc.ca.orderedNames()) != maxOrdersPerNameHour+1 || m.State()[0].Trouble != "" {
			t.Errorf("after an hour: %q, %+v; want one more order and no problem", tc.ca.orderedNames(), m.State())
		}
	})
}

func TestRenewalFollowsARI(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		var revoked atomic.Bool
		tc.ca.window = func(n int) renewalWindow {
			if n == 1 && revoked.Load() {
				return renewalWindow{time.Now().Add(-time.Hour), time.Now().Add(-time.Minute)}
			}
			return renewalWindow{tc.ca.orders[n].at.Add(70 * day), tc.ca.orders[n].at.Add(72 * day)}
		}
		m := tc.start("shop.example.org")
		tc.start("shop.example.org")
		tc.advance(time.Hour)
		writes := tc.store.writeCount()
		tc.advance(69 * day)
		if s := m.State()[0]; len(tc.ca.orderedNames()) != 1 || s.Next.Before(time.Now()) || tc.store.writeCount() != writes {
			t.Errorf("before the window: %q, %+v, %d writes; want no renewal and no write", tc.ca.orderedNames(), s, tc.store.writeCount()-writes)
		}
		if tc.advance(3 * day); len(tc.ca.orderedNames()) != 2 {
			t.Fatalf("orders after the window = %q, want 2", tc.ca.orderedNames())
		}
		revoked.Store(true)
		if tc.advance(ariInterval + time.Minute); len(tc.ca.orderedNames()) != 3 {
			t.Fatalf("orders after a revocation = %q, want 3", tc.ca.orderedNames())
		}
		for n, o := range tc.ca.orders[1:] {
			if want := renewalID(string(tc.ca.orders[n].chain)); o.request.Replaces != want || want == "" {
				t.Errorf("order %d replaces %q, want %q", n+1, o.request.Replaces, want)
			}
		}
	})
}

func TestUnreasonableARIWindowsAreLimited(t *testing.T) {
	for _, test := range []struct {
		name       string
		start, end time.Duration // from the time of the query
		period     time.Duration
		min, max   int // orders
	}{
		{"always past", -2 * time.Hour, -time.Hour, 2*day - time.Hour, 2, 2*maxEarlyOrdersPerDay + 1},
		{"after the expiry", 200 * day, 201 * day, 82 * day, 2, 2},
		{"invalid", -time.Hour, -2 * time.Hour, 10 * day, 1, 1},
	} {
		withCluster(t, func(tc *testCluster) {
			tc.ca.window = func(int) renewalWindow { return renewalWindow{time.Now().Add(test.start), time.Now().Add(test.end)} }
			tc.start("shop.example.org")
			tc.advance(test.period)
			if n := len(tc.ca.orderedNames()); n < test.min || n > test.max {
				t.Errorf("%s: %d orders, want %d to %d", test.name, n, test.min, test.max)
			}
		})
	}
}

func TestRejectedReplacementIsOrderedAsNew(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.ca.window = func(n int) renewalWindow {
			return renewalWindow{tc.ca.orders[n].at.Add(day), tc.ca.orders[n].at.Add(day + time.Second)}
		}
		var posts atomic.Int32
		tc.ca.intercept = func(w http.ResponseWriter, r *http.Request) bool {
			reject := r.URL.Path == "/new-order" && posts.Add(1) == 2
			if reject {
				writeProblem(w, http.StatusConflict, "alreadyReplaced", "")
			}
			return reject
		}
		tc.start("shop.example.org")
		if tc.advance(day + 10*time.Second); len(tc.ca.orderedNames()) != 2 || tc.ca.orders[1].request.Replaces != "" {
			t.Errorf("orders %q, want a second one that replaces nothing", tc.ca.orderedNames())
		}
	})
}

// The values are those of the example in RFC 9773, section 4.1.
func TestRenewalID(t *testing.T) {
	key, _, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(0x87654321), AuthorityKeyId: []byte("\x69\x88\x5B\x6B\x87\x46\x40\x41\xE1\xB3\x7B\x84\x7B\xA0\xAE\x2C\xDE\x01\xC8\xD4")}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	if got := renewalID(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))); got != "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE" {
		t.Errorf("got %q, want aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE", got)
	}
}

func TestProfilesAndAddresses(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		tc.settings.ACME.Profile = "classic"
		m := tc.start("shop.example.org", "203.0.113.7", "2001:db8::1")
		tc.advance(3 * time.Second)
		var got []string
		for _, o := range tc.ca.orders {
			got = append(got, fmt.Sprint(o.request.Identifiers, o.request.Profile))
		}
		slices.Sort(got)
		if want := "[{dns shop.example.org}]classic [{ip 2001:db8::1}]shortlived [{ip 203.0.113.7}]shortlived"; strings.Join(got, " ") != want || len(m.Certificates()) != 3 {
			t.Errorf("orders %q, status %+v; want %s", got, m.State(), want)
		}
		tc.settings.ACME = &ACME{Authority: tc.settings.ACME.Authority, Profile: "clasic"}
		m = tc.start("new.example.org")
		tc.advance(3 * time.Second)
		if s := m.State()[0]; !strings.Contains(s.Trouble, `no profile "clasic", only ["classic" "shortlived"]`) {
			t.Errorf("status %+v, want the list of valid profiles", s)
		}
	})
}

// Any ingress can be validated at any time for a name that the cluster orders, but for no other.
func TestValidatingListsOrderedNames(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		m := tc.start("shop.example.org", "grafana.cluster.internal")
		tc.settings.ACME = nil
		other := tc.start("shop.example.org", "own.example.org")
		for _, wait := range []time.Duration{propagationDelay / 2, day} {
			tc.advance(wait)
			for _, m := range []*Manager{m, other} {
				if got := m.Validating(); !slices.Equal(got, []string{"shop.example.org"}) {
					t.Errorf("%s after %v: %q, want shop.example.org", m.Node, wait, got)
				}
			}
		}
	})
}

func TestExpiryMetric(t *testing.T) {
	file := cluster.CertificateStatus{Names: []string{"a.example.org", "b.example.org"}, Source: "given", From: "/a.pem", Ends: time.Unix(1e9, 0)}
	got := Metrics([]cluster.CertificateStatus{file, file, {Names: []string{"c.example.org"}}})
	if len(got) != 2 || got[0].Value != 1e9 || got[0].Labels["names"] != "a.example.org,b.example.org" || got[1].Value != 0 {
		t.Errorf("got %+v, want the expiry of one certificate, and 0 for the other", got)
	}
}

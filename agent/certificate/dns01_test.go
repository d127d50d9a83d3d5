package certificate

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// fakeDNS has the zone example.org with two authoritative servers, and a resolver that has cached
// the absence of all TXT records. Its hook keeps one value per record, in a file.
type fakeDNS struct {
	dir     string
	cnames  map[string]string // by name, which can be a wildcard
	lag     time.Duration     // until the second authoritative server has a value
	blocked bool              // the authoritative servers are unreachable, and the resolver has no cache

	mu        sync.Mutex
	firstSeen map[string]time.Time // by value
}

const fakeResolverAddr = "192.0.2.53:53"

// useFakeDNS configures dns-01, and makes the CA validate with the second authoritative server.
func (tc *testCluster) useFakeDNS(dir string) *fakeDNS {
	d := &fakeDNS{dir: dir, cnames: map[string]string{}, firstSeen: map[string]time.Time{}}
	hook := filepath.Join(dir, "hook")
	script := "#!/bin/sh\ncd " + dir + "\necho $1 $2 >>log\nif [ $1 = present ]; then printf %s \"$3\" >$2; else rm -f $2; fi\n"
	if err := os.WriteFile(hook, []byte(script), 0o700); err != nil {
		tc.Fatal(err)
	}
	acme := tc.settings.ACME
	acme.Hook, acme.Resolvers, acme.PropagationTimeout, tc.exchange = hook, "192.0.2.53", 2*time.Minute, d.exchange
	tc.ca.validate = func(name, _, token string) string {
		time.Sleep(time.Second)
		txtName := "_acme-challenge." + strings.TrimPrefix(name, "*.") + "."
		for d.cnames[txtName] != "" {
			txtName = d.cnames[txtName]
		}
		tc.mu.Lock()
		m := tc.managers[0]
		tc.mu.Unlock()
		client, _ := m.acmeClient(tc.Context())
		if want, _ := client.DNS01ChallengeRecord(token); d.value(txtName, d.lag) != want {
			return ""
		}
		return token
	}
	return d
}

// value returns the TXT record's value if it is at least as old as lag.
func (d *fakeDNS) value(name string, lag time.Duration) string {
	text, _ := os.ReadFile(filepath.Join(d.dir, name))
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.firstSeen[string(text)].IsZero() {
		d.firstSeen[string(text)] = time.Now()
	}
	if time.Since(d.firstSeen[string(text)]) < lag {
		return ""
	}
	return string(text)
}

func (d *fakeDNS) hookLog() string {
	text, _ := os.ReadFile(filepath.Join(d.dir, "log"))
	return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", "; ")
}

func (d *fakeDNS) exchange(_ context.Context, query *dns.Msg, server string) (*dns.Msg, error) {
	if d.blocked && server != fakeResolverAddr {
		return nil, errors.New("timeout")
	}
	q, reply := query.Question[0], new(dns.Msg).SetReply(query)
	header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Ttl: 10}
	switch q.Qtype {
	case dns.TypeCNAME:
		for _, name := range []string{q.Name, wildcardOf(q.Name)} {
			if d.cnames[name] != "" {
				reply.Answer = append(reply.Answer, &dns.CNAME{Hdr: header, Target: d.cnames[name]})
			}
		}
	case dns.TypeNS:
		if q.Name == "example.org." {
			reply.Answer = []dns.RR{&dns.NS{Hdr: header, Ns: "ns1.example.org."}, &dns.NS{Hdr: header, Ns: "ns2.example.org."}}
		}
	case dns.TypeA:
		reply.Answer = []dns.RR{&dns.A{Hdr: header, A: []byte{192, 0, 2, q.Name[2] - '0'}}}
	case dns.TypeTXT:
		lag := d.lag
		if server == "192.0.2.1:53" {
			lag = 0
		}
		if value := d.value(q.Name, lag); value != "" && (d.blocked || server != fakeResolverAddr) {
			reply.Answer = []dns.RR{&dns.TXT{Hdr: header, Txt: []string{value}}}
		}
	}
	return reply, nil
}

// The orders start at the same time on different nodes.
func TestOrdersTakeTurnsAtOneTXTRecord(t *testing.T) {
	dir := t.TempDir()
	withCluster(t, func(tc *testCluster) {
		d := tc.useFakeDNS(dir)
		d.lag = 30 * time.Second // longer than a lease
		d.cnames["_acme-challenge.example.net."] = "_acme-challenge.example.org."
		m := tc.start("example.org")
		tc.start("*.example.org", "example.net")
		tc.advance(110 * time.Second)
		if got := servedCerts(m); got != "*.example.org ordered; example.net ordered; example.org ordered" || len(tc.ca.orderedNames()) != 3 {
			t.Errorf("served %q after the orders %q, want 3 certificates from 3 orders", got, tc.ca.orderedNames())
		}
		if got, turn := d.hookLog(), "present _acme-challenge.example.org.; cleanup _acme-challenge.example.org.; "; got+"; " != strings.Repeat(turn, 3) {
			t.Errorf("hook calls = %s, want present and cleanup to alternate 3 times", got)
		}
		for key := range tc.store.records {
			if strings.HasPrefix(key, lockPrefix) {
				t.Errorf("lock %s was not released", key)
			}
		}
	})
}

func TestAbandonedTXTLockExpires(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		dead, m := tc.start(), tc.start()
		unlock, _, err := dead.lockTXTRecord(tc.Context(), "a.")
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		tc.store.setError(errors.New("unavailable")) // the deletion fails
		unlock()
		tc.store.setError(nil)
		start := time.Now()
		unlock, waited, err := m.lockTXTRecord(tc.Context(), "a.")
		if err != nil || !waited || time.Since(start) != leaseTimeout {
			t.Fatalf("after %v: waited %v, %v; want a wait of %v", time.Since(start), waited, err, leaseTimeout)
		}
		unlock()
	})
}

func TestFollowCNAME(t *testing.T) {
	const name = "_acme-challenge.example.org."
	for _, test := range []struct {
		cnames        map[string]string
		want, problem string
	}{
		{nil, name, ""},
		{map[string]string{name: "A.example.net.", "a.example.net.": "b.example.com."}, "b.example.com.", ""},
		{map[string]string{"*.example.org.": "home.example.net."}, name, ""},
		{map[string]string{"*.example.org.": "home.example.net.", name: "a.example.net."}, "a.example.net.", ""},
		{map[string]string{name: "a.example.net.", "a.example.net.": name}, name, "loop"},
		{map[string]string{name: `a\;b.example.net.`}, name, "not a valid name"},
	} {
		l := &txtLookup{exchange: (&fakeDNS{cnames: test.cnames}).exchange, resolvers: []string{fakeResolverAddr}}
		if got, problem := l.followCNAME(t.Context(), name); got != test.want || !strings.Contains(problem, test.problem) || test.problem == "" && problem != "" {
			t.Errorf("%v: got %q, %q; want %q, %q", test.cnames, got, problem, test.want, test.problem)
		}
	}
}

func TestDNS01Settings(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*fakeDNS, *ACME)
		after  time.Duration
		want   string // part of the status, or "" for a certificate
	}{
		{"authoritative servers", func(d *fakeDNS, _ *ACME) { d.lag = 90 * time.Second }, 95 * time.Second, ""},
		{"blocked port 53", func(d *fakeDNS, _ *ACME) { d.lag, d.blocked = 10*time.Second, true }, 15 * time.Second, ""},
		{"longer timeout", func(d *fakeDNS, a *ACME) { d.lag, a.PropagationTimeout = 20*time.Minute, 30*time.Minute }, 21 * time.Minute, ""},
		{"timeout", func(d *fakeDNS, _ *ACME) { d.lag = time.Hour }, 130 * time.Second,
			"raise propagation_timeout in the acme block; the TXT record _acme-challenge.example.org. did not appear at ns2.example.org within 2m0s"},
		{"ignore_cname", func(d *fakeDNS, a *ACME) {
			d.cnames["_acme-challenge.example.org."], a.IgnoreCNAME = "a.example.net.", true
		}, 5 * time.Second,
			"check that the hook creates the TXT record _acme-challenge.example.org."},
	} {
		dir := t.TempDir()
		withCluster(t, func(tc *testCluster) {
			test.change(tc.useFakeDNS(dir), tc.settings.ACME)
			m := tc.start("example.org")
			tc.advance(test.after)
			if s := m.State()[0]; s.Ends.IsZero() != (test.want != "") || !strings.Contains(s.Trouble, test.want) || len(tc.ca.orderedNames()) != 1 {
				t.Errorf("%s: status %+v after the orders %q, want one order and the problem %q", test.name, s, tc.ca.orderedNames(), test.want)
			}
		})
	}
}

package certificate

import (
	"crypto/x509"
	"encoding/pem"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
)

func TestNothingIsIssuedWhileTheClockIsBehind(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		var back atomic.Int64
		tc.clock = hostclock.Open(hostclock.Config{Path: filepath.Join(tc.TempDir(), "clock.json"),
			Wall: func() time.Time { return time.Now().Add(-time.Duration(back.Load())) }})
		tc.clock.Reset()
		back.Store(int64(365 * day))
		m := tc.start("shop.example.org", "grafana.cluster.internal")
		if tc.advance(time.Hour + time.Second); servedCerts(m) != "" || len(tc.ca.orderedNames()) != 0 {
			t.Fatalf("served %q, ordered %q; want nothing", servedCerts(m), tc.ca.orderedNames())
		}
		back.Store(0)
		tc.clock.IsBehind() // the agent reads the clock every few seconds
		if tc.advance(time.Minute); len(m.Certificates()) != 2 {
			t.Errorf("served %q a minute after the clock was set, want both certificates", servedCerts(m))
		}
	})
}

func TestInternalCertificateFromTheFutureIsReplaced(t *testing.T) {
	const name = "grafana.cluster.internal"
	var store *memStore
	withCluster(t, func(tc *testCluster) {
		tc.advance(365 * day)
		tc.start(name)
		tc.advance(time.Minute)
		tc.stopAll()
		store = tc.store
	})
	withCluster(t, func(tc *testCluster) { // a new bubble starts a year earlier
		tc.store.index, tc.store.records = store.index, store.records
		m := tc.start(name)
		tc.advance(futureCertificateDelay + time.Minute)
		roots, record := x509.NewCertPool(), m.lookupRecord(namePrefix+name)
		for _, ca := range loadInternalCAs(m.lookupRecord(cluster.CertificateAuthorityKey)) {
			roots.AddCert(ca.certificate)
		}
		block, _ := pem.Decode([]byte(record.Chain))
		leaf, err := x509.ParseCertificate(block.Bytes)
		if err == nil {
			_, err = leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name})
		}
		if err != nil {
			t.Errorf("the certificate is not valid now: %v", err)
		}
	})
}

func TestInternalCertificateThatAClockAheadHasRenewedIsValidNow(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		const name = "grafana.cluster.internal"
		tc.start(name)
		tc.advance(time.Minute)
		tc.stopAll()
		trueTime := time.Now()
		tc.advance(365 * day)
		m := tc.start(name)
		tc.advance(time.Hour)
		record := m.lookupRecord(namePrefix + name)
		if s := record.Status[0]; s.Begins.After(trueTime) || !s.Ends.After(time.Now()) || len(record.Orders) != 1 {
			t.Errorf("valid from %v to %v after %d orders; want one order, and validity at %v and at %v", s.Begins, s.Ends, len(record.Orders), trueTime, time.Now())
		}
	})
}

func TestBackoffFromAClockThatWasAheadIsIgnored(t *testing.T) {
	withCluster(t, func(tc *testCluster) {
		const name = "shop.example.org"
		tc.start(name)
		tc.advance(time.Minute)
		future := time.Now().AddDate(10, 0, 0)
		tc.editRecord(name, func(fields map[string]any) { fields["Next"], fields["Barred"] = future, future })
		if tc.advance(61 * day); len(tc.ca.orderedNames()) != 2 {
			t.Errorf("orders after 61 of 90 days = %q, want a renewal", tc.ca.orderedNames())
		}
	})
}

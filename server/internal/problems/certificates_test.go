package problems

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestCertificateProblems(t *testing.T) {
	now := time.Date(2030, 1, 10, 0, 0, 0, 0, time.UTC)
	status := func(name, source, trouble string, ends, next time.Time) cluster.CertificateStatus {
		return cluster.CertificateStatus{Names: []string{name}, Source: source, Trouble: trouble, Ends: ends, Next: next}
	}
	var never time.Time
	soon, past := now.AddDate(0, 0, 2), now.AddDate(0, 0, -2)
	all := []cluster.CertificateStatus{
		status("plain", "", "ACME is not enabled", never, never),
		status("healthy", "ordered", "", soon, now),
		status("removed", "ordered", "refused", never, past),
		status("missing", "ordered", "refused", never, now),
		status("failing", "ordered", "refused", soon, now),
		status("early", "ordered", "refused", now.AddDate(0, 0, 20), now),
		status("file", "given", "expired", past, never),
		status("file", "given", "expired", past, never),
		{Source: "given", From: "/a.pem", Trouble: "cannot read it"},
	}
	want := []string{
		"certificate-missing warning: plain has no TLS certificate",
		"certificate-missing warning: missing has no TLS certificate",
		"certificate-expiring critical: The TLS certificate of failing expires on 2030-01-12 and has not been renewed",
		"certificate-expiring warning: The TLS certificate of early expires on 2030-01-30 and has not been renewed",
		"certificate-expiring critical: The TLS certificate of file expired on 2030-01-08",
		"certificate-missing warning: /a.pem has no TLS certificate",
	}
	if got := describe(certificateProblems(all, now)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

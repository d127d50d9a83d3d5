package cmd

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
		status("file", "given", "expired", past, never),
		status("file", "given", "expired", past, never),
		{Source: "given", From: "/a.pem", Trouble: "cannot read it"},
	}
	want := []string{"missing has no certificate", "failing: the certificate expires on 2030-01-12 and has not been renewed",
		"file: the certificate expired on 2030-01-08", "/a.pem has no certificate", "plain has no certificate"}
	if got := certificateProblems(all, now); !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	if got := certificateProblems(append(all, status("other", "", "x", never, never)), now); !slices.Equal(got, append(want, "and 1 more")) {
		t.Errorf("above the limit: %q", got)
	}
}

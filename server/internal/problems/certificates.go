// This file finds the ingress's missing and expiring TLS certificates.

package problems

import (
	"cmp"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/certrecords"
)

// abandonedAfter is how long after its time a retry may be outstanding. After that, no ingress wants
// the name any more, and its status only awaits garbage collection.
const abandonedAfter = time.Hour

func (f *finder) findCertificateProblems() {
	all, _ := certrecords.Statuses(f.Snapshot) // a newer server may use another format
	for _, p := range certificateProblems(all, f.Now) {
		f.add(p.Object, p)
	}
}

// certificateProblems describes each certificate for which an ingress reports an error. An ingress
// does so for a file that is about to expire, and for a failed renewal.
func certificateProblems(all []cluster.CertificateStatus, now time.Time) (found []api.Problem) {
	seen := map[string]bool{} // several nodes can report it
	for _, s := range all {
		name := cmp.Or(strings.Join(s.Names, ", "), s.From) // a file that cannot be read has no names
		if s.Trouble == "" || !s.Next.IsZero() && now.Sub(s.Next) > abandonedAfter || seen[name] {
			continue
		}
		seen[name] = true
		p := api.Problem{Code: api.ProblemCertificateExpiring, Severity: severity(s.Ends.Sub(now) < hosthealth.CertificateCritical), Object: name, Detail: s.Trouble,
			Remedy: "Fix the cause, or replace the certificate", Command: "cluster ingress certificate list"}
		switch day := s.Ends.UTC().Format(time.DateOnly); {
		case s.Ends.IsZero():
			p.Code, p.Severity, p.Title = api.ProblemCertificateMissing, api.SeverityWarning, name+" has no TLS certificate"
		case s.Ends.Before(now):
			p.Title = "The TLS certificate of " + name + " expired on " + day
		default:
			p.Title = "The TLS certificate of " + name + " expires on " + day + " and has not been renewed"
		}
		found = append(found, p)
	}
	return found
}

// This file reports missing and expiring TLS certificates in `cluster status`.

package cmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
)

const (
	// maxCertificateProblems limits the certificates that `cluster status` names.
	maxCertificateProblems = 5
	// abandonedAfter is how long after its time a retry may be outstanding. After that, no ingress
	// wants the name any more, and its status only awaits garbage collection.
	abandonedAfter = time.Hour
)

// printCertificateProblems names the certificates that need attention.
func (c *cmdContext) printCertificateProblems(client *api.Client) {
	all, _, err := client.Certificates(c.ctx(), api.Query{})
	if err != nil { // the servers are too old, or the caller may not list certificates
		return
	}
	if problems := certificateProblems(all, c.out.Now()); len(problems) > 0 {
		c.out.Line("\nTLS certificates need attention: `cluster ingress certificate list` shows the causes")
		for _, text := range problems {
			c.out.Line("  %s", termfmt.Printable(text))
		}
	}
}

// certificateProblems describes each certificate that is missing, expired or not being renewed.
// Those for which an ingress has an issuer come first.
func certificateProblems(all []cluster.CertificateStatus, now time.Time) (problems []string) {
	var withoutIssuer []string
	for _, s := range all {
		if s.Trouble == "" || !s.Next.IsZero() && now.Sub(s.Next) > abandonedAfter {
			continue
		}
		name, day := strings.Join(s.Names, ", "), s.Ends.UTC().Format(time.DateOnly)
		if name == "" { // a file that cannot be read
			name = s.From
		}
		text, list := name+" has no certificate", &problems
		switch {
		case s.Source == "":
			list = &withoutIssuer
		case s.Ends.IsZero():
		case s.Ends.Before(now):
			text = fmt.Sprintf("%s: the certificate expired on %s", name, day)
		default:
			text = fmt.Sprintf("%s: the certificate expires on %s and has not been renewed", name, day)
		}
		if !slices.Contains(*list, text) { // several nodes can report it
			*list = append(*list, text)
		}
	}
	if problems = append(problems, withoutIssuer...); len(problems) > maxCertificateProblems {
		return append(problems[:maxCertificateProblems], fmt.Sprintf("and %d more", len(problems)-maxCertificateProblems))
	}
	return problems
}

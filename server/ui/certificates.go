// This file implements the page of ingress certificates.

package ui

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// certificateListPage lists the ingress certificates.
type certificateListPage struct {
	Certificates []certificateRow
	All          int // before filtering
	Find         string
	Prev         string // URL of the previous page, or ""
	Next         string
	Inside       bool // some are from the internal CA
	MayRenew     bool
	Notice       string // the result of the last action
}

type certificateRow struct {
	cluster.CertificateStatus
	Condition cluster.Condition
	By        string // the issuer
	Renews    string // the name to renew it by, or "" if it cannot be renewed
}

const (
	certificatesPerPage = 50
	expiryWarningPeriod = 14 * 24 * time.Hour
)

func showCertificates(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	all, meta, err := v.Certificates(ctx, api.Query{Stale: true})
	if err != nil {
		return err
	}
	p := certificateListPage{Find: v.filterText(), All: len(all)}
	p.MayRenew, _ = v.May(ctx, api.WriteNode, "", "")
	renewed := v.URL.Query().Get("renewed")
	for _, c := range all {
		if slices.Contains(c.Names, renewed) { // the parameter is untrusted, so show only known names
			p.Notice = "Renewing the certificate for " + renewed + "."
		}
		p.Inside = p.Inside || c.Source == route.SourceInternal
		if hasText(p.Find, append(slices.Clone(c.Names), c.From)...) {
			p.Certificates = append(p.Certificates, newCertificateRow(c, v.now))
		}
	}
	rank := map[cluster.Condition]int{cluster.ConditionUnhealthy: 0, cluster.ConditionChanging: 1, cluster.ConditionHealthy: 2}
	lists.SortStable(p.Certificates, func(a, b certificateRow) int {
		return cmp.Or(rank[a.Condition]-rank[b.Condition], slices.Compare(a.Names, b.Names))
	})
	p.Certificates, p.Prev, p.Next = paginate(p.Certificates, certificatesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	return v.render("certificates", pageInfo{title: "Certificates", section: "services", topics: []string{api.TopicService}, index: meta.Index}, p)
}

func newCertificateRow(c cluster.CertificateStatus, now time.Time) certificateRow {
	line := certificateRow{CertificateStatus: c, Condition: cluster.ConditionHealthy, By: c.From}
	switch c.Source {
	case route.SourceFile:
		line.By = "file " + c.From
	case route.SourceInternal:
		line.By = "the cluster's internal CA"
	}
	switch {
	case c.Ends.IsZero() && c.Trouble == "":
		line.Condition = cluster.ConditionChanging
	case c.Ends.IsZero(), c.Ends.Before(now):
		line.Condition = cluster.ConditionUnhealthy
	case c.Trouble != "":
		line.Condition = cluster.ConditionChanging
	case c.Source == route.SourceFile && c.Ends.Before(now.Add(expiryWarningPeriod)):
		line.Condition, line.Trouble = cluster.ConditionChanging, "this certificate is not renewed automatically: replace its files before it expires"
	}
	if c.Source != route.SourceFile && c.Node == "" && len(c.Names) > 0 {
		line.Renews = c.Names[0]
	}
	return line
}

// renewCertificate requests an immediate renewal.
func renewCertificate(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	name := v.PostFormValue("name")
	if _, err := v.RenewCertificate(ctx, name); err != nil {
		return err
	}
	return v.redirect("/ui/certificates?renewed=" + url.QueryEscape(name))
}

// downloadCA sends the internal CA's certificate, for browsers to trust.
func downloadCA(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	authority, err := v.CertificateAuthority(ctx, api.Query{Stale: true})
	if err != nil {
		return err
	}
	v.w.Header().Set("Content-Type", "application/x-x509-ca-cert")
	v.w.Header().Set("Content-Disposition", `attachment; filename="cluster.crt"`)
	_, err = v.w.Write([]byte(strings.TrimSpace(authority.Certificate) + "\n"))
	return err
}

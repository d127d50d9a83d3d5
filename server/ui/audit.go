// This file implements the audit log page.

package ui

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

type auditPage struct {
	Entries      []auditRow // newest first
	Any          bool       // the log has entries, before filtering
	All          int        // entries that match Find
	Rejected     int        // of those
	OnlyRejected bool
	Find         string
	Here         string // the URL that the script polls, because the audit log has no events
	Prev, Next   string // URLs of the adjacent pages, or ""
}

type auditRow struct {
	Number    uint64
	At        int64
	Who       string
	From      string // the node or remote address, or ""
	Action    string
	Object    string
	Namespace string // "" for the default one
	Rejection string // "" if the request succeeded
}

const auditEntriesPerPage = 100

func showAudit(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	entries, _, err := v.AccessLog(ctx, api.Query{Stale: true})
	if err != nil {
		return err
	}
	nodes, _, _ := v.Nodes(ctx, api.Query{Stale: true}) // without them, nodes are shown by ID
	names := map[string]string{}
	for _, n := range nodes {
		names[n.ID.String()] = n.Name
	}
	query := v.URL.Query()
	p := auditPage{Any: len(entries) > 0, Find: v.filterText(), OnlyRejected: query.Get("show") == "rejected", Here: v.URL.RequestURI()}
	for _, e := range slices.Backward(entries) {
		row := newAuditRow(e, names)
		if !hasText(p.Find, row.Who, row.From, row.Action+" "+row.Object, row.Rejection, e.Object, e.Namespace, e.Accessor) {
			continue
		}
		if p.All++; row.Rejection != "" {
			p.Rejected++
		}
		if row.Rejection != "" || !p.OnlyRejected {
			p.Entries = append(p.Entries, row)
		}
	}
	p.Entries, p.Prev, p.Next = paginate(p.Entries, auditEntriesPerPage, parsePageNumber(query.Get("page")), v.URL)
	return v.render("audit", pageInfo{title: "Audit log", section: "access"}, p)
}

// newAuditRow replaces the IDs of nodes with their names, and shortens other IDs.
func newAuditRow(e cluster.AuditEntry, nodeNames map[string]string) auditRow {
	shorten := func(text string) string {
		if id, err := cluster.ParseID(text); err == nil {
			return cmp.Or(nodeNames[text], id.Short())
		}
		return text
	}
	row := auditRow{Number: e.Number, At: e.Time, Who: e.Who, From: shorten(e.Through), Rejection: e.Result}
	if row.From != e.Through {
		row.From = "node " + row.From
	}
	row.Action, row.Object = e.DisplayAction()
	if at := strings.LastIndex(row.Object, " ("); at >= 0 && strings.HasSuffix(row.Object, ")") { // as in "deputy (ID)"
		row.Object = row.Object[:at] + " (" + shorten(row.Object[at+2:len(row.Object)-1]) + ")"
	}
	row.Object = shorten(row.Object)
	if e.Namespace != cluster.DefaultNamespace {
		row.Namespace = e.Namespace
	}
	return row
}

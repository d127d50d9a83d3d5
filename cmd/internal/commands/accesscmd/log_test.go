package accesscmd

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestFormatAuditEntry(t *testing.T) {
	const id = "8d3c1f7a-0000-4000-8000-000000000001"
	for _, test := range []struct {
		note    cluster.AuditEntry
		verbose bool
		want    string
	}{
		{cluster.AuditEntry{Who: "user root", Action: "delete token", Object: "deputy (" + id + ")"}, false, "user root: delete token deputy (8d3c1f7a)"},
		{cluster.AuditEntry{Who: "user root", Action: "delete token", Object: "deputy (" + id + ")"}, true, "user root: delete token deputy (" + id + ")"},
		{cluster.AuditEntry{Who: "user root", Action: "drain node", Object: id}, false, "user root: drain node 8d3c1f7a"},
		{cluster.AuditEntry{Who: `token "deputy"`, Action: "stop job", Object: "web", Namespace: "shop", Through: "192.0.2.7", Result: "it is not there"}, false,
			`token "deputy": stop job web in namespace shop, from 192.0.2.7: rejected: it is not there`},
	} {
		if got := formatAuditEntry(test.note, test.verbose); got != test.want {
			t.Errorf("got %s\nwant %s", got, test.want)
		}
	}
}

func TestStoredAuditActionsAreReworded(t *testing.T) {
	for _, c := range []struct{ action, object, want string }{
		{"make token", "ci", "user root: create token ci"},
		{"make cluster", "closed", "user root: enable authentication"},
		{"make cluster", "open", "user root: disable authentication"},
		{"register job", "web", "user root: register job web"},
	} {
		entry := cluster.AuditEntry{Who: "user root", Action: c.action, Object: c.object}
		if got := formatAuditEntry(entry, false); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

package cmd

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
)

func TestStoredValuesAreRewordedForDisplay(t *testing.T) {
	eval := scheduler.Step(&cluster.Deployment{}, &cluster.Job{}, [16]byte{})
	audited := func(action, object string) string {
		return formatAuditEntry(cluster.AuditEntry{Who: "user root", Action: action, Object: object}, false)
	}
	for _, c := range [][2]string{
		{displayEvalDescription(eval.StatusDescription), "triggered by a manual change to the deployment"},
		{displayEvalDescription("other"), "other"},
		{displayReach(cluster.ExposureHost), "this host"},
		{displayReach(cluster.ExposureLAN), "the LAN"},
		{displayStep("packet rules"), "nftables"},
		{displayStep("node names"), "node names"},
		{audited("make token", "ci"), "user root: create token ci"},
		{audited("make cluster", "closed"), "user root: enable authentication"},
		{audited("make cluster", "open"), "user root: disable authentication"},
		{audited("register job", "web"), "user root: register job web"},
	} {
		if c[0] != c[1] {
			t.Errorf("got %q, want %q", c[0], c[1])
		}
	}
}

package browser

import (
	"strings"
	"testing"
)

// TestEnableIngress enables the ingress, changes its settings and disables it.
func TestEnableIngress(t *testing.T) {
	p, small := open(t, desktop), open(t, phone)
	signIn(p)
	signIn(small)

	p.visit("/ui/ingress")
	p.see("Ingress is not enabled")
	p.checkAtBothWidths(small, "ingress-off")
	p.press("Enable the ingress")
	p.fill("Domain", "https://<b>home.test")
	p.press("Enable and check")
	p.see("https://<b>home.test")
	p.see("is invalid")
	p.fill("Domain", "home.test")
	p.press("Ports")
	p.fill("TCP entry points", "postgres=5432, mqtt=1883")
	p.checkAtBothWidths(small, "ingress-form")
	p.press("Enable and check")
	p.see("The ingress is serving on node attic")
	p.see("*.home.test resolves to the ingress")
	p.see("The check connected to all entry points")
	p.see("Trust the internal CA")
	p.checkPage("ingress-enabled")

	p.visit("/ui/ingress")
	p.see("http=80, https=443, mqtt=1883, postgres=5432")
	p.checkAtBothWidths(small, "ingress-settings")
	small.dialog("ingress-disable", "Disable…", "Disable the ingress")
	p.press("Change settings")
	p.fill("TCP entry points", "postgres=5432")
	p.press("Save and check")
	p.see("The ingress is serving on node attic")
	if got := cluster(t, "ingress", "status"); strings.Contains(got, "mqtt") || !strings.Contains(got, "postgres") || !strings.Contains(got, "home.test") {
		t.Errorf("status = %s, want the domain and postgres without mqtt", got)
	}

	// A form that is out of date does not undo another change.
	p.visit("/ui/ingress/settings")
	cluster(t, "ingress", "enable", "-domain=")
	p.press("Save and check")
	p.see("The settings were changed since this form was opened")

	p.visit("/ui/ingress")
	p.press("Disable…")
	p.press("Disable the ingress")
	p.see("The ingress is disabled")
	p.visit("/ui/ingress")
	p.see("Ingress is not enabled")
}

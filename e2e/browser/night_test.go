package browser

import (
	"fmt"
	"testing"
)

// nightIncident selects the row of an incident whose text has all the parts.
func nightIncident(parts ...string) string {
	path := `//ul[contains(@class, "incidents")]/li`
	for _, part := range parts {
		path += fmt.Sprintf("[contains(., %s)]", xpathString(part))
	}
	return "(" + path + ")[1]"
}

// TestNightIsOnTheProjectPage runs at the end of the script machines/night.txt, which has caused the incidents.
func TestNightIsOnTheProjectPage(t *testing.T) {
	p, small := open(t, desktop), open(t, phone)
	for _, tab := range []*tab{p, small} {
		signIn(tab)
		tab.visit("/ui/projects/shop@default?range=1h")
		tab.see("shop/db down")
		tab.screenshot("night")
	}
	for _, c := range []struct{ name, incident, leadsTo string }{
		{"oom-kill", nightIncident("shop/db down", "killed at its memory limit of 32 MiB"), "running a big query"},
		{"deployment", nightIncident("shop/web version 1 was not deployed", "by user root"), "no such setting"},
		{"cron", nightIncident("shop/nightly failed", "exited with code 7"), "the report is empty"},
		{"failover", nightIncident("shop/worker failed over"), "worker started"},
		{"lost-node", nightIncident("Node", "is down"), "rebooted or was shut down"},
		{"upgrade", nightIncident("was upgraded", "to 9.9.9"), "Disk usage"},
	} {
		p.visit("/ui/projects/shop@default?range=1h")
		p.click(c.incident + "//a")
		p.until("the page of the "+c.name, `!location.pathname.startsWith("/ui/projects/")`)
		p.see(c.leadsTo)
		p.screenshot("night-" + c.name)
	}
}

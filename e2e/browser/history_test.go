package browser

import (
	"os"
	"path/filepath"
	"testing"
)

// crashingProject has a service with a route and a volume, and one that exits once it is deployed.
const crashingProject = `name: night
services:
  web:
    image: hello:1
    command: ["/hello"]
    restart: unless-stopped
    expose: ["8080"]
    volumes: ["data:/data"]
    x-cluster: { host: night.home.arpa }
  worker:
    image: hello:1
    command: ["/hello", "-version", "41", "-fail-after", "35s"]
    restart: unless-stopped
volumes:
  data:
`

// TestProjectHistoryLeadsToTheLogsOfACrash starts at the project's page, as a user does in the morning.
func TestProjectHistoryLeadsToTheLogsOfACrash(t *testing.T) {
	p, small := openForProjects(t)
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte(crashingProject), 0o644); err != nil {
		t.Fatal(err)
	}
	cluster(t, "compose", "-f", file, "up", "-d")
	t.Cleanup(func() { cluster(t, "compose", "-f", file, "down", "-v", "--yes") })
	p.visit("/ui/projects/night@default")
	p.seeResponse("version 1")
	p.pressIn("charts", "1 h")
	p.see("in the last 1 h")

	// The open page gets the charts and the incident without a reload.
	p.see("Volume size")
	p.see("Requests per minute")
	p.until("the crash's mark", `document.querySelector(".chart a.incident[href*='task=']")`)
	p.checkAtBothWidths(small, "project-history")
	p.click(`//ul[contains(@class, "incidents")]//a[contains(@href, "task=")]`)
	p.see("hello 41 listens on")
	p.screenshot("crash-logs")

	p.visit("/ui/jobs/night-web@default?range=7d")
	p.see("Requests per minute")
	p.checkAtBothWidths(small, "job-history")
	p.visit("/ui/clients")
	p.press("attic")
	p.see("Disk usage")
	p.checkAtBothWidths(small, "node-history")
}

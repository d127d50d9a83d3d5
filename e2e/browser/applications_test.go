package browser

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

const storeProject = `name: store
services:
  web:
    image: hello:1
    command: ["/hello"]
    restart: unless-stopped
    expose: ["8080"]
    deploy: { replicas: 2 }
    x-cluster: { host: store.home.arpa }
  db:
    image: hello:1
    command: ["/hello"]
    restart: unless-stopped
    volumes: ["data:/data"]
volumes:
  data:
`

// TestProjectFromTheHomePage starts with an empty cluster, and operates a project that the CLI deploys.
func TestProjectFromTheHomePage(t *testing.T) {
	p, small := openForProjects(t)
	p.visit("/ui/")
	p.see("No applications yet")
	p.checkAtBothWidths(small, "home-empty")
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte(storeProject), 0o644); err != nil {
		t.Fatal(err)
	}
	cluster(t, "compose", "-f", file, "up", "-d")
	t.Cleanup(func() { cluster(t, "compose", "-f", file, "down", "-v", "--yes") })
	p.until("the project's row, without a reload", `/store\s+Healthy 2 of 2 services\s+https:..store.home.arpa\s+[\d.]+\s%\s+[\d.]+\s.iB\s+Never backed up/.test(document.getElementById("application-list").innerText)`)
	p.checkAtBothWidths(small, "home")
	small.checkMenu("Jobs")
	p.checkMenu("Jobs")
	p.see("store/web")

	p.visit("/ui/")
	p.pressIn("application-list", "store")
	p.until("the second container", `/store.web-2\s+running\s+attic\s+[\d.]+\s%\s+[\d.]+\s.iB/.test(document.querySelector("table.services").innerText)`)
	p.see("Incidents in the last")
	p.checkAtBothWidths(small, "project-containers")
	small.dialog("service-restart", "Restart…", "Restart store/db")
	p.dialog("service-restart", "Restart…", "Restart store/db")
	p.click(`//summary[@aria-label="Restart container store/web-2"]`)
	p.press("Restart store/web-2")
	p.until("only that container to restart", `/store.web-1\s+running\s+attic[^]*store.web-2\s+running \(1 restart\)/.test(document.querySelector("table.services").innerText)`)
	p.click(`//summary[@aria-label="Restart service store/db"]`)
	p.press("Restart store/db")
	p.see("store/db-1 is running again")
	p.press("Back to store")
	p.click(`//a[@aria-label="Terminal in store/web-1"]`)
	p.see("Terminal in store/web-1")
	p.visit("/ui/search?q=store/web-2")
	p.press("store/web-2")
	p.press("store/web")
	p.see("Containers 2 of 2")
	p.checkAtBothWidths(small, "service-of-project")
	p.press("Edit…")
	p.see(filepath.Dir(file))
	p.see("cluster up -p store")
	p.checkAtBothWidths(small, "project-source")
	checkReachablePages(p, small)

	// No container mounts the volume of a stopped project.
	data := strings.TrimSpace(cluster(t, "volume", "status", "-t", "{{.HostPath}}", "store_data"))
	const content = "<script>alert(1)</script>"
	for _, err := range []error{os.Mkdir(filepath.Join(data, "uploads"), 0o700), os.WriteFile(filepath.Join(data, "uploads/my page.html"), []byte(content), 0o600),
		os.Mkdir(filepath.Join(data, "uploads/2027"), 0o700), os.Symlink(filepath.Dir(file), filepath.Join(data, "uploads/outside"))} {
		if err != nil {
			t.Fatal(err)
		}
	}
	cluster(t, "compose", "-f", file, "stop")
	p.visit("/ui/projects/store@default")
	p.press("store_data")
	p.press("Browse files")
	p.press("uploads/")
	p.see("symbolic link")
	p.checkAtBothWidths(small, "volume-files")
	got := get(p, chromedp.Evaluate[string](`fetch(document.querySelector("main [href*=download]").href).then(async r => r.headers.get("Content-Disposition") + await r.text())`, chromedp.EvalAwaitPromise))
	if want := `attachment; filename="my page.html"` + content; got != want {
		t.Errorf("downloaded %q, want %q", got, want)
	}
	p.load(get(p, chromedp.Location()) + "/outside/compose.yaml")
	p.see("path escapes")
}

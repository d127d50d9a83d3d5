package browser

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
)

// serviceJob is a typical job. Its parameters are the name, description, extra job blocks, count,
// command, arguments and memory.
const serviceJob = `job %q {
  ui {
    description = %q
  }
  %s
  group "web" {
    count = %d
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    network {
      port "http" {}
    }
    service {
      name     = %[1]q
      port     = "http"
      provider = "nomad"
      tags     = ["ingress.host=%[1]s.home.arpa"]
      check {
        type     = "http"
        path     = "/health"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "%[5]s"
        args    = %[6]s
      }
      resources {
        cpu    = 200
        memory = %[7]d
      }
    }
  }
}
`

const periodicJob = `job "backup" {
  type = "batch"
  periodic {
    crons     = ["0 3 * * *"]
    time_zone = "Europe/Berlin"
  }
  group "copy" {
    task "copy" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }
}
`

func service(t *testing.T, name, description string, count, memory int, args, more string) {
	t.Helper()
	submit(t, name, fmt.Sprintf(serviceJob, name, description, more, count, os.Getenv("HELLO_BIN"), args, memory))
}

// runHomelabJobs runs the jobs of a typical homelab.
func runHomelabJobs(t *testing.T) {
	t.Helper()
	service(t, "photos", "Shared photo library.", 2, 1200, `["-version", "4"]`, "")
	service(t, "wiki", "Team wiki.", 1, 500, `[]`, "")
	service(t, "music", "", 3, 300, `[]`, "")
	submit(t, "backup", periodicJob)
}

// manualScreenshot takes the screenshot that `make screenshot` puts into the manual.
func (p *tab) manualScreenshot() {
	p.t.Helper()
	p.visit("/ui/")
	for start := time.Now(); !get(p, chromedp.Evaluate[bool](`document.body.innerText.includes("Cluster is healthy") && document.querySelectorAll("#application-list .healthy").length === 4 && document.getElementById("application-list").innerText.match(/MiB/g)?.length === 3`)); p.visit("/ui/") {
		if time.Since(start) > waitTimeout { // a late server response is not an event, so the page would not refresh
			p.t.Fatalf("the cluster did not become healthy\n%s", p.describe())
		}
		<-time.After(200 * time.Millisecond)
	}
	p.do(chromedp.EmulateViewport(1200, 760))
	text := get(p, capture(760))
	if err := os.WriteFile(filepath.Join(screenshotDir, "interface.png"), text, 0o644); err != nil {
		p.t.Error(err)
	}
}

// TestPages checks every page at phone and desktop width, in light and dark mode.
func TestPages(t *testing.T) {
	slow(t)
	if uiURL == "" {
		t.Skip("CLUSTER_UI is not set")
	}
	runHomelabJobs(t)
	cluster(t, "var", "put", "-force", "nomad/jobs/photos", "user=photos", "password=correct horse battery staple")
	p := open(t, desktop)
	signIn(p)
	p.manualScreenshot()

	service(t, "mail", "Outgoing mail relay.", 1, 100, `["-unhealthy", "-fail-after", "1s"]`, "")
	service(t, "render", "Nightly video transcoding.", 1, 100, `[]`, "constraint {\n    attribute = \"${attr.cpu.arch}\"\n    value     = \"sparc\"\n  }")
	rules := filepath.Join(t.TempDir(), "rules.hcl")
	if err := os.WriteFile(rules, []byte("node {\n  policy = \"read\"\n}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	cluster(t, "acl", "policy", "apply", "-description", "Read-only access to nodes", "readers", rules)
	t.Cleanup(func() { cluster(t, "acl", "policy", "delete", "readers") })
	pushImage(t, "photos:4.1")
	var instances, nodes []struct{ ID, ClientStatus string }
	for kind, list := range map[string]any{"alloc": &instances, "node": &nodes} {
		args := []string{kind, "status", "-json"}
		if kind == "alloc" {
			args = []string{"job", "allocs", "-json", "photos"}
		}
		if err := json.Unmarshal([]byte(cluster(t, args...)), list); err != nil {
			t.Fatal(err)
		}
	}
	instances = slices.DeleteFunc(instances, func(one struct{ ID, ClientStatus string }) bool { return one.ClientStatus != "running" })
	p.visit("/ui/jobs")
	p.until("mail to have failed", `document.querySelectorAll("td .unhealthy").length >= 1`)

	pages := []struct{ name, path, message string }{
		{"cluster", "/ui/", "Nodes"},
		{"nodes", "/ui/clients", "reserved"},
		{"images", "/ui/images", "photos:4.1"},
		{"images-none", "/ui/images?find=nothing", "No images match"},
		{"audit", "/ui/access/audit?find=photos", "Register job photos"},
		{"token-new", "/ui/access/new", "readers"},
		{"jobs", "/ui/jobs", "photos"},
		{"jobs-none", "/ui/jobs?find=nothing", "No jobs match"},
		{"job", "/ui/jobs/photos@default", "hello 4 listens on"},
		{"log-page", "/ui/logs?job=photos&grep=listens", "hello 4 listens on"},
		{"job-failed", "/ui/jobs/mail@default", "Diagnosis"},
		{"job-waits", "/ui/jobs/render@default", "Diagnosis"},
		{"job-periodic", "/ui/jobs/backup@default", "Next launches"},
		{"run", "/ui/jobs/run", "Run a job"},
		{"allocation", "/ui/allocations/" + instances[0].ID, "Logs"},
		{"metrics", "/ui/allocations/" + instances[0].ID + "/curves", "Metrics"},
		{"file", "/ui/allocations/" + instances[0].ID + "/file?path=/alloc/logs/server.stderr.0", "Download"},
		{"files", "/ui/allocations/" + instances[0].ID + "/files", "alloc"},
		{"node", "/ui/clients/" + nodes[0].ID, "Allocations"},
		{"impact", "/ui/impact", "would stay down"},
		{"node-impact", "/ui/impact/" + nodes[0].ID, "voting servers would be left"},
		{"drain", "/ui/clients/" + nodes[0].ID + "/drain", "Planned migrations"},
		{"services", "/ui/services", "photos"},
		{"service", "/ui/services/photos@default", "photos"},
		{"ingress", "/ui/ingress", "photos.home.arpa"},
		{"certificates", "/ui/certificates", "photos.home.arpa"},
		{"terminal", "/ui/allocations/" + instances[0].ID + "/terminal", "Connected"},
		{"variables", "/ui/variables", "nomad/jobs/photos"},
		{"variable", "/ui/variables/var/nomad/jobs/photos@default", "Items"},
		{"variable-new", "/ui/variables/new", "Create a variable"},
		{"access", "/ui/access", "Access"},
		{"policy", "/ui/access/policies/readers", "Rules"},
		{"search", "/ui/search?q=photos", "photos"},
		{"not-found", "/ui/jobs/missing@default", "Not found"},
		{"sign-in", "/ui/sign-in", "Login token"},
	}
	axe, err := os.ReadFile(os.Getenv("CLUSTER_AXE"))
	if err != nil {
		t.Fatal(err)
	}
	t.Run("looks", func(t *testing.T) {
		for _, width := range []int64{phone, desktop} {
			t.Run(fmt.Sprint(width), func(t *testing.T) {
				t.Parallel()
				p := open(t, width)
				signIn(p)
				for _, page := range pages {
					p.visit(page.path)
					p.see(page.message)
					p.checkLayout(page.name)
					if width == desktop && page.name != "terminal" { // there the Tab key belongs to the shell
						p.checkKeyboard(page.name)
						p.checkScreenReader(page.name)
					}
					for colours, rules := range map[string]string{"light": "", "dark": `runOnly: ["color-contrast"], `} {
						p.setColorScheme(colours)
						if width == desktop || rules == "" { // colours are the same at every width
							p.checkAxe(page.name+" in "+colours, string(axe), rules)
						}
						p.screenshot(page.name + "-" + colours)
					}
					p.setColorScheme("light")
				}
				p.visit("/ui/")
				p.do(chromedp.Focus("#search"), call(input.InsertText, input.InsertTextParams{Text: "photos"}))
				p.until("the search results", `document.querySelectorAll("#found a").length > 3`)
				p.screenshot("searching")
			})
		}
	})
}

// checkPage checks the layout and accessibility of the current page, and saves screenshots in both modes.
func (p *tab) checkPage(name string) {
	p.t.Helper()
	p.checkLayout(name)
	if p.width == desktop {
		p.checkKeyboard(name)
		p.checkScreenReader(name)
	}
	axe, err := os.ReadFile(os.Getenv("CLUSTER_AXE"))
	if err != nil {
		p.t.Fatal(err)
	}
	p.checkAxe(name, string(axe), "")
	p.screenshot(name)
	p.setColorScheme("dark")
	p.checkAxe(name+" in dark", string(axe), `runOnly: ["color-contrast"], `)
	p.screenshot(name + "-dark")
	p.setColorScheme("light")
}

// checkAtBothWidths checks the page of this desktop tab, and then the same URL in a phone's tab.
func (p *tab) checkAtBothWidths(small *tab, name string) {
	p.t.Helper()
	p.checkPage(name)
	small.load(get(p, chromedp.Location()))
	small.checkPage(name)
}

// checkAxe reports the accessibility violations that axe-core finds.
func (p *tab) checkAxe(name, axe, rules string) {
	p.t.Helper()
	type violation struct {
		ID, Impact, Help string
		Nodes            []struct {
			HTML           string
			FailureSummary string
		}
	}
	found, err := try(p, chromedp.Evaluate[[]violation](axe+`;axe.run(document, {`+rules+`resultTypes: ["violations"]}).then(result => result.violations)`, chromedp.EvalAwaitPromise))
	if err != nil {
		p.t.Errorf("check %s: %v", name, err)
	}
	for _, one := range found {
		var places []string
		for _, node := range one.Nodes[:min(3, len(one.Nodes))] {
			places = append(places, node.HTML+"\n"+node.FailureSummary)
		}
		text := fmt.Sprintf("%s, %d times: %s (%s, %s)\n%s", name, len(one.Nodes), one.Help, one.ID, one.Impact, strings.Join(places, "\n"))
		if one.Impact == "serious" || one.Impact == "critical" {
			p.t.Error(text)
		} else {
			p.t.Log(text)
		}
	}
}

// checkKeyboard navigates the page with the Tab key, and reports elements that are unreachable or
// have no visible focus.
func (p *tab) checkKeyboard(name string) {
	p.t.Helper()
	// Add sentinels before and after the page, because a headless browser has no toolbar to take
	// the focus.
	const begin = `(() => {
		const ends = ["begin", "end"].map(text => Object.assign(document.createElement("button"), {textContent: text}));
		// A live update can add elements behind the focus, which the walk has then already passed.
		for (const element of document.body.querySelectorAll("*")) Object.assign(element, {wasOnPage: true, reached: false});
		document.body.prepend(ends[0]);
		document.body.append(ends[1]);
		ends[0].focus();
	})()`
	const next = `(() => {
		const element = document.activeElement;
		if (element.textContent === "end") {
			const all = [...document.querySelectorAll("a[href], button, input:not([type=hidden], [type=radio]:not(:checked)), textarea, select, summary")]; // arrow keys reach the other radio buttons
			// A link in a chart may be for the mouse only, if one that was reached in its section leads to the same page.
			const page = link => link.getAttribute("href")?.split("?")[0];
			const isDuplicate = element => element.matches(".plot[aria-hidden] a") &&
				all.some(other => other.reached && other.closest("section") === element.closest("section") && page(other) === page(element));
			const missed = all.filter(element => element.wasOnPage && element.checkVisibility() && !isDuplicate(element) && !element.disabled && !element.reached);
			return ["end", ...missed.map(element => "the key Tab does not reach " + element.outerHTML.slice(0, 200))];
		}
		const style = getComputedStyle(element), seen = element.reached;
		element.reached = true;
		if (seen) return ["end", "the key Tab goes round from " + element.outerHTML.slice(0, 200)];
		return style.outlineStyle === "none" || parseFloat(style.outlineWidth) < 1 ? ["", "nobody sees that this has the focus: " + element.outerHTML.slice(0, 200)] : [""];
	})()`
	p.do(chromedp.Evaluate[chromedp.Void](begin))
	for range 500 {
		p.do(chromedp.KeyEvent("\t"))
		output := get(p, chromedp.Evaluate[[]string](next))
		for _, fault := range output[1:] {
			p.t.Errorf("%s: %s", name, fault)
		}
		if output[0] == "end" {
			p.do(chromedp.Evaluate[chromedp.Void](`document.body.firstChild.remove(), document.body.lastChild.remove()`))
			return
		}
	}
	p.t.Errorf("%s: keyboard focus is trapped", name)
}

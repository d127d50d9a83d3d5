package browser

import (
	"fmt"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/security"
	"github.com/chromedp/chromedp"
)

// helloProject takes the host name, the key of line 5, and the version that it responds with.
const helloProject = `services:
  web:
    image: hello:1
    command: ["/hello", "-version", "%[3]d"]
    %[2]s: unless-stopped
    environment: { NODE: "${PLACE:-}" }
    expose: ["8080"]
    volumes: ["data:/data"]
    x-cluster: { host: %[1]s.home.arpa }
volumes:
  data:
`

// openForProjects returns a desktop's and a phone's tab that are signed in, and pushes the image hello:1.
func openForProjects(t *testing.T) (p, small *tab) {
	t.Helper()
	if hostAddress == "" {
		t.Skip("CLUSTER_HOST is not set: run TestProjectsInBrowser in e2e, which starts the agent")
	}
	p, small = open(t, desktop), open(t, phone)
	hello, err := os.ReadFile(os.Getenv("HELLO_BIN"))
	if err != nil {
		t.Fatal(err)
	}
	pushFiles(t, "hello:1", map[string][]byte{"hello": hello})
	signIn(p)
	signIn(small)
	return p, small
}

// seeResponse opens the project's URL that the page links to, until its response has a text.
func (p *tab) seeResponse(want string) {
	p.t.Helper()
	const link = `document.querySelector("main a[href*='.home.arpa']")`
	p.until("the project's URL", link)
	site := open(p.t, desktop)
	site.do(call(security.SetIgnoreCertificateErrors, security.SetIgnoreCertificateErrorsParams{Ignore: true})) // the cluster's CA
	address := get(p, chromedp.Evaluate[string](link+".href"))
	for start := time.Now(); ; <-time.After(200 * time.Millisecond) {
		try(site, chromedp.Navigate(address)) // fails until the ingress has a certificate
		if text, _ := try(site, chromedp.Evaluate[string](`document.body.innerText`)); strings.Contains(text, want) {
			return
		}
		if time.Since(start) > waitTimeout {
			p.t.Fatalf("timed out waiting for %q: %s", want, site.describe())
		}
	}
}

// removeProject removes the page's project with the dialog's defaults, which include its services.
func (p *tab) removeProject(name string) {
	p.t.Helper()
	p.press("Remove…")
	p.press("Remove " + name)
	p.see("No projects yet")
}

// TestProjectFromPastedFile corrects, deploys, updates and rolls back a Compose file without the CLI.
func TestProjectFromPastedFile(t *testing.T) {
	p, small := openForProjects(t)
	p.visit("/ui/jobs/run")
	p.fill("Job file", fmt.Sprintf(helloProject, "shop", "restrat", 7))
	p.press("Plan")
	p.see("are deployed as a project")
	p.fill("Name", "shop")
	p.fill("Environment values", "PLACE=kitchen")
	p.press("Plan")
	p.see("Error in compose.yaml, line 5")
	p.until("the marked line", `document.querySelector(".marked").textContent.includes("restrat")`)
	p.checkAtBothWidths(small, "project-error")

	p.press("Edit line 5")
	p.until("line 5 to be selected", `(field => field.value?.slice(field.selectionStart, field.selectionEnd) === "    restrat: unless-stopped")(document.activeElement)`)
	p.do(call(input.InsertText, input.InsertTextParams{Text: "    restart: unless-stopped"}))
	p.checkAtBothWidths(small, "project-editor")
	p.press("Plan")
	p.see("The plan is ready")
	p.checkAtBothWidths(small, "project-plan")
	p.press("Apply")
	p.see("Go to the project")
	p.seeResponse("on node kitchen")
	p.checkAtBothWidths(small, "project-deployed")

	p.press("Go to the project")
	p.press("Edit…")
	p.fill("Compose file or Kubernetes manifests", fmt.Sprintf(helloProject, "shop", "restart", 8))
	p.press("Plan")
	p.see("The plan is ready")
	p.checkAtBothWidths(small, "project-update")
	p.press("Apply")
	p.press("Go to the project")
	p.seeResponse("version 8")
	p.see("hello 8 listens on")
	p.checkAtBothWidths(small, "project")
	small.dialog("project-sync", "Sync…", "Sync shop")
	small.dialog("project-remove", "Remove…", "Remove shop")

	p.pressIn("v1", "Roll back…")
	p.see("These services write to a volume: shop/web")
	p.checkAtBothWidths(small, "project-rollback")
	p.press("Roll back shop")
	p.see("Rollback to revision 1")
	p.seeResponse("version 7")

	p.press("Stop…")
	p.press("Stop shop")
	p.press("Start")
	p.see("Healthy: 1 of 1")
	p.press("shop/web")
	p.press("shop")
	p.see("Recent runs")
	p.removeProject("shop")
}

// serveRepository serves an empty repository over HTTP. commit replaces its Compose file.
func serveRepository(t *testing.T, password string) (url string, commit func(file, author, subject string)) {
	t.Helper()
	binary, err := exec.LookPath("git")
	if err != nil {
		t.Skip("needs git")
	}
	dir := t.TempDir()
	git := func(args ...string) {
		t.Helper()
		if out, err := exec.Command(binary, append([]string{"-C", dir, "-c", "user.email=ada@example.org"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("git %v: %v\n%s", args, err, out)
		}
	}
	git("init", "-q")
	backend := &cgi.Handler{Path: binary, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"}}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, got, _ := r.BasicAuth(); got != password {
			w.Header().Set("WWW-Authenticate", "Basic")
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		backend.ServeHTTP(w, r)
	}))
	server.Listener.Close()
	if server.Listener, err = net.Listen("tcp", hostAddress+":0"); err != nil { // nodes do not fetch from loopback addresses
		t.Fatal(err)
	}
	server.Start()
	t.Cleanup(server.Close)
	return server.URL + "/.git", func(file, author, subject string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(file), 0o644); err != nil {
			t.Fatal(err)
		}
		git("add", ".")
		git("-c", "user.name="+author, "commit", "-q", "-m", subject)
	}
}

// TestProjectFromRepository adds a private repository, whose commits have markup, and deploys a second commit.
func TestProjectFromRepository(t *testing.T) {
	p, small := openForProjects(t)
	url, commit := serveRepository(t, "hush")
	const subject = `<img src=x onerror=alert(1)> first`
	commit(fmt.Sprintf(helloProject, "wiki", "restart", 1), "Ada &amp; Bob", subject)

	p.visit("/ui/projects")
	p.press("Add from Git")
	p.fill("Name", "wiki")
	p.fill("Repository URL", url)
	p.fill("HTTPS username", "ada")
	p.fill("HTTPS access token", "hush")
	p.click(`//input[@name="webhook"]`)
	p.checkAtBothWidths(small, "project-add")
	p.press("Add project")
	p.see("It is shown only once")
	p.checkPage("project-added")
	p.press("Go to the project")
	p.see("In sync")
	p.see(subject)
	p.see("Ada &amp; Bob")
	p.seeResponse("version 1")

	p.press("Settings")
	p.click(`//input[@name="prune"]`)
	p.checkAtBothWidths(small, "project-settings")
	p.press("Save")
	p.see("use an https:// URL")
	p.press("Go to the project")
	p.press("Pause syncing")
	p.see("Resume")
	commit(fmt.Sprintf(helloProject, "wiki", "restart", 2), "Ada", "second")
	p.press("Check now")
	p.see("Newest commit")
	p.checkAtBothWidths(small, "project-git")
	p.press("Show diff")
	p.press("Apply")
	p.press("Go to the project")
	p.seeResponse("version 2")
	p.pressIn("more", "More")
	p.pressIn("more", "Projects")
	p.see("second")
	p.checkAtBothWidths(small, "projects")
	p.press("wiki")
	p.removeProject("wiki")
}

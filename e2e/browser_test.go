package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/internal/testhost/netlinktest"
	"github.com/cluster/cluster/server/signin/signintest"
)

// TestWebUI starts three nodes and runs the tests of the browser module against their web UI.
func TestWebUI(t *testing.T) {
	needChromium(t)
	w := tempEnv(t)
	identity := ""
	for i, name := range []string{"attic", "cellar", "study"} {
		flags := []string{"-name", name}
		if i > 0 {
			token, errs, err := w.run("join-token", "server")
			if err != nil {
				t.Fatal(errs, err)
			}
			flags = append(flags, "-join", strings.TrimSpace(token))
		}
		config := ""
		if name == "attic" {
			// This node runs an ingress, with certificates from the cluster's CA.
			config += fmt.Sprintf("ingress {\n  http    = %d\n  https   = %d\n  domains = [\"home.arpa\"]\n}\n", freePort(t), freePort(t))
		}
		if key, err := exec.Command("age-keygen").Output(); err == nil && name == "cellar" {
			words := strings.Fields(string(key)) // it ends with the public and the private key
			identity = words[len(words)-1]
			config += fmt.Sprintf("client {\n  backup {\n    to = %q\n    cron = \"0 3 1 1 *\"\n    recipients = [%q]\n  }\n}\n", t.TempDir(), words[len(words)-2])
		}
		if name == "study" {
			config += "addresses {\n  http = \"127.0.0.2\"\n}\ntls {\n  http = true\n}\n" // as for remote clients
		}
		if err := os.WriteFile(filepath.Join(w.dir, name+".hcl"), []byte(config), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := w.launch(name, flags...); err != nil {
			t.Fatal(err)
		}
		if err := w.awaitReady(); err != nil {
			t.Fatal(err)
		}
	}
	address, err := w.httpAddress("attic")
	if err != nil {
		t.Fatal(err)
	}
	encrypted, err := w.httpAddress("study")
	if err != nil {
		t.Fatal(err)
	}
	provider := signintest.New(t)
	provider.Asks = true
	runBrowserTests(t, nil, nestedTests{skip: projectBrowserTests + "|" + nightBrowserTest + "|" + ingressBrowserTest, env: []string{
		"CLUSTER_UI=" + address, "CLUSTER_UI_HTTPS=" + strings.Replace(encrypted, "http:", "https:", 1),
		"CLUSTER_PROVIDER=" + provider.URL, "CLUSTER_ADDR=unix://" + w.socket("attic"),
		"CLUSTER_BIN=" + w.cluster, "CLUSTER_BACKUP_IDENTITY=" + identity,
	}})
}

// projectBrowserTests need bridge networks and the usual ingress ports, so they run on a host of their own.
const projectBrowserTests = "^TestProject"

// nightBrowserTest is run by the script machines/night.txt.
const nightBrowserTest = "^TestNight"

// TestProjectsInBrowser runs the browser module's tests of projects on a host with one node.
func TestProjectsInBrowser(t *testing.T) {
	testhost.Slow(t)
	needChromium(t)
	node, err := fleet.New(t, fleet.Config{Program: binaries.cluster}).Node("attic")
	check(t, err)
	const config = "ingress {\n  domains = [\"home.arpa\"]\n}\nplugin \"docker\" {\n  config { engine = \"built-in\" }\n}\n"
	check(t, os.WriteFile(filepath.Join(node.Dir, "agent.hcl"), []byte(config), 0o644))
	check(t, node.Start(fleet.Both, "-bootstrap"))
	check(t, node.Ready(t.Context()))
	runBrowserTests(t, node, nestedTests{run: projectBrowserTests, env: []string{
		"CLUSTER_UI=http://127.0.0.1:4646", "CLUSTER_ADDR=unix://" + filepath.Join(node.Data(), "api.sock"),
		"CLUSTER_BIN=" + binaries.cluster, "CLUSTER_HOST=" + node.Address().String(),
	}})
}

func needChromium(t *testing.T) {
	t.Helper()
	endToEnd(t)
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("the web UI tests require chromium; on Debian, run `apt-get install chromium`")
	}
}

// runBrowserTests runs tests of the browser module on a host, or on this one if that is nil.
func runBrowserTests(t *testing.T, host *fleet.Node, tests nestedTests) {
	t.Helper()
	screenshots, err := filepath.Abs("../bin/screenshots")
	check(t, err)
	check(t, os.MkdirAll(screenshots, 0o755))
	tests.dir = "browser"
	tests.env = append(tests.env, "HELLO_BIN="+binaries.hello, "CLUSTER_SCREENSHOTS="+screenshots, "CLUSTER_AXE="+fetchAxeCore(t, t.TempDir()))
	browser := tests.command(t)
	if host != nil {
		entered := host.Command(t.Context(), browser.Path, browser.Args[1:]...)
		entered.Dir, entered.Env, browser = browser.Dir, browser.Env, entered
	}
	// Chromium aborts requests when the host's interfaces or addresses change, as they do in the
	// tests that run beside this one. Without netlink it does not notice.
	var events []byte
	err = netlinktest.Deny(netlinktest.Route, syscall.EPROTONOSUPPORT, func() (err error) {
		events, err = browser.CombinedOutput()
		return err
	})
	reportNested(t, browser, events, err)
	t.Logf("screenshots are in %s", screenshots)
}

// fetchAxeCore downloads the axe-core accessibility checker and returns its path.
func fetchAxeCore(t *testing.T, dir string) string {
	t.Helper()
	fetch := exec.Command("sh", "-c", "npm pack --silent --prefer-offline axe-core@4.14.1 && tar -xzf axe-core-*.tgz package/axe.min.js")
	fetch.Dir = dir
	if out, err := fetch.CombinedOutput(); err != nil {
		t.Fatalf("download axe-core, which requires npm and its registry: %v\n%s", err, out)
	}
	return filepath.Join(dir, "package", "axe.min.js")
}

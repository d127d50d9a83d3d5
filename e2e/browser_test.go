package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/internal/netlinktest"
	"github.com/cluster/cluster/server/signin/signintest"
)

// TestWebUI starts three nodes and runs the tests of the browser module against their web UI.
func TestWebUI(t *testing.T) {
	endToEnd(t)
	if _, err := exec.LookPath("chromium"); err != nil {
		t.Skip("the web UI tests require chromium; on Debian, run `apt-get install chromium`")
	}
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
	screenshots, err := filepath.Abs("../bin/screenshots")
	if err == nil {
		err = os.MkdirAll(screenshots, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	browser := nestedTests{dir: "browser", env: []string{
		"CLUSTER_UI=" + address, "CLUSTER_UI_HTTPS=" + strings.Replace(encrypted, "http:", "https:", 1),
		"CLUSTER_PROVIDER=" + provider.URL, "CLUSTER_ADDR=unix://" + w.socket("attic"),
		"CLUSTER_BIN=" + w.cluster, "HELLO_BIN=" + binaries.hello, "CLUSTER_SCREENSHOTS=" + screenshots,
		"CLUSTER_AXE=" + fetchAxeCore(t, w.dir), "CLUSTER_BACKUP_IDENTITY=" + identity,
	}}.command(t)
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

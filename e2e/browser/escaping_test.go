package browser

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
)

// hostileText would have an effect if a page did not escape it. It has markup, quotes, a template
// action and a right-to-left override.
const hostileText = `<img src=x onerror=alert(1)>"'{{.}}` + "\u202e&amp;"

// hostileJob has that text in every free-form field. Its task also prints it and uses it as a file
// name.
const hostileJob = `job %[2]s {
  meta = {
    %[1]s = %[1]s
  }
  ui {
    description = %[1]s
    link {
      label = %[1]s
      url   = "https://example.org/%%3Cimg%%3E"
    }
    link {
      label = %[1]s
      url   = "javascript:alert(3)"
    }
  }
  group %[1]s {
    network {
      port "http" {}
    }
    service {
      name     = "wild"
      provider = "nomad"
      port     = "http"
      tags     = [%[1]s]
      check {
        name     = %[1]s
        type     = "tcp"
        interval = "1s"
        timeout  = "1s"
      }
    }
    restart {
      attempts = 50
      delay    = "1s"
      interval = "1h"
    }
    task %[1]s {
      driver = "raw_exec"
      env {
        SAID = %[1]s
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo \"$SAID\"; touch \"$NOMAD_ALLOC_DIR/$SAID\"; exec sleep 1000"]
      }
    }
  }
}
`

// TestJobTextIsEscaped visits the pages of such a job. open fails the test if a script runs.
func TestJobTextIsEscaped(t *testing.T) {
	p := open(t, phone)
	inFile := `"` + strings.NewReplacer(`"`, `\"`, "\u202e", `\u202e`).Replace(hostileText) + `"`
	id := strings.ReplaceAll(hostileText, " ", "/") // an ID cannot contain spaces
	submit(t, id, fmt.Sprintf(hostileJob, inFile, strings.ReplaceAll(inFile, " ", "/")))
	cluster(t, "var", "put", "-force", "wild/text", hostileText+"="+hostileText)
	signIn(p)

	var instances []struct{ ID string }
	for len(instances) == 0 {
		if err := json.Unmarshal([]byte(cluster(t, "job", "allocs", "-json", id)), &instances); err != nil {
			t.Fatal(err)
		}
	}
	p.visit("/ui/jobs")
	p.press(strings.ReplaceAll(id, "\u202e", ""))
	p.see("running")
	job := strings.TrimPrefix(get(p, chromedp.Location()), uiURL)
	instance := "/ui/allocations/" + instances[0].ID
	for name, path := range map[string]string{
		"cluster": "/ui/", "jobs": "/ui/jobs", "job": job, "edit": "/ui/jobs/run?from=" + url.QueryEscape(id+"@default"), "instance": instance, "files": instance + "/files?path=alloc",
		"services": "/ui/services", "variables": "/ui/variables", "variable": "/ui/variables/var/wild/text@default", "search": "/ui/search?q=%3Cimg",
	} {
		p.visit(path)
		if name == "variable" {
			p.press("Show")
		}
		p.checkEscaped(name, name != "variables") // a variable's path cannot contain such text
	}
}

// checkEscaped reports hostile text that the page interpreted. wild says whether the page must show
// the text.
func (p *tab) checkEscaped(name string, wild bool) {
	p.t.Helper()
	if wild {
		p.until("the text", `[document.body.innerText, ...[...document.querySelectorAll("textarea")].map(field => field.value)].join().includes("onerror=alert(1)>")`)
	}
	if made := get(p, chromedp.Evaluate[int](`document.querySelectorAll("img, main script, a[href^=javascript], [onerror]").length`)); made > 0 {
		p.t.Errorf("%s: user text was rendered as HTML", name)
	}
	// Check tooltips, screen reader labels and the page title.
	if turned := get(p, chromedp.Evaluate[string](`[document.title, document.body.innerText, ...[...document.querySelectorAll("[title], [aria-label]")].map(one => one.title + one.ariaLabel)].find(text => /\p{Bidi_Control}/u.test(text)) ?? ""`)); turned != "" {
		p.t.Errorf("%s: text contains bidirectional control characters: %q", name, turned)
	}
	p.checkLayout(name)
	p.screenshot("wild-" + name)
}

// TestOperatorTextIsEscaped covers tokens, policies, roles, auth methods and nodes.
func TestOperatorTextIsEscaped(t *testing.T) {
	slow(t)
	p := open(t, phone)
	signIn(p)
	made := func(args ...string) string { return strings.TrimSpace(cluster(t, append(args, "-t", "{{.ID}}")...)) }
	token := strings.TrimSpace(cluster(t, "acl", "token", "create", "-type", "management", "-name", hostileText, "-t", "{{.AccessorID}}"))
	t.Cleanup(func() { cluster(t, "acl", "token", "delete", token) })
	rules := filepath.Join(t.TempDir(), "rules.hcl")
	if err := os.WriteFile(rules, []byte("# "+hostileText+"\nnode { policy = \"read\" }\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	cluster(t, "acl", "policy", "apply", "-description", hostileText, "wild", rules)
	t.Cleanup(func() { cluster(t, "acl", "policy", "delete", "wild") })
	role := made("acl", "role", "create", "-name", "wild", "-description", hostileText, "-policy", "wild")
	t.Cleanup(func() { cluster(t, "acl", "role", "delete", role) })
	public, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	text, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		t.Fatal(err)
	}
	config, err := json.Marshal(map[string]any{"JWTValidationPubKeys": []string{string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: text}))}, "ClaimMappings": map[string]string{"sub": "who"}})
	if err != nil {
		t.Fatal(err)
	}
	cluster(t, "acl", "auth-method", "create", "-name", "wild", "-type", "JWT", "-max-token-ttl", "1h", "-token-name-format", hostileText, "-config", string(config))
	t.Cleanup(func() { cluster(t, "acl", "auth-method", "delete", "wild") })
	made("acl", "binding-rule", "create", "-auth-method", "wild", "-description", hostileText, "-selector", "value.who == `"+hostileText+"`", "-bind-type", "policy", "-bind-name", "wild")

	var nodes []struct{ ID, Name string }
	if err := json.Unmarshal([]byte(cluster(t, "node", "status", "-json")), &nodes); err != nil {
		t.Fatal(err)
	}
	node := nodes[0].ID
	cluster(t, "node", "drain", "-enable", "-detach", "-yes", "-ignore-system", "-m", hostileText, node)
	t.Cleanup(func() { cluster(t, "node", "drain", "-disable", "-yes", node) })

	for name, path := range map[string]string{"access": "/ui/access", "policy": "/ui/access/policies/wild", "machine": "/ui/clients/" + node} {
		p.visit(path)
		p.checkEscaped(name, true)
	}
	p.visit("/ui/access?find=" + url.QueryEscape("onerror=alert"))
	p.checkEscaped("access-found", true)

	// The search suggestions escape it too.
	p.do(chromedp.Focus("#search"), call(input.InsertText, input.InsertTextParams{Text: hostileText}))
	p.until("an answer", `!document.getElementById("found").hidden`)
	p.checkEscaped("searching", false)
}

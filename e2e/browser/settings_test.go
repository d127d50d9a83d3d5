package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
)

// choose selects the option with that value in the field with that ID.
func (p *tab) choose(id, value string) {
	p.t.Helper()
	p.do(chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`void (document.getElementById(%q).value = %q)`, id, value)))
}

// TestSettings adds, tests and deletes a notification channel, a backup destination and a storage class.
func TestSettings(t *testing.T) {
	slow(t)
	p, small := open(t, desktop), open(t, phone)
	var authorization atomic.Value
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { authorization.Store(r.Header.Get("Authorization")) }))
	defer receiver.Close()
	signIn(p)
	signIn(small)

	p.visit("/ui/settings")
	p.press("Add a channel")
	p.fill("Name", "team")
	p.fill("URL", "gopher://hush")
	p.fill("Secret", "hush")
	p.press("Add channel")
	p.see("Enter them again")
	if page := get(p, chromedp.Evaluate[string](`document.documentElement.outerHTML`)); strings.Contains(page, "hush") {
		t.Errorf("the rejected form has a secret:\n%s", page)
	}
	p.checkAtBothWidths(small, "channel-add")
	p.fill("URL", receiver.URL)
	p.fill("Secret", "hush")
	p.press("Add channel")
	p.see("Untested")
	p.press("Test")
	p.see("has accepted the test message")
	if got := authorization.Load(); got != "Bearer hush" {
		t.Errorf("the receiver got the authorization %q, want the secret", got)
	}
	p.checkAtBothWidths(small, "channels")
	small.dialog("channel-delete", "Delete…", "Delete team")
	p.press("Replace…")
	p.fill("URL", receiver.URL)
	p.choose("severity", "critical")
	p.press("Replace channel")
	p.see("critical problems")
	p.press("Delete…")
	p.press("Delete team")
	p.see("No channels")

	p.press("Backups")
	p.press("Add a destination")
	p.fill("Name", "nas")
	p.fill("Location", t.TempDir())
	p.checkAtBothWidths(small, "destination-add")
	p.press("Test and add")
	p.see("The test has passed")
	p.checkPage("destination-added")
	p.press("Backup destinations")
	p.press("Schedule…")
	p.fill("Cron expression", "0 3 * * *")
	p.checkAtBothWidths(small, "backup-policy")
	p.press("Save policy")
	p.see("The backup policy was saved")
	p.checkAtBothWidths(small, "destinations")
	p.press("Remove…")
	p.press("Remove policy")
	p.see("The backup policy was removed")
	p.press("Delete…")
	p.press("Delete nas")
	p.see("No destinations")

	share, err := os.MkdirTemp("/dev/shm", "share") // a share cannot be on the root file system
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(share)
	p.press("Storage")
	p.press("Add a class")
	p.fill("Name", "office")
	p.fill("Share", share)
	p.checkAtBothWidths(small, "class-add")
	p.press("Test and add")
	p.see("The test has passed")
	p.press("Storage classes")
	for _, name := range []string{"office", "local"} {
		p.pressIn("c-"+name, "Set default…")
		p.press("Use " + name + " by default")
		p.until(name+" to be the default", fmt.Sprintf(`document.querySelector("#c-%s .chip")`, name))
	}
	p.checkAtBothWidths(small, "classes")
	p.pressIn("c-office", "Delete…")
	p.press("Delete office")
	p.see("Its files were kept")
}

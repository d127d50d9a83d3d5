package browser

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

const volumeJob = `job "ledger" {
  group "ledger" {
    volume "data" {
      type   = "host"
      source = "ledger"
    }
    task "ledger" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["600"]
      }
    }
  }
}`

// TestVolumes backs up and restores a volume on the node "cellar", which encrypts its backups.
func TestVolumes(t *testing.T) {
	slow(t)
	p := open(t, desktop)
	identity := os.Getenv("CLUSTER_BACKUP_IDENTITY")
	if identity == "" {
		t.Skip("needs age-keygen; on Debian, run `apt-get install age`")
	}
	for name, node := range map[string]string{"ledger": "cellar", "cache": "attic"} {
		cluster(t, "volume", "create", "-name", name, "-node", node)
		t.Cleanup(func() { cluster(t, "volume", "delete", "-force", name) })
	}
	file := filepath.Join(strings.TrimSpace(cluster(t, "volume", "status", "-t", "{{.HostPath}}", "ledger")), "balance")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("100")
	submit(t, "ledger", volumeJob)
	signIn(p)
	p.visit("/ui/volumes")
	p.press("cache")
	p.see("This volume has no backup destination")
	p.checkPage("volume-no-destination")
	p.visit("/ui/volumes")
	p.press("ledger")
	p.see("running")
	p.see(".tar.zst.age") // the first scheduled backup
	p.press("Back up now")
	p.see("Saved and verified ledger-")
	write("0")

	p.press("Restore…")
	p.see("ledger cannot be restored while job ledger uses it")
	p.screenshot("dialog-volume-in-use")
	cluster(t, "job", "stop", "ledger")
	p.until("the dialog to offer the restore", `document.querySelector("input[name=identity]")`)

	for _, width := range []int64{phone, desktop} {
		t.Run(fmt.Sprint(width), func(t *testing.T) {
			p := open(t, width)
			signIn(p)
			p.visit("/ui/volumes")
			p.checkPage("volumes")
			p.press("ledger")
			p.see("Encrypted to")
			p.checkPage("volume")
			p.dialog("volume-restore", "Restore…", "Restore ledger")
		})
	}

	restore := func(identity string) {
		p.visit("/ui/volumes")
		p.press("ledger")
		p.see("Encrypted to")
		p.click(`(//main//summary)[1]`)
		p.do(chromedp.SendKeys(`details[open] input[name=identity]`, identity))
		p.click(`//details[@open]//button`)
	}
	other, err := exec.Command("sh", "-c", "age-keygen 2>/dev/null | tail -n 1").Output()
	if err != nil {
		t.Fatal(err)
	}
	restore(strings.TrimSpace(string(other)))
	p.see("it is encrypted to another key, and needs the age identity (private key) of age1")
	p.screenshot("volume-wrong-identity")
	restore(identity)
	p.see("Restored ledger-")
	p.screenshot("volume-restored")
	if got, err := os.ReadFile(file); string(got) != "100" {
		t.Errorf("the restored file has %q, %v; want \"100\"", got, err)
	}
}

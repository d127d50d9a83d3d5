package browser

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/chromedp/chromedp"
)

// dialog opens the dialog of the first button with that label, checks the page's layout and that the
// dialog has the confirm button, saves a screenshot, and closes it.
func (p *tab) dialog(name, label, confirm string) {
	p.t.Helper()
	p.click(fmt.Sprintf(`(//main//summary[normalize-space()=%s])[1]`, xpathString(label)))
	const form = `document.querySelector("details.dialog[open] > form")`
	p.until("the button "+confirm, fmt.Sprintf(`%s?.querySelector("button").textContent.startsWith(%q)`, form, confirm))
	p.checkLayout(name)
	p.screenshot("dialog-" + name)
	p.do(chromedp.KeyEvent("\u001b"))
	p.until("the dialog to close", "!"+form)
}

// TestDialogs opens the confirmation dialogs, and visits the pages that only an action leads to.
func TestDialogs(t *testing.T) {
	slow(t)
	for _, width := range []int64{phone, desktop} {
		t.Run(fmt.Sprint(width), func(t *testing.T) { // not in parallel: each drains a node
			p := open(t, width)
			signIn(p)
			name := fmt.Sprintf("blog-%d", width)
			job := func(version string) string {
				const update = "update {\n canary = 1\n auto_revert = true\n min_healthy_time = \"1s\"\n}"
				return fmt.Sprintf(serviceJob, name, "", update, 2, os.Getenv("HELLO_BIN"), `["-version", "`+version+`"]`, 100)
			}
			submit(t, name, job("1"))
			p.visit("/ui/jobs/" + name)
			p.settle()
			p.dialog("job-stop", "Stop…", "Stop "+name)
			p.dialog("job-restart", "Restart…", "Restart "+name)
			p.press("Restart…")
			p.press("Restart " + name)
			p.see("All allocations restarted")
			p.screenshot("job-restart")

			var allocs []struct{ ID, NodeID string }
			if err := json.Unmarshal([]byte(cluster(t, "job", "allocs", "-json", name)), &allocs); err != nil {
				t.Fatal(err)
			}
			p.visit("/ui/allocations/" + allocs[0].ID)
			p.dialog("allocation-signal", "Signal…", "Send signal")
			p.dialog("allocation-restart", "Restart…", "Restart "+name)
			p.dialog("allocation-reschedule", "Reschedule…", "Reschedule "+name)

			p.visit("/ui/certificates?find=" + name)
			p.dialog("certificate-renew", "Renew…", "Renew "+name)

			cluster(t, "var", "put", "-force", "nomad/jobs/"+name, "user=blog")
			p.visit("/ui/variables/var/nomad/jobs/" + name)
			t.Cleanup(func() { cluster(t, "var", "purge", "nomad/jobs/"+name) })
			p.dialog("variable-delete", "Delete…", "Delete nomad/jobs/"+name)
			p.dialog("item-edit", "Edit…", "Save")
			p.dialog("item-remove", "Remove…", "Remove user")

			p.visit("/ui/access")
			p.dialog("token-revoke", "Revoke…", "Revoke token")

			file := filepath.Join(t.TempDir(), "job.hcl")
			if err := os.WriteFile(file, []byte(job("2")), 0o644); err != nil {
				t.Fatal(err)
			}
			cluster(t, "job", "run", "-detach", file)
			p.visit("/ui/jobs/" + name)
			p.see("Version 1 is awaiting promotion")
			p.see("1 of 2 healthy")
			p.dialog("roll-back", "Roll back…", "Fail deployment")
			p.press("Promote")
			p.see("The canaries were promoted.")
			p.until("the deployment to finish", `document.querySelector(".banner.healthy") && !document.getElementById("rollout")`)

			// No other node satisfies this job's constraint, so the drain does not finish.
			node, pinned := allocs[0].NodeID, name+"-pinned"
			service(t, pinned, "", 1, 100, `[]`, "constraint {\n attribute = \"${node.unique.id}\"\n value = \""+node+"\"\n}")
			p.visit("/ui/jobs/" + pinned)
			p.see("running")
			p.visit("/ui/clients/" + node)
			p.dialog("node-ineligible", "Mark ineligible…", "Mark ")
			p.press("Drain…")
			p.see("Planned migrations")
			p.see("Stays here: it is pinned to this node")
			p.screenshot("drain-blocked")
			t.Cleanup(func() { cluster(t, "node", "drain", "-disable", "-yes", node) })
			p.click(`//*[@id="drain"]`)
			p.see("cannot be placed on another node")
			p.dialog("node-cancel-drain", "Cancel drain…", "Cancel drain of ")

			cluster(t, "job", "stop", "-detach", name)
			p.visit("/ui/jobs/" + name)
			p.see("Stopped allocations")
			p.dialog("job-purge", "Purge…", "Purge "+name)
		})
	}
}

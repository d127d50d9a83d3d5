package browser

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

func tarOf(files map[string][]byte) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(files[name]))})
		w.Write(files[name])
	}
	w.Close()
	return archive.Bytes()
}

// pushImage pushes a small image, and removes it when the test ends if it still exists.
func pushImage(t *testing.T, name string) {
	t.Helper()
	pushFiles(t, name, map[string][]byte{"name": bytes.Repeat([]byte(name), 1000)})
}

// pushFiles is like pushImage, for an image with these files.
func pushFiles(t *testing.T, name string, files map[string][]byte) {
	t.Helper()
	layer := tarOf(files)
	archive := tarOf(map[string][]byte{
		"layer.tar":     layer,
		"config.json":   fmt.Appendf(nil, `{"architecture": %q, "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]}}`, runtime.GOARCH, sha256.Sum256(layer)),
		"manifest.json": fmt.Appendf(nil, `[{"Config": "config.json", "RepoTags": [%q], "Layers": ["layer.tar"]}]`, name),
	})
	file := filepath.Join(t.TempDir(), "image.tar")
	if err := os.WriteFile(file, archive, 0o644); err != nil {
		t.Fatal(err)
	}
	cluster(t, "image", "push", "-detach", "-file", file, name)
	t.Cleanup(func() { exec.Command(os.Getenv("CLUSTER_BIN"), "image", "remove", "-force", name).Run() })
}

// TestRunNow launches a periodic job, whose open page then lists the run.
func TestRunNow(t *testing.T) {
	slow(t)
	p, watcher := open(t, phone), open(t, desktop)
	submit(t, "report", strings.NewReplacer(`"backup"`, `"report"`, `"/bin/true"`, `"/bin/echo"`+"\nargs = [\"<b>sent</b>\"]").Replace(periodicJob))
	for _, tab := range []*tab{p, watcher} {
		signIn(tab)
		tab.visit("/ui/jobs/report@default")
		tab.see("No recent runs")
	}
	p.see("03:00 CE")
	p.press("Run now")
	p.see("The job was launched.")
	child := get(p, chromedp.Evaluate[string](`document.querySelector("h1").textContent`))
	t.Cleanup(func() { remove(t, child) })
	p.see("copy[0]\n<b>sent</b>")
	p.screenshot("job-run")
	watcher.see(child)
	watcher.screenshot("job-runs")
}

// TestTokenSecretIsShownOnce creates a limited token, uses it, and finds that in the audit log.
func TestTokenSecretIsShownOnce(t *testing.T) {
	p := open(t, desktop)
	rules := filepath.Join(t.TempDir(), "rules.hcl")
	if err := os.WriteFile(rules, []byte("node {\n  policy = \"read\"\n}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	cluster(t, "acl", "policy", "apply", "watchers", rules)
	t.Cleanup(func() { cluster(t, "acl", "policy", "delete", "watchers") })
	signIn(p)
	p.visit("/ui/access")
	p.press("Create a token")
	p.fill("Name", "night-shift")
	p.press("Create token")
	p.see("Select at least one policy")
	p.do(chromedp.Focus(`input[value="watchers"]`), chromedp.KeyEvent(" "), chromedp.KeyEvent("\r"))
	p.see("Copy the secret now")
	p.press("Copy")
	p.see("Copied")
	p.screenshot("token-created")
	p.checkScreenReader("token-created")
	secret := get(p, chromedp.Evaluate[string](`document.getElementById("secret").value`))
	p.do(chromedp.Evaluate[chromedp.Void](`location.reload()`))
	p.see("Create a token")
	if n := strings.Count(cluster(t, "acl", "token", "list"), "night-shift"); n != 1 {
		t.Errorf("there are %d tokens after a reload, want 1", n)
	}
	p.visit("/ui/access/audit?find=night-shift")
	p.see("Create token night-shift")

	limited := open(t, phone)
	limited.visit("/ui/sign-in?to=/ui/clients")
	limited.fill("Login token or ACL token", secret)
	limited.press("Sign in")
	limited.see("3 ready")
	limited.screenshot("nodes-limited")
	for _, path := range []string{"/ui/access/audit", "/ui/access/new"} {
		limited.visit(path)
		limited.see("Permission denied")
	}
}

func TestRemoveImage(t *testing.T) {
	slow(t)
	p := open(t, phone)
	pushImage(t, "registry.example/shop/web:2.0")
	signIn(p)
	p.visit("/ui/images?find=shop")
	p.dialog("remove-image", "Remove…", "Remove image")
	p.press("Remove…")
	p.press("Remove image")
	p.see("The image was removed.")
	if list := cluster(t, "image", "list"); strings.Contains(list, "shop/web") {
		t.Errorf("the image was not removed:\n%s", list)
	}
	p.screenshot("images-empty")
}

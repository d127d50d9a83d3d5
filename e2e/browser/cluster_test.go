package browser

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// cluster runs a CLI command against the same agents, with management rights.
func cluster(t *testing.T, args ...string) string {
	t.Helper()
	var errs strings.Builder
	run := exec.Command(os.Getenv("CLUSTER_BIN"), args...)
	run.Stderr = &errs
	out, err := run.Output()
	if err != nil {
		t.Fatalf("cluster %s: %v\n%s%s", strings.Join(args, " "), err, out, &errs)
	}
	return string(out)
}

// submit runs a job from its source, and purges it when the test ends.
func submit(t *testing.T, name, text string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "job.hcl")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	cluster(t, "job", "run", "-detach", file)
	t.Cleanup(func() { remove(t, name) })
}

func remove(t *testing.T, job string) {
	t.Helper()
	cluster(t, "job", "stop", "-purge", "-detach", job)
}

// signIn signs the tab in with a management token.
func signIn(p *tab) {
	p.t.Helper()
	token := cluster(p.t, "acl", "token", "create", "-type", "management", "-name", "admin", "-t", "{{.SecretID}}")
	p.visit("/ui/sign-in")
	p.fill("Login token or ACL token", strings.TrimSpace(token))
	p.press("Sign in")
	p.see("Sign out")
}

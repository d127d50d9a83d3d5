package cmd

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

func TestCompletion(t *testing.T) {
	s := newSession(t)
	s.Run("run", "-detach", "testdata/jobs/web.hcl")
	s.Fake.Apply("settle")
	s.Fake.Apply("https 192.0.2.7:4646")
	s.Run("access", "add", "deputy", "-may", "read")
	s.Run("access", "pipeline", "deploy-web", "-project", "acme/shop", "-may", "deploy web")
	for line, want := range map[string]string{
		"jo":     "job join-token",
		"job st": "start status stop",
		"compose -f ../examples/compose/compose.yaml exec ":             "cache db migrate web",
		"compose logs -f --file ../examples/compose/compose.yaml web w": "web",
		"compose -f ../examples/compose/compose.yaml exec web ":         "",
		"restart w":               "web",
		"logs web w":              "web",
		"exec web ":               "",
		"up w":                    "",
		"job pl":                  "plan",
		"job plan -json":          "-json -json-output",
		"job status w":            "web",
		"job status -js":          "-json",
		"job status -json w":      "web",
		"-address x job st":       "start status stop",
		"alloc logs 8":            "800005cd 800006cd",
		"alloc logs -tail 800006": "800006cd",
		"node status n":           "n1 n2",
		"node dr":                 "drain",
		"node drain -en":          "-enable",
		"node drain -enable n":    "n1 n2",
		"node eligibility -self ": "400001cd 400002cd n1 n2",
		"eval status ":            "500003cd",
		"deployment status ":      "600004cd web",
		"deployment promote w":    "web",
		"service info ":           "web",
		"job run -var-file ":      "",
		"nonsense ":               "",
		"completion ":             "",
		"job -nam":                "-name -namespace",
		"job tag ":                "apply unset",
		"job tag apply w":         "web",
		"job restart w":           "web",
		"job run w":               "",
		"job plan -verbose w":     "",
		"job init w":              "",
		"job dispatch web w":      "",
		"job revert web ":         "",
		"job stop web w":          "web",
		"job sc":                  "scale scaling-events",
		"ver":                     "version",
		"access show ":            "deploy-web deputy",
		"access remove deputy ":   "",
		"access add ":             "",
		"image ":                  "build list prune push remove save usage",
		"image l":                 "list",
		"image ls":                "ls",
		"image rm":                "rm",
	} {
		out, status := s.Run(append([]string{"__complete", "--"}, strings.Split(line, " ")...)...)
		if got := strings.Join(strings.Fields(out), " "); status != exitcode.OK || got != want {
			t.Errorf("%q completes to %q, want %q (status %d)", line, got, want, status)
		}
	}
	broken := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer broken.Close()
	s.Env["CLUSTER_ADDR"] = broken.URL
	if out, status := s.Run("__complete", "--", "job", "status", ""); status != exitcode.OK || out != "" {
		t.Errorf("without an agent: status %d, %q; want 0 and no output", status, out)
	}
}

// TestCompletionScripts has each shell parse its script. Bash must also complete a
// command with it.
func TestCompletionScripts(t *testing.T) {
	s := newSession(t)
	for shell, check := range map[string]string{"bash": "-n", "zsh": "-n", "fish": "--no-execute"} {
		t.Run(shell, func(t *testing.T) {
			script, status := s.Run("completion", shell)
			if status != exitcode.OK {
				t.Errorf("%s: status %d, want 0", shell, status)
			}
			if _, err := exec.LookPath(shell); err != nil {
				t.Skip("needs", shell)
			}
			cmd := exec.Command(shell, check)
			cmd.Stdin = strings.NewReader(script)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%s rejects its script: %v\n%s", shell, err, out)
			}
			if shell != "bash" {
				return
			}
			use := script + `cluster() { printf '%s\n' "$@"; }
COMP_WORDS=(cluster job "st"); COMP_CWORD=2; _cluster; printf '%s|' "${COMPREPLY[@]}"`
			out, err := exec.Command(shell, "-c", use).CombinedOutput()
			if err != nil || string(out) != "__complete|--|job|st|" {
				t.Errorf("bash passed %s, %v; want __complete|--|job|st|", out, err)
			}
		})
	}
}

// The packages install the script as a file in $fpath, which zsh loads on the first Tab.
func TestZshCompletesOnFirstUseFromFpath(t *testing.T) {
	if _, err := exec.LookPath("zsh"); err != nil {
		t.Skip("needs zsh")
	}
	script, _ := newSession(t).Run("completion", "zsh")
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "_cluster"), []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	const stubs = `cluster() { print -l -- "$@" }; compadd() { shift; print -n -- ${(j:|:)@} }; compdef() { print -n registered }
fpath=($1); words=(cluster job st); CURRENT=3; `
	for use, want := range map[string]string{"autoload _cluster; _cluster": "__complete|--|job|st", "source <(<$1/_cluster)": "registered"} {
		if out, err := exec.Command("zsh", "-fc", stubs+use, "zsh", dir).CombinedOutput(); err != nil || string(out) != want {
			t.Errorf("%s: got %q, %v; want %q", use, out, err, want)
		}
	}
}

package cmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

// Every input file may use another operating system's encoding.
func TestInputFilesAcceptForeignEncodings(t *testing.T) {
	const (
		job    = "variable \"x\" {}\njob \"a\" {\n  group \"g\" {\n    task \"t\" {\n      driver = \"raw_exec\"\n      config {\n        command = var.x\n      }\n    }\n  }\n}\n"
		values = "x = <<E\ncafé\nE\n"
		object = "{\"Job\": {\"ID\": \"café\", \"TaskGroups\": [\n{\"Name\": \"g\", \"Tasks\": [{\"Name\": \"t\", \"Driver\": \"raw_exec\", \"Config\": {\"command\": \"x\"}}]}]}}\n"
		agent  = "name = \"a\"\ndata_dir = \"/tmp/x\"\nclient {\n  meta {\n    x = \"café\"\n  }\n}\n"
		plain  = "{\"name\": \"a\", \"data_dir\": \"/tmp/x\", \"client\":\n {\"meta\": {\"x\": \"café\"}}}"
	)
	forms := map[string]func(string) string{
		"plain": func(text string) string { return text }, "PowerShell": clitest.AsPowerShell,
		"Notepad": func(text string) string { return "\xef\xbb\xbf" + strings.ReplaceAll(text, "\n", "\r\n") },
		"ANSI":    func(text string) string { return strings.ReplaceAll(text, "é", "\xe9") },
	}
	s := newSession(t)
	for name, form := range forms {
		dir := t.TempDir()
		path := func(file string) string { return filepath.Join(dir, file) }
		for file, text := range map[string]string{"job.hcl": job, "values.hcl": values, "job.json": object, "agent.hcl": agent, "agent.json": plain} {
			if err := os.WriteFile(path(file), []byte(form(text)), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, c := range []struct {
			args []string
			want string
		}{
			{[]string{"run", "-output", "-var-file", path("values.hcl"), path("job.hcl")}, `"command": "café\n"`},
			{[]string{"run", "-output", "-json", path("job.json")}, `"ID": "café"`},
			{[]string{"config", "validate", path("agent.hcl")}, "Configuration is valid"},
			{[]string{"config", "validate", path("agent.json")}, "Configuration is valid"},
		} {
			out, status := s.Run(c.args...)
			if name == "ANSI" {
				if status != exitcode.Error || !strings.Contains(out, "save it as UTF-8") || !strings.Contains(out, dir) {
					t.Errorf("%s, %v: status %d\n%s\nwant an error that names the file and UTF-8", name, c.args, status, out)
				}
			} else if status != exitcode.OK || !strings.Contains(out, c.want) {
				t.Errorf("%s, %v: status %d\n%s\nwant status 0 and %q", name, c.args, status, out, c.want)
			}
		}
	}
}

// A variable's value reaches the job unchanged from every source.
func TestVariableValuesArePassedVerbatim(t *testing.T) {
	file := filepath.Join(t.TempDir(), "job.hcl")
	const job = "variable \"x\" {}\njob \"a\" {\n  meta = { x = \"<${var.x}>\" }\n  group \"g\" {\n    task \"t\" {\n      driver = \"raw_exec\"\n      config {\n        command = \"x\"\n      }\n    }\n  }\n}\n"
	if err := os.WriteFile(file, []byte(job), 0o600); err != nil {
		t.Fatal(err)
	}
	const value, want = " a, \"b\" = c\t", `"x": "< a, \"b\" = c\t>"`
	check := func(how string, out string, status int) {
		if status != exitcode.OK || !strings.Contains(strings.NewReplacer(`\u003c`, "<", `\u003e`, ">").Replace(out), want) {
			t.Errorf("%s: status %d\n%s\nwant status 0 and %q", how, status, out, want)
		}
	}
	s := newSession(t)
	out, status := s.Run("run", "-output", "-var", "x="+value, file)
	check("-var", out, status)
	s.Stdin = "x = \" a, \\\"b\\\" = c\\t\"\r\n"
	out, status = s.Run("run", "-output", "-var-file", "-", file)
	check("standard input", out, status)
	t.Setenv("NOMAD_VAR_x", value)
	out, status = s.Run("run", "-output", file)
	check("environment", out, status)
}

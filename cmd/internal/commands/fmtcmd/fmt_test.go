package fmtcmd

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

const (
	unformattedHCL = "job \"a\" {\n count=1\n}\n"
	formattedHCL   = "job \"a\" {\n  count = 1\n}\n"
)

func TestFmt(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	write := func(name, text string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, line, stdin string
		status            int
		out               string
		rewritten         string // the files that were formatted
	}{
		{"the working directory", "fmt", "", 0, "crooked.hcl\n", "crooked.hcl"},
		{"recursive", "fmt -recursive .", "", 0, "crooked.hcl\nsub/deep.nomad\n", "crooked.hcl sub/deep.nomad"},
		{"named files", "fmt straight.hcl crooked.txt crooked.hcl crooked.hcl", "", 0, "crooked.hcl\ncrooked.txt\n", "crooked.hcl crooked.txt"},
		{"a check", "fmt -check", "", 1, "crooked.hcl\n", ""},
		{"check without list", "fmt -check -list=false", "", 1, "", ""},
		{"check of a formatted file", "fmt -check straight.hcl", "", 0, "", ""},
		{"only a list", "fmt -write=false", "", 0, "crooked.hcl\n", ""},
		{"only the text", "fmt -write=false -list=false crooked.hcl", "", 0, formattedHCL, ""},
		{"standard input", "fmt -", unformattedHCL, 0, formattedHCL, ""},
		{"a check of standard input", "fmt -check -", unformattedHCL, 1, "", ""},
		{"check of formatted input", "fmt -check -", formattedHCL, 0, "", ""},
		{"invalid input", "fmt -", "job {", 1, "Error: <stdin>:1", ""},
		{"an invalid file among others", "fmt wrong.txt crooked.hcl", "", 1, "crooked.hcl\nError: wrong.txt:1", "crooked.hcl"},
		{"missing file", "fmt none.hcl", "", 1, "Error: format files: stat none.hcl", ""},
		{"input and files", "fmt - a.hcl", "", 1, "Error: format files: - cannot be combined with other files", ""},
	} {
		write("crooked.hcl", unformattedHCL)
		write("straight.hcl", formattedHCL)
		write("crooked.txt", unformattedHCL)
		write("wrong.txt", "job {")
		write("sub/deep.nomad", unformattedHCL)
		write("sub/.hidden/x.hcl", unformattedHCL)
		s := clitest.NewSession(t, Command)
		s.Stdin = c.stdin
		out, status := s.Run(strings.Fields(c.line)...)
		if status != c.status || out != c.out && !(strings.Contains(c.out, "Error") && strings.HasPrefix(out, c.out)) {
			t.Errorf("%s: status %d, %q, want %d, %q", c.name, status, out, c.status, c.out)
		}
		for _, name := range []string{"crooked.hcl", "crooked.txt", "sub/deep.nomad", "sub/.hidden/x.hcl"} {
			text, err := os.ReadFile(name)
			if rewritten := string(text) == formattedHCL; err != nil || rewritten != slices.Contains(strings.Fields(c.rewritten), name) {
				t.Errorf("%s: %s has become %q, %v; want only %q rewritten", c.name, name, text, err, c.rewritten)
			}
		}
		if entry, err := os.Stat("crooked.hcl"); err != nil {
			t.Error(err)
		} else if entry.Mode().Perm() != 0o600 {
			t.Errorf("%s: the file's permissions are %v, want 0600", c.name, entry.Mode())
		}
	}
}

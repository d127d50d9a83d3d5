package cmd

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/jobspec"
)

const root = ".."

// codeBlock is a fenced code block in a page.
type codeBlock struct {
	at       string // page:line of its first line
	language string
	text     string
}

// codeBlocks returns the page's code blocks that specify a language.
func codeBlocks(page, text string) []codeBlock {
	var all []codeBlock
	var open *codeBlock
	for i, line := range strings.Split(text, "\n") {
		language, fence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case fence && open == nil:
			open = &codeBlock{at: fmt.Sprintf("%s:%d", page, i+2), language: language}
		case fence:
			all, open = append(all, *open), nil
		case open != nil:
			open.text += line + "\n"
		}
	}
	return all
}

// docPages returns the documentation pages by their path from the repository root.
func docPages(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "examples/*.md"} {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			name, _ := filepath.Rel(root, file)
			all[name] = readRepoFile(t, name)
		}
	}
	return all
}

func readRepoFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestDocs checks the pages and examples against the code: job files parse, configurations load
// without warnings, command lines are valid and make targets exist.
func TestDocs(t *testing.T) {
	count := map[string]int{}
	goExamples := readRepoFile(t, "examples/script/main.go") + readRepoFile(t, "examples/script/main_test.go") +
		readRepoFile(t, "server/api/example_test.go")
	for page, text := range docPages(t) {
		for _, block := range codeBlocks(page, text) {
			count[block.language]++
			switch block.language {
			case "hcl":
				checkHCL(t, block.at, block.text)
			case "sh":
				checkShell(t, block.at, block.text)
			case "go":
				if !strings.Contains(goExamples, block.text) {
					t.Errorf("%s: differs from examples/script and server/api/example_test.go", block.at)
				}
			}
		}
	}
	if count["hcl"] < 2 || count["sh"] < 3 {
		t.Errorf("the pages have %v blocks, want at least 2 hcl and 3 sh", count)
	}
	examples, err := filepath.Glob(filepath.Join(root, "examples", "*"))
	if err != nil || len(examples) == 0 {
		t.Fatalf("got %d examples, %v; want at least 1", len(examples), err)
	}
	for _, file := range examples {
		name, _ := filepath.Rel(root, file)
		switch filepath.Ext(name) {
		case ".hcl":
			text := readRepoFile(t, name)
			checkHCL(t, name, text)
			checkShell(t, name, commandsInComments(text))
		case ".service":
			_, start, _ := strings.Cut(readRepoFile(t, name), "ExecStart=/usr/local/bin/")
			checkShell(t, name, start[:strings.Index(start, "\n")+1])
		}
	}
}

// TestConfigExample checks that the manual's sample configuration matches the example file.
func TestConfigExample(t *testing.T) {
	file := readRepoFile(t, "examples/cluster.hcl")
	_, file, _ = strings.Cut(file, "\n\n") // skip its leading comment
	if !strings.Contains(readRepoFile(t, "docs/reference/agent-configuration.md"), file) {
		t.Error("docs/reference/agent-configuration.md and examples/cluster.hcl differ")
	}
}

// TestComposePage checks that the page's job is what its Compose file is converted to.
func TestComposePage(t *testing.T) {
	const page = "docs/getting-started/coming-from-compose.md"
	var project, job string
	for _, block := range codeBlocks(page, readRepoFile(t, page)) {
		switch {
		case block.language == "yaml":
			project = block.text
		case jobBlock.MatchString(block.text):
			job = block.text
		}
	}
	s, dir := newSession(t), t.TempDir()
	s.Stdin = project
	if out, status := s.Run("compose", "-f", "-", "convert", "-o", dir); status != 0 || strings.Contains(out, "arning") {
		t.Fatalf("convert: status %d, want 0 and no warning:\n%s", status, out)
	}
	if got, err := os.ReadFile(filepath.Join(dir, "shop-db.nomad.hcl")); err != nil || strings.TrimSpace(string(got)) != strings.TrimSpace(job) {
		t.Errorf("the page's job differs from this one (%v):\n%s", err, got)
	}
}

// commandsInComments returns the command lines in a file's comments.
func commandsInComments(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		if line, ok := strings.CutPrefix(line, "#"); ok && strings.HasPrefix(line, "\t") {
			out.WriteString(strings.TrimSpace(line) + "\n")
		}
	}
	return out.String()
}

var jobBlock = regexp.MustCompile(`(?m)^job "`)

func checkHCL(t *testing.T, at, text string) {
	t.Helper()
	if jobBlock.MatchString(text) {
		name := filepath.Join(t.TempDir(), "example.hcl")
		config := jobspec.Config{File: jobspec.File{Name: name, Text: []byte(text)}, Dirs: []string{root}, Environ: []string{"CLUSTER_VAR_db_password=secret", "CLUSTER_VAR_program=/usr/local/bin/hello"}}
		if _, err := jobspec.Parse(config); err != nil {
			t.Errorf("%s: %v", at, err)
		}
		return
	}
	file := filepath.Join(t.TempDir(), "agent.hcl")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	settings := config.Default(false, os.Getenv)
	settings.Drivers = []driver.Plugin{{Name: "script", Open: func(driver.Host) (driver.Driver, error) { return nil, nil }, Options: struct {
		Shell string `config:"shell"`
	}{}}} // the driver in examples/script
	warnings, err := settings.Load([]string{file})
	if err == nil {
		err = settings.Finish()
	}
	if err != nil {
		t.Errorf("%s: %v", at, err)
	}
	for _, warning := range warnings {
		t.Errorf("%s: an example warns: %s", at, warning)
	}
}

// checkShell validates each command of a script.
func checkShell(t *testing.T, at, text string) {
	t.Helper()
	p := &cli.App{Tree: testTree, Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: io.Discard, Getenv: func(string) string { return "" }, Now: time.Now}
	makefile := readRepoFile(t, "Makefile")
	for line := range strings.Lines(text) {
		words := slices.DeleteFunc(shellWords(line), func(w string) bool { return w == "$CLUSTER_FLAGS" }) // from the systemd unit
		for len(words) > 0 && strings.Contains(words[0], "=") {                                            // environment assignments
			words = words[1:]
		}
		if len(words) > 2 && words[0] == "source" { // <(command)
			words = append([]string{strings.TrimPrefix(words[1], "<(")}, strings.Fields(strings.TrimSuffix(strings.Join(words[2:], " "), ")"))...)
		}
		if len(words) == 0 {
			continue
		}
		switch words[0] {
		case "cluster":
			app := p.Root(words[1:])
			parsed, err := cli.ParseCommandLine(app.Commands, words[1:])
			if err != nil {
				t.Errorf("%s: %s: %v", at, strings.TrimSpace(line), err)
			} else if parsed.Help && !slices.Contains(words, "-h") {
				t.Errorf("%s: %s: only prints help", at, strings.TrimSpace(line))
			}
		case "make":
			for _, arg := range words[1:] {
				if name, _, isVariable := strings.Cut(arg, "="); isVariable {
					if !strings.Contains(makefile, "$("+name+")") && !strings.Contains(makefile, "$(value "+name+")") {
						t.Errorf("%s: the Makefile does not use the variable %s", at, name)
					}
				} else if !strings.Contains(makefile, "\n"+arg+":") {
					t.Errorf("%s: there is no target %s", at, arg)
				}
			}
		}
		for _, word := range words {
			if strings.HasPrefix(word, "examples/") {
				checkFile(t, at, word)
			}
		}
	}
}

// shellWords splits a simple shell command into words, up to a comment or an operator.
func shellWords(line string) []string {
	var words []string
	var word strings.Builder
	var quote rune
	started := false
	end := func() {
		if started {
			words = append(words, word.String())
		}
		word.Reset()
		started = false
	}
	for _, r := range line {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(r)
		case r == '\'' || r == '"':
			quote, started = r, true
		case r == '#' && !started, r == '|', r == ';', r == '>', r == '&':
			end()
			return words
		case r == ' ' || r == '\t' || r == '\n':
			end()
		default:
			word.WriteRune(r)
			started = true
		}
	}
	end()
	return words
}

func checkFile(t *testing.T, at, name string) {
	t.Helper()
	if _, err := fs.Stat(os.DirFS(root), filepath.ToSlash(name)); err != nil {
		t.Errorf("%s names %s: %v", at, name, err)
	}
}

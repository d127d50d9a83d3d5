package cmd

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent"
)

var rewrite = flag.Bool("rewrite", false, "write what the commands print into testdata")

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // every command builds the whole command tree, and the live heap is small
	m.Run()
}

// session runs one user's commands against a fake cluster.
type session struct {
	fake    *fakeCluster
	env     map[string]string
	stdin   string
	size    terminalSize // zero means no terminal
	agent   func(context.Context, agent.Start) error
	context context.Context
}

func newSession(t testing.TB) *session {
	w := newFakeCluster(t)
	return &session{fake: w, env: map[string]string{"CLUSTER_ADDR": w.server.URL}, context: context.Background(),
		agent: func(context.Context, agent.Start) error { return nil }}
}

// run runs one command and returns its combined output and exit status.
func (s *session) run(args ...string) (string, int) {
	var out bytes.Buffer
	status := s.app(&out, &out).Run(s.context, args)
	return strings.ReplaceAll(out.String(), s.fake.server.URL, "http://agent.test"), status
}

func (s *session) app(stdout, stderr io.Writer) *application {
	return &application{build: Build{Version: devVersion},
		stdin: strings.NewReader(s.stdin), stdout: stdout, stderr: stderr,
		getenv:   func(name string) string { return s.env[name] },
		now:      func() time.Time { return fakeNow },
		terminal: func() (terminalSize, bool) { return s.size, s.size != terminalSize{} },
		runAgent: s.agent,
	}
}

// TestScripts runs the scripts in testdata. Lines that start with "$ " are commands, followed by
// their expected output. Lines with "% " change the fake cluster or the environment, and lines with
// "#" are comments.
func TestScripts(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("no scripts", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			t.Parallel()
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := newSession(t).script(t, string(want))
			if got == string(want) {
				return
			}
			if *rewrite {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			t.Errorf("%s: the output differs (-rewrite updates the file):\n%s", file, firstDifference(string(want), got))
		})
	}
}

func (s *session) script(t *testing.T, text string) string {
	var b strings.Builder
	for line := range strings.SplitSeq(text, "\n") {
		switch {
		case strings.HasPrefix(line, "#"):
			fmt.Fprintf(&b, "%s\n", line)
		case strings.HasPrefix(line, "% "):
			fmt.Fprintf(&b, "%s\n", line)
			s.apply(t, line[2:])
		case strings.HasPrefix(line, "$ "):
			fmt.Fprintf(&b, "%s\n", line)
			words := splitScriptLine(line[2:])
			if words[0] != "cluster" {
				t.Fatalf("%q is no cluster command", line)
			}
			out, status := s.run(words[1:]...)
			b.WriteString(out)
			if out != "" && !strings.HasSuffix(out, "\n") {
				b.WriteString("⏎\n")
			}
			if status != 0 {
				fmt.Fprintf(&b, "[exit %d]\n", status)
			}
			b.WriteString("\n")
		}
	}
	return strings.TrimRight(b.String(), "\n") + "\n"
}

func (s *session) apply(t *testing.T, what string) {
	verb, rest, _ := strings.Cut(what, " ")
	switch verb {
	case "env":
		name, value, _ := strings.Cut(rest, "=")
		s.env[name] = value
	case "stdin":
		s.stdin = strings.ReplaceAll(rest, `\n`, "\n")
	default:
		s.fake.apply(what)
	}
}

// splitScriptLine splits a line into words, with as much shell quoting as the scripts need.
func splitScriptLine(line string) []string {
	var words []string
	var word strings.Builder
	quote, started := rune(0), false
	for _, r := range line {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote, started = r, true
		case quote == 0 && r == ' ':
			if started {
				words = append(words, word.String())
			}
			word.Reset()
			started = false
		default:
			word.WriteRune(r)
			started = true
		}
	}
	if started {
		words = append(words, word.String())
	}
	return words
}

func firstDifference(want, got string) string {
	w, g := strings.Split(want, "\n"), strings.Split(got, "\n")
	for i := range g {
		if i >= len(w) || w[i] != g[i] {
			missing := "(nothing)"
			if i < len(w) {
				missing = w[i]
			}
			return fmt.Sprintf("line %d\nwant %s\n got %s\nall of it:\n%s", i+1, missing, g[i], got)
		}
	}
	return "the end is missing: " + strings.Join(w[len(g):], "\n")
}

package cmd

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

var rewrite = flag.Bool("rewrite", false, "write what the commands print into testdata")

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // every command builds the whole command tree, and the live heap is small
	m.Run()
}

// testTree is the whole command tree, with an agent that exits at once.
func testTree(app *cli.App, args []string) []*cli.Command {
	return commandTree(app, args, func(context.Context, agent.Start) error { return nil })
}

// newSession returns a session with all commands. The tests of this package are those that involve
// several command groups.
func newSession(t testing.TB) *clitest.Session {
	s := clitest.NewSession(t)
	s.Version, s.Tree, s.Groups, s.Overview = devVersion, testTree, commandGroups, overview
	return s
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
			got := runScript(newSession(t), t, string(want))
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

func runScript(s *clitest.Session, t *testing.T, text string) string {
	var b strings.Builder
	for line := range strings.SplitSeq(text, "\n") {
		switch {
		case strings.HasPrefix(line, "#"):
			fmt.Fprintf(&b, "%s\n", line)
		case strings.HasPrefix(line, "% "):
			fmt.Fprintf(&b, "%s\n", line)
			applyDirective(s, t, line[2:])
		case strings.HasPrefix(line, "$ "):
			fmt.Fprintf(&b, "%s\n", line)
			words := splitScriptLine(line[2:])
			if words[0] != "cluster" {
				t.Fatalf("%q is not a cluster command", line)
			}
			out, status := s.Run(words[1:]...)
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

func applyDirective(s *clitest.Session, t *testing.T, what string) {
	verb, rest, _ := strings.Cut(what, " ")
	switch verb {
	case "env":
		name, value, _ := strings.Cut(rest, "=")
		s.Env[name] = value
	case "stdin":
		s.Stdin = strings.ReplaceAll(rest, `\n`, "\n")
	default:
		s.Fake.Apply(what)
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

package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

// hiddenShortcuts are the top-level commands that the help of a release does not list.
var hiddenShortcuts = []string{
	"run", "plan", "stop", "inspect", "validate", "logs", "exec",
	"alloc-status", "node-status", "node-drain", "eval-status", "server-members",
}

// TestReleasedCommands checks that every command, alias and flag in a release's help still exists.
func TestReleasedCommands(t *testing.T) {
	testhost.Slow(t)
	endToEnd(t)
	forEachRelease(t, "0.1.0", func(t *testing.T, r release) {
		binary, err := r.binary()
		check(t, err)
		walk := helpWalk{t: t, released: tempEnv(t), current: tempEnv(t), seen: map[string]bool{}}
		walk.released.cluster = binary
		walk.compare("cluster", "")
		for _, name := range hiddenShortcuts {
			if _, err := readHelp(walk.released, "cluster "+name); err == nil { // older releases lack some
				walk.compare("cluster "+name, "")
			}
		}
		for _, known := range []string{"cluster job run -detach", "cluster run -detach", "cluster agent -dev"} {
			if !walk.seen[known] {
				t.Errorf("the release's help was not parsed correctly: `%s` was not found", known)
			}
		}
		t.Logf("compared %d commands and flags", len(walk.seen))
	})
}

// helpWalk compares the command trees of two binaries.
type helpWalk struct {
	t                 *testing.T
	released, current *testEnv
	seen              map[string]bool // released commands, alone and with each flag
}

// compare checks a command with its subcommands and aliases. parent is the current help of the
// command above it, which is printed again if that command takes the last word as an argument.
func (w helpWalk) compare(command string, parent helpPage) {
	w.seen[command] = true
	released, err := readHelp(w.released, command)
	check(w.t, err)
	current, err := readHelp(w.current, command)
	if err != nil || current == parent {
		w.t.Errorf("`%s` no longer exists (%v)", command, err)
		return
	}
	flags := current.names(flagSections)
	for _, flag := range released.names(flagSections) {
		w.seen[command+" "+flag] = true
		if !slices.Contains(flags, flag) {
			w.t.Errorf("`%s` no longer lists the flag %s", command, flag)
		}
	}
	for _, name := range released.names(commandSections) {
		w.compare(command+" "+name, current)
	}
}

// helpPage is the output of a command with -h.
type helpPage string

var (
	commandSections = regexp.MustCompile(`(?m)^(?:\w+ )*Commands\n(?:  .*\n)+`)
	flagSections    = regexp.MustCompile(`(?m)^(?:\w+ )*[Ff]lags\n(?:  .*\n)+`)
	entryNames      = regexp.MustCompile(`(?m)^  ((?:\S+, )*\S+)`)
)

func readHelp(e *testEnv, command string) (helpPage, error) {
	stdout, stderr, err := e.run(append(strings.Fields(command)[1:], "-h")...)
	if err == nil && command == "cluster" && strings.Contains(stdout, "cluster help -all") { // the first screen has only some
		stdout, stderr, err = e.run("help", "-all")
	}
	if err != nil {
		return "", fmt.Errorf("%s -h: %w: %s", command, err, strings.TrimSpace(stderr))
	}
	return helpPage(stdout), nil
}

// names returns the names and aliases that the matching sections list.
func (p helpPage) names(sections *regexp.Regexp) []string {
	var names []string
	for _, section := range sections.FindAllString(string(p), -1) {
		for _, entry := range entryNames.FindAllStringSubmatch(section, -1) {
			names = append(names, strings.Split(entry[1], ", ")...)
		}
	}
	return names
}

package cmd

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
)

func TestEveryCommandIsInOneGroup(t *testing.T) {
	s := newSession(t)
	commands := s.App(io.Discard, io.Discard).Commands()
	groups := map[string]int{}
	for _, group := range commandGroups {
		for _, name := range group.Names {
			if c := cli.FindCommand(commands, name); c == nil || c.Hidden {
				t.Fatalf("group %q lists %q, which is not a visible command", group.Title, name)
			}
			groups[name]++
		}
	}
	for _, c := range commands {
		if !c.Hidden && groups[c.Name] != 1 {
			t.Errorf("`cluster %s` is in %d groups of commandGroups, want 1", c.Name, groups[c.Name])
		}
	}
	help, _ := s.Run("help", "-all")
	for _, group := range commandGroups {
		section := "\n" + group.Title + "\n  " + strings.Join(group.Names, "[ ,].*\n  ") + "[ ,].*\n\n"
		if !regexp.MustCompile(section).MatchString(help) {
			t.Errorf("`cluster help -all` does not list %q under %q:\n%s", group.Names, group.Title, help)
		}
	}
}

func TestFirstHelpScreenIsShort(t *testing.T) {
	s := newSession(t)
	commands := s.App(io.Discard, io.Discard).Commands()
	for _, args := range [][]string{nil, {"help"}, {"-h"}, {"--help"}} {
		help, status := s.Run(args...)
		if lines := strings.Count(help, "\n"); status != exitcode.OK || lines > 30 || !strings.Contains(help, "cluster help -all") {
			t.Errorf("%v: status %d and %d lines, want 0, at most 30 and the way to all commands:\n%s", args, status, lines, help)
		}
	}
	listed := map[string]bool{}
	for _, entry := range regexp.MustCompile(`(?m)^  (?:cluster )?((?:[a-z]+, )*[a-z]+)`).FindAllStringSubmatch(overview, -1) {
		for name := range strings.SplitSeq(entry[1], ", ") {
			if listed[name] = true; cli.FindCommand(commands, name) == nil {
				t.Errorf("the first screen lists %q, which is not a command", name)
			}
		}
	}
	for _, name := range commandGroups[0].Names {
		if !listed[name] {
			t.Errorf("the first screen lacks `cluster %s`", name)
		}
	}
}

func TestUnknownCommandSuggestsEquivalent(t *testing.T) {
	s := newSession(t)
	for input, want := range map[string]string{
		"revert web":            "rollback NAME",
		"job rollback web 3":    "job revert JOB VERSION",
		"secret":                "var",
		"secrets list":          "var",
		"secret create -h":      "var",
		"node cordon box-2":     "node eligibility -disable NODE",
		"node uncordon box-2":   "node eligibility -enable NODE",
		"alloc list":            "job allocs JOB",
		"alloc ls -json":        "job allocs JOB",
		"job delete web":        "job stop -purge JOB",
		"job rm -f web":         "job stop -purge JOB",
		"-namespace a job rm b": "job stop -purge JOB",
	} {
		out, status := s.Run(strings.Fields(input)...)
		if status != exitcode.Error || !strings.HasSuffix(out, "use `cluster "+want+"` instead\n") {
			t.Errorf("cluster %s: status %d, want %d and a hint at `cluster %s`:\n%s", input, status, exitcode.Error, want, out)
		}
	}
	if out, _ := s.Run("volume", "rollback"); strings.Contains(out, "job revert") {
		t.Errorf("a suggestion for jobs was made for volumes: %s", out)
	}
}

// TestEquivalentsAreCurrent checks that each suggestion is reachable and is a valid command line.
func TestEquivalentsAreCurrent(t *testing.T) {
	commands := newSession(t).App(io.Discard, io.Discard).Commands()
	for input, equivalent := range cli.Equivalents {
		if _, err := cli.ParseCommandLine(commands, strings.Fields(input)); err == nil || !strings.Contains(err.Error(), "`cluster "+equivalent+"`") {
			t.Errorf("`cluster %s` does not suggest `cluster %s`: %v", input, equivalent, err)
		}
		if _, err := cli.ParseCommandLine(commands, strings.Fields(equivalent)); err != nil {
			t.Errorf("`cluster %s` suggests `cluster %s`: %v", input, equivalent, err)
		}
	}
}

// This file runs the tests of other Go modules, and reports them as subtests.

package e2e

import (
	"bytes"
	"cmp"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/testreport"
)

// nestedTests are the tests of another module. -run and -skip select them as subtests of the test
// that runs them, as in `-run TestWebUI/TestPages`.
type nestedTests struct {
	dir       string
	run, skip testreport.Pattern // optional
	env       []string           // in addition to this process's
}

// runAsSubtests runs the tests and reports their results.
func (n nestedTests) runAsSubtests(t *testing.T) {
	t.Helper()
	cmd := n.command(t)
	events, err := cmd.CombinedOutput()
	reportNested(t, cmd, events, err)
}

// command compiles the tests, and returns the command that runs them and prints JSON events.
func (n nestedTests) command(t *testing.T) *exec.Cmd {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "nested.test")
	build := exec.Command("go", "test", "-C", n.dir, "-vet=off", "-ldflags=-s -w", "-c", "-o", binary)
	build.Env = append(os.Environ(), n.env...)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("compile the tests in %s: %v\n%s", n.dir, err, out)
	}
	converter, err := exec.Command("go", "tool", "-n", "test2json").Output() // Go compiles it on first use
	check(t, err)
	outer := func(name string) string {
		return string(testreport.Pattern(flag.Lookup(name).Value.String()).Below(t.Name()))
	}
	skips := slices.DeleteFunc([]string{outer("test.skip"), string(n.skip)}, func(p string) bool { return p == "" })
	cmd := exec.Command(strings.TrimSpace(string(converter)), "-t", "-p", n.dir, binary, "-test.v=test2json",
		"-test.paniconexit0", "-test.timeout", nestedTimeout(t).String(),
		"-test.run", cmp.Or(outer("test.run"), string(n.run)), "-test.skip", strings.Join(skips, "|"))
	cmd.Dir, cmd.Env = n.dir, build.Env
	return cmd
}

// nestedTimeout returns most of t's remaining time, so that the nested run times out first and its
// stack traces are logged. It is 0 if t has no deadline.
func nestedTimeout(t *testing.T) time.Duration {
	deadline, ok := t.Deadline()
	if !ok {
		return 0
	}
	return time.Until(deadline) / 10 * 9
}

// reportNested repeats each result of a finished command as a subtest, so that a nested test that
// was skipped counts like any other.
func reportNested(t *testing.T, cmd *exec.Cmd, events []byte, exit error) {
	t.Helper()
	var output strings.Builder // of the failed tests only
	report := testreport.New(&output)
	check(t, report.Read(bytes.NewReader(events)))
	summary := testreport.Summary{Run: testreport.RunPattern(cmd.Args)}
	if !report.WriteSummary(&output, summary) || exit != nil {
		t.Errorf("the tests in %s did not pass (%v):\n%s", cmd.Dir, exit, &output)
	}
	for _, outcome := range report.Outcomes() {
		t.Run(outcome.Name, func(t *testing.T) {
			t.Logf("ran for %.1f s", outcome.Seconds)
			if outcome.Failed {
				t.Fail()
			} else if outcome.SkipReason != "" {
				t.Skip(outcome.SkipReason)
			}
		})
	}
}

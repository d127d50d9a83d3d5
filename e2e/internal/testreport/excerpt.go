package testreport

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// An excerpt has the first lines of a test's output, where most tests report their failure, and the
// last lines, where scripts do.
const (
	excerptHead  = 16
	excerptTail  = 10
	excerptWidth = 240 // characters per line
)

// excerpt shortens a failed test's output. It returns "" if the test logged nothing, as when only a
// subtest failed.
func excerpt(output string) string {
	var lines []string
	for line := range strings.Lines(output) {
		if text := strings.TrimSpace(line); text != "" && !strings.HasPrefix(text, "--- FAIL: ") {
			lines = append(lines, fmt.Sprintf("%.*s\n", excerptWidth, strings.TrimSuffix(line, "\n")))
		}
	}
	if omitted := len(lines) - excerptHead - excerptTail; omitted > 1 {
		lines = slices.Replace(lines, excerptHead, excerptHead+omitted, fmt.Sprintf("    [%d lines omitted]\n", omitted))
	}
	return strings.Join(lines, "")
}

// writeExcerptsLocked writes the excerpts of the first n failed tests that have one.
func (r *Report) writeExcerptsLocked(w io.Writer, failed []testID, n int) {
	for _, id := range failed {
		if text := r.results[id].excerpt; text != "" && n > 0 {
			fmt.Fprintf(w, "\nOutput of %s:\n%s", id, text)
			n--
		}
	}
}

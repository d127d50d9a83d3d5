// This file reads the table of entries, and compares the manual with it.

package conformance

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// The results of an entry.
const (
	same         = "same"
	differs      = "differs"
	inapplicable = "n/a"
)

// entry is a line of testdata/entries.tsv.
type entry struct {
	result  string
	check   string // for an inapplicable entry, the reason
	name    string
	message string // a part of what `kube apply` prints, if the entry differs
}

func readEntries(t *testing.T) (entries []entry) {
	t.Helper()
	text, err := os.ReadFile("testdata/entries.tsv")
	must(t, err)
	seen := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		columns := strings.Split(strings.TrimSpace(line), "\t")
		if len(columns) != map[string]int{same: 3, differs: 4, inapplicable: 3}[columns[0]] || seen[columns[2]] {
			t.Fatalf("malformed or repeated entry: %s", line)
		}
		seen[columns[2]] = true
		entries = append(entries, entry{columns[0], columns[1], columns[2], strings.Join(columns[3:], "")})
	}
	return entries
}

// countedRow matches a table row that starts with a number, and ends with a reason or message as code.
var countedRow = regexp.MustCompile("(?m)^\\| (\\d+) \\|.*\\| `([^|]+)` \\|$")

func TestManualMatchesEntries(t *testing.T) {
	text, err := os.ReadFile("../../docs/reference/kubernetes-differences.md")
	must(t, err)
	entries, results, rows := readEntries(t), map[string]int{}, map[string]int{}
	for _, e := range entries {
		switch results[e.result]++; e.result {
		case differs:
			rows[e.message]++
		case inapplicable:
			rows[e.check]++
		}
	}
	applicable := results[same] + results[differs]
	summary := fmt.Sprintf("Of its %d entries, %d apply here. Of those, **%d (%d %%) behave the same**, and %d differ.",
		len(entries), applicable, results[same], 100*results[same]/applicable, results[differs])
	if !strings.Contains(strings.Join(strings.Fields(string(text)), " "), summary) {
		t.Errorf("the page does not say: %s", summary)
	}
	for _, row := range countedRow.FindAllStringSubmatch(string(text), -1) {
		if row[1] != fmt.Sprint(rows[row[2]]) {
			t.Errorf("the page counts %s entries for %q, want %d", row[1], row[2], rows[row[2]])
		}
		delete(rows, row[2])
	}
	for key, count := range rows {
		t.Errorf("the page has no row for the %d entries with %q", count, key)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

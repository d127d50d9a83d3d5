package linegrep

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

const coloredLog = "\x1b[1;31mERROR\x1b[0m: red\n\x1b[1mtput\x1b(B\x1b[m end\x1b\nplain\n\x1b[32mdone\x1b[m\r\n\x1b[\nERROR: last\n\x1b[0m"

func visibleMatches(m *Matcher, text string) (lines []string) {
	for start, end := range m.VisibleLines([]byte(text)) {
		lines = append(lines, text[start:end])
	}
	return lines
}

func TestColorsAndCarriageReturnsDoNotHideMatches(t *testing.T) {
	for expression, want := range map[string][]string{
		"^ERROR: ":  {"\x1b[1;31mERROR\x1b[0m: red", "ERROR: last"},
		"done$":     {"\x1b[32mdone\x1b[m\r"},
		"^tput end": {"\x1b[1mtput\x1b(B\x1b[m end\x1b"},
		"31":        nil,
	} {
		m, _ := Compile(expression)
		if got := visibleMatches(m, coloredLog); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", expression, got, want)
		}
	}
}

func FuzzVisibleLinesMatchLikeSingleLines(f *testing.F) {
	for _, expression := range []string{"", "^$", "red", "e$", "."} {
		f.Add(expression, coloredLog)
	}
	f.Fuzz(func(t *testing.T, expression, text string) {
		m, err := Compile(expression)
		if err != nil {
			return
		}
		var want []string
		re := regexp.MustCompile(expression)
		for line := range strings.Lines(text) {
			if line = strings.TrimSuffix(line, "\n"); re.Match(AppendVisible(nil, []byte(line))) {
				want = append(want, line)
			}
		}
		if got := visibleMatches(m, text); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", expression, got, want)
		}
	})
}

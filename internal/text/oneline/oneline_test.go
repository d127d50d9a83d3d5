package oneline

import "testing"

func TestCleanReturnsOneShortLine(t *testing.T) {
	for text, want := range map[string]string{
		" a \r\n \n\tb\n":     "a b",
		"'a  b'":              "'a  b'",
		"a\x1b[2Jb":           "a [2Jb",
		"a\u202eb\u2028c":     "a b c",
		"a\xffb":              "a\uFFFDb",
		"0123456789":          "0123456789",
		"0123456789a":         "0123456…",
		"012345\u00e4\u00e4a": "012345…",
	} {
		if got := Clean(text, 10); got != want {
			t.Errorf("Clean(%q) = %q, want %q", text, got, want)
		}
	}
}

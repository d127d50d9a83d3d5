// Package oneline makes text from users and remote programs safe to store, print and put in headers.
package oneline

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Clean returns valid UTF-8 of at most limit bytes. One space replaces each run of line breaks,
// control characters and characters that reorder text, with the spaces around it.
func Clean(text string, limit int) string {
	isUnsafe := func(r rune) bool {
		return unicode.IsControl(r) || unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
	}
	var parts []string
	for part := range strings.FieldsFuncSeq(strings.ToValidUTF8(text, "\uFFFD"), isUnsafe) {
		if trimmed := strings.TrimSpace(part); trimmed != "" {
			parts = append(parts, trimmed)
		}
	}
	return Shorten(strings.Join(parts, " "), limit)
}

// Shorten cuts text between characters, and ends it with "…", if it has more than limit bytes. The
// limit must be at least 3.
func Shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	end := limit - len("…")
	for end > 0 && !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end] + "…"
}

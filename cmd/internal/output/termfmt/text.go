// This file escapes untrusted text, and pads and truncates lines.

package termfmt

import (
	"cmp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// None is the placeholder for an empty value.
const None = "<none>"

// OrNone returns text, or None if it is empty.
func OrNone(text string) string {
	return cmp.Or(text, None)
}

// Printable removes control characters from untrusted text, except newlines and tabs.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)) {
			return -1
		}
		return r
	}, text)
}

// OneLine is printable for a table cell, key or value: newlines and tabs are shown as escapes, so
// that user text cannot forge a row or a column.
func OneLine(text string) string { return separatorEscapes.Replace(Printable(text)) }

var separatorEscapes = strings.NewReplacer("\n", `\n`, "\t", `\t`, "\u2028", `\u2028`, "\u2029", `\u2029`)

// Pad appends spaces to text up to width characters.
func Pad(text string, width int) string {
	return text + strings.Repeat(" ", max(0, width-utf8.RuneCountInString(text)))
}

// FitWidth truncates a line to width visible characters. It keeps all color escapes, so colors are
// still reset.
func FitWidth(line string, width int) string {
	var b strings.Builder
	seen, escape := 0, false
	for _, r := range line {
		switch {
		case r == '\x1b':
			escape = true
		case escape:
			escape = r != 'm'
		case seen >= width:
			continue
		default:
			seen++
		}
		b.WriteRune(r)
	}
	return b.String()
}

// FirstLine returns the first line of text, truncated to 100 characters.
func FirstLine(text string) string {
	line, _, _ := strings.Cut(strings.TrimSpace(text), "\n")
	return Truncate(line, 100)
}

// Truncate replaces what follows the first limit characters with an ellipsis.
func Truncate(text string, limit int) string {
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit]) + "…"
	}
	return text
}

// Indent trims text and adds prefix to every non-empty line.
func Indent(text, prefix string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	for i, l := range lines {
		if l != "" {
			lines[i] = prefix + l
		}
	}
	return strings.Join(lines, "\n")
}

// Capitalize converts the first letter of text, which must be ASCII, to upper case.
func Capitalize(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// This file matches lines as a terminal shows them.

package linegrep

import (
	"bytes"
	"iter"
)

const escape = 0x1b

// AppendVisible appends the text without its CSI escape sequences, such as colors, the character set
// selection that `tput sgr0` prints, and the carriage returns at the ends of its lines. It keeps every newline.
func AppendVisible(visible, text []byte) []byte {
	for line := range bytes.Lines(text) {
		start := len(visible)
		line, hasNewline := bytes.CutSuffix(line, []byte{'\n'})
		for {
			before, sequence, found := bytes.Cut(line, []byte{escape})
			if visible = append(visible, before...); !found {
				break
			}
			if len(sequence) == 0 || sequence[0] != '[' && sequence[0] != '(' {
				visible, line = append(visible, escape), sequence
				continue
			}
			end := 1
			for end < len(sequence) && ' ' <= sequence[end] && sequence[end] < '@' { // its parameters
				end++
			}
			if end < len(sequence) && '@' <= sequence[end] && sequence[end] <= '~' {
				end++
			}
			line = sequence[end:]
		}
		if visible = visible[:start+len(bytes.TrimRight(visible[start:], "\r"))]; hasNewline {
			visible = append(visible, '\n')
		}
	}
	return visible
}

// VisibleLines is Lines for the text that AppendVisible leaves. The offsets are those in text.
func (m *Matcher) VisibleLines(text []byte) iter.Seq2[int, int] {
	if m.matchesAll || bytes.IndexByte(text, escape) < 0 && bytes.IndexByte(text, '\r') < 0 {
		return m.Lines(text)
	}
	return func(yield func(start, end int) bool) {
		if m.visible = AppendVisible(m.visible[:0], text); text[len(text)-1] != '\n' {
			m.visible = append(m.visible, '\n') // the last line counts even if nothing of it is visible
		}
		start, visibleStart := 0, 0 // of the same line
		for found := range m.Lines(m.visible) {
			for range bytes.Count(m.visible[visibleStart:found], []byte{'\n'}) {
				start += bytes.IndexByte(text[start:], '\n') + 1
			}
			if visibleStart = found; !yield(start, lineEnd(text, start)) {
				return
			}
		}
	}
}

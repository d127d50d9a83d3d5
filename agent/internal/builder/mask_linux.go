// This file splits a command's output into lines, and masks build secrets in them.

package builder

import (
	"bytes"
	"slices"
	"strings"
)

// minMaskedLength is the length from which a line of a secret is masked. Shorter ones would match
// ordinary output.
const minMaskedLength = 4

// masker replaces each line of the secrets with asterisks.
type masker struct {
	replacer *strings.Replacer
	longest  int
}

func newMasker(secrets map[string][]byte) *masker {
	m := &masker{}
	var lines, pairs []string
	for _, value := range secrets {
		for line := range strings.FieldsFuncSeq(string(value), func(r rune) bool { return r == '\n' || r == '\r' }) {
			if line = strings.TrimSpace(line); len(line) >= minMaskedLength {
				lines, m.longest = append(lines, line), max(m.longest, len(line))
			}
		}
	}
	slices.Sort(lines)
	for _, line := range slices.Backward(lines) { // the first match wins, so a line must precede its prefixes
		pairs = append(pairs, line, "****")
	}
	m.replacer = strings.NewReplacer(pairs...)
	return m
}

func (m *masker) mask(text []byte) []byte {
	if m.longest == 0 {
		return text
	}
	return []byte(m.replacer.Replace(string(text)))
}

// maxLine is the length from which an unfinished line is passed on.
const maxLine = 64 << 10

// lineBuffer holds back the unfinished line of a stream.
type lineBuffer struct {
	*masker
	pending []byte
}

// add returns the masked text that is complete with more.
func (b *lineBuffer) add(more []byte) []byte {
	b.pending = append(b.pending, more...)
	if at := bytes.LastIndexAny(more, "\r\n"); at >= 0 {
		end := len(b.pending) - len(more) + at + 1
		complete := b.pending[:end:end]
		b.pending = slices.Clone(b.pending[end:])
		return b.mask(complete)
	}
	if len(b.pending) < maxLine+2*b.longest {
		return nil
	}
	masked := b.mask(b.pending)
	end := max(0, len(masked)-b.longest) // the rest may be the start of a secret
	b.pending = slices.Clone(masked[end:])
	return masked[:end]
}

// rest returns the last line of a stream that has ended.
func (b *lineBuffer) rest() []byte {
	if len(b.pending) == 0 {
		return nil
	}
	return append(b.mask(b.pending), '\n')
}

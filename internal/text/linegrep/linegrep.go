// Package linegrep finds the lines that match a regular expression, as grep does. Package regexp
// gives the same results, but has no DFA, and so takes a minute for a gigabyte with some expressions.
// This package runs regexp's compiled program as a lazily built DFA, and only on the lines that have
// the expression's longest literal.
package linegrep

import (
	"bytes"
	"iter"
	"regexp/syntax"
	"unicode/utf8"
)

// Matcher is a compiled expression. It is not safe for concurrent use.
type Matcher struct {
	literal  []byte // every matching line contains it
	isPrefix bool   // every match begins with the literal
	dfa      *dfa

	matchesAll bool
	visible    []byte // the buffer of VisibleLines
}

// Compile takes an expression in the syntax of package regexp. "" matches every line.
func Compile(expression string) (*Matcher, error) {
	parsed, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return nil, err
	}
	parsed = parsed.Simplify()
	program, err := syntax.Compile(parsed)
	if err != nil {
		return nil, err
	}
	literal := requiredLiteral(parsed)
	prefix, _ := program.Prefix()
	return &Matcher{literal: literal, isPrefix: prefix == string(literal), dfa: newDFA(program), matchesAll: expression == ""}, nil
}

// requiredLiteral returns the longest text that it finds to be part of every match, or nil.
func requiredLiteral(re *syntax.Regexp) (longest []byte) {
	switch re.Op {
	case syntax.OpLiteral:
		text := []byte(string(re.Rune))
		if re.Flags&syntax.FoldCase == 0 && !bytes.ContainsRune(text, utf8.RuneError) { // which also matches invalid bytes
			return text
		}
	case syntax.OpConcat, syntax.OpCapture, syntax.OpPlus:
		for _, part := range re.Sub {
			if text := requiredLiteral(part); len(text) > len(longest) {
				longest = text
			}
		}
	}
	return longest
}

// Lines yields the start and the end of each matching line, without its newline. The last line
// needs none.
func (m *Matcher) Lines(text []byte) iter.Seq2[int, int] {
	return func(yield func(start, end int) bool) {
		for from := 0; from < len(text); {
			found := m.find(text[from:])
			if found < 0 {
				return
			}
			start, end := lineStart(text[from:], found), lineEnd(text[from:], found)
			if !yield(from+start, from+end) {
				return
			}
			from += end + 1
		}
	}
}

// find returns an offset in the first matching line, or that of its end, or -1.
func (m *Matcher) find(text []byte) int {
	if len(m.literal) == 0 {
		return m.dfa.find(text)
	}
	for from := 0; from < len(text); {
		found := bytes.Index(text[from:], m.literal)
		if found < 0 {
			break
		}
		start, end := from+found, lineEnd(text, from+found)
		if !m.isPrefix {
			start = lineStart(text, start)
		}
		if m.dfa.find(text[start:end]) >= 0 {
			return start
		}
		from = end + 1
	}
	return -1
}

func lineStart(text []byte, offset int) int { return bytes.LastIndexByte(text[:offset], '\n') + 1 }

func lineEnd(text []byte, offset int) int {
	if i := bytes.IndexByte(text[offset:], '\n'); i >= 0 {
		return offset + i
	}
	return len(text)
}

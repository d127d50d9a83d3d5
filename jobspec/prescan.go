// This file implements the fast path of the nesting check.

package jobspec

import (
	"bytes"
	"unicode/utf8"
)

// passesPrescan reports whether code certainly passes checkTokens. It scans the bytes once, in a
// tenth of the time that lexing takes. It returns false for rare or invalid constructs, which then
// need the full check.
func passesPrescan(code []byte) bool {
	o := prescanner{text: code}
	for o.at < len(code) {
		if !o.step() {
			return false
		}
	}
	return len(o.open) == 0 && o.operators <= maxOperators
}

// prescanner is the state of passesPrescan. Its methods consume input, and return false if they
// cannot decide.
type prescanner struct {
	text []byte
	at   int
	// '{', '(' and '[' for brackets, '$' for an interpolation or directive, '"' for a string, '<'
	// for a heredoc
	open      []byte
	marker    []byte // the end marker of the open heredoc, or nil
	midLine   bool   // part of the heredoc's current line has been read
	operators int    // an upper bound; likewise, every brace counts as a block
	blocks    int
}

// step consumes input, at most up to the next opening or closing token.
func (p *prescanner) step() bool {
	switch p.innermost() {
	case '"':
		return p.scanQuoted()
	case '<':
		return p.scanHeredoc()
	}
	return p.scanCode()
}

func (p *prescanner) innermost() byte {
	if len(p.open) == 0 {
		return 0
	}
	return p.open[len(p.open)-1]
}

func (p *prescanner) push(c byte) bool {
	p.open = append(p.open, c)
	return len(p.open) <= maxNesting
}

func (p *prescanner) pop(fits bool) bool {
	if fits {
		p.open = p.open[:len(p.open)-1]
	}
	return fits
}

// peek returns the byte at a distance, or 0 past the end.
func (p *prescanner) peek(distance int) byte {
	if p.at+distance >= len(p.text) {
		return 0
	}
	return p.text[p.at+distance]
}

// scanCode consumes one byte, a comment or the start of a heredoc.
func (p *prescanner) scanCode() bool {
	c := p.text[p.at]
	switch c {
	case '#':
		return p.skipLine()
	case '/':
		switch p.peek(1) {
		case '/':
			return p.skipLine()
		case '*':
			return p.skipComment()
		}
		p.operators++
	case '<':
		if p.peek(1) == '<' {
			return p.beginHeredoc()
		}
		p.operators++
	case '*', '%', '+', '-', '=', '!', '>', '&', '|', '?':
		p.operators++
	case '~':
		return false
	}
	if c >= utf8.RuneSelf { // in a name; the lexer joins an invalid UTF-8 byte with the next byte
		return false
	}
	p.at++
	switch c {
	case '[':
		p.operators++
		return p.push(c)
	case '{':
		p.blocks++
		return p.blocks <= maxBlocks && p.push(c)
	case '(', '"':
		return p.push(c)
	case '}':
		return p.pop(p.innermost() == '{' || p.innermost() == '$')
	case ')':
		return p.pop(p.innermost() == '(')
	case ']':
		return p.pop(p.innermost() == '[')
	}
	return p.operators <= maxOperators
}

func (p *prescanner) skipLine() bool {
	end := bytes.IndexByte(p.text[p.at:], '\n')
	if end < 0 {
		end = len(p.text) - p.at
	}
	p.at += end
	return true
}

func (p *prescanner) skipComment() bool {
	p.at += len("/*")
	end := bytes.Index(p.text[p.at:], []byte("*/"))
	p.at += end + len("*/")
	return end >= 0
}

func (p *prescanner) beginHeredoc() bool {
	p.at += len("<<")
	if p.peek(0) == '-' {
		p.at++
	}
	head, _, found := bytes.Cut(p.text[p.at:], []byte("\n"))
	marker := bytes.TrimSuffix(head, []byte("\r"))
	if !found || p.marker != nil || !isHeredocMarker(marker) {
		return false
	}
	p.at += len(head) + 1
	p.marker, p.midLine = marker, false
	return p.push('<')
}

// isHeredocMarker reports whether a word is an ASCII identifier.
func isHeredocMarker(word []byte) bool {
	for i, c := range word {
		letter := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || c == '_'
		if !letter && (i == 0 || c != '-' && (c < '0' || c > '9')) {
			return false
		}
	}
	return len(word) > 0
}

// scanHeredoc consumes input up to the end of the line or an interpolation.
func (p *prescanner) scanHeredoc() bool {
	end := bytes.IndexByte(p.text[p.at:], '\n')
	if end < 0 {
		return false
	}
	line := p.text[p.at : p.at+end]
	if !p.midLine && bytes.Equal(bytes.TrimSpace(line), p.marker) {
		p.at += end
		p.marker = nil
		return p.pop(true)
	}
	if sigil := bytes.IndexAny(line, "$%"); sigil >= 0 {
		p.at += sigil
		p.midLine = true
		return p.scanSigil()
	}
	p.at += end + 1
	p.midLine = false
	return true
}

// scanQuoted consumes input up to the closing quote or an interpolation.
func (p *prescanner) scanQuoted() bool {
	for ; p.at < len(p.text); p.at++ {
		switch p.text[p.at] {
		case '"':
			p.at++
			return p.pop(true)
		case '$', '%':
			return p.scanSigil()
		case '\n', '\r':
			return false
		case '\\':
			switch p.peek(1) {
			case '$', '%', '\n', '\r':
				return false
			}
			p.at++
		}
	}
	return false
}

// scanSigil consumes a $ or % that may start an interpolation or directive.
func (p *prescanner) scanSigil() bool {
	switch c := p.peek(1); {
	case c == '{':
		p.at += len("${")
		p.operators++
		return p.push('$')
	case c < ' ' || c > '~' || c == '$' || c == '%' || c == '"' || c == '\\':
		return false
	}
	p.at++
	return p.operators <= maxOperators
}

// Package dotenv parses .env files with the syntax and the results of Docker Compose's parser
// (github.com/compose-spec/compose-go/v2/dotenv), which the tests compare it with.
//
// It differs from that package on purpose in three ways:
//
//   - An unset variable is an error, where Compose substitutes an empty string or drops the entry.
//   - Errors name a line and a key, never any part of a value, and nothing is logged.
//   - File size, nesting and expansion are limited.
package dotenv

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

const (
	maxSize     = 4 << 20 // bytes of a file
	maxEntries  = 100_000 // of a file
	maxExpanded = 4 << 20 // bytes that the references of a file may insert
	maxNesting  = 32      // levels of ${A:-${B:-…}}
)

// blanks are the white space characters that do not end a line.
const blanks = " \t\v\f\r\u0085\u00a0"

// Entry is one assignment. If a key has several, the last one takes effect.
type Entry struct {
	Key, Value string
	Line       int  // of the key, from 1
	Indent     int  // bytes before the entry on its line
	Colon      bool // written as "KEY: value"
	Quoted     bool
}

// Parse returns the entries of a file in order. References resolve to the variables in env first,
// then to earlier entries. A key without a value takes its value from env, which may be nil.
func Parse(text string, env map[string]string) ([]Entry, error) {
	if len(text) > maxSize {
		return nil, fmt.Errorf("the env file exceeds the limit of %d MB: split it", maxSize>>20)
	}
	p := &parser{rest: strings.TrimPrefix(text, "\ufeff"), line: 1}
	p.expander = expander{env: env, values: map[string]string{}}
	var entries []Entry
	for p.skipComments(); p.rest != ""; p.skipComments() {
		if len(entries) == maxEntries {
			return nil, fmt.Errorf("the env file exceeds the limit of %d entries: split it", maxEntries)
		}
		entry := Entry{Line: p.line, Indent: p.column}
		if err := p.readEntry(&entry); err != nil {
			return nil, fmt.Errorf("line %d: %w", entry.Line, err)
		}
		p.values[entry.Key] = entry.Value
		entries = append(entries, entry)
	}
	return entries, nil
}

type parser struct {
	expander
	rest         string // unread input
	line, column int    // of rest; column counts bytes from 0
}

// advance consumes the input up to its suffix rest.
func (p *parser) advance(rest string) {
	read := p.rest[:len(p.rest)-len(rest)]
	p.line += strings.Count(read, "\n")
	p.column += len(read)
	if i := strings.LastIndexByte(read, '\n'); i >= 0 {
		p.column = len(read) - i - 1
	}
	p.rest = rest
}

func (p *parser) skipComments() {
	for p.advance(strings.TrimLeftFunc(p.rest, unicode.IsSpace)); strings.HasPrefix(p.rest, "#"); {
		_, rest, _ := strings.Cut(p.rest, "\n")
		p.advance(strings.TrimLeftFunc(rest, unicode.IsSpace))
	}
}

var exportPrefix = regexp.MustCompile(`^export[ \t\f\r]`)

func (p *parser) readEntry(entry *Entry) error {
	if exportPrefix.MatchString(p.rest) {
		p.advance(strings.TrimLeft(p.rest[len("export"):], blanks))
	}
	end := strings.IndexAny(p.rest, "=:\n")
	if end < 0 {
		end = len(p.rest)
	}
	// Until its separator is found, the key may be a stray piece of a secret, so errors omit it.
	written := p.rest[:end]
	entry.Key = strings.TrimRightFunc(written, unicode.IsSpace)
	if entry.Key == "" || strings.Contains(entry.Key, " ") || strings.ContainsFunc(written, invalidInKey) {
		return errors.New("expected KEY=VALUE, with letters, digits and _.-[] in the key")
	}
	if p.advance(p.rest[end:]); p.rest == "" || p.rest[0] == '\n' {
		value, ok := p.env[entry.Key]
		if !ok {
			return errors.New("the key has no value: write KEY=VALUE")
		}
		entry.Value = value
		return nil
	}
	entry.Colon = p.rest[0] == ':'
	p.advance(strings.TrimLeft(p.rest[1:], blanks))
	entry.Quoted = strings.HasPrefix(p.rest, `"`) || strings.HasPrefix(p.rest, "'")
	read := p.readUnquoted
	if entry.Quoted {
		read = p.readQuoted
	}
	var err error
	if entry.Value, err = read(); err != nil {
		return fmt.Errorf("the value of %.64s %w", entry.Key, err)
	}
	return nil
}

func invalidInKey(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsNumber(r) && !strings.ContainsRune("_.-[]"+blanks, r)
}

// readUnquoted reads the rest of the line. Only a # after a space starts a comment.
func (p *parser) readUnquoted() (string, error) {
	value, rest, _ := strings.Cut(p.rest, "\n")
	p.advance(rest)
	value, _, _ = strings.Cut(value, " #")
	return p.expand(strings.TrimRightFunc(value, unicode.IsSpace))
}

// readQuoted reads a value in quotes, which can span lines. Single quotes disable references and
// all escapes except \'.
func (p *parser) readQuoted() (string, error) {
	quote := p.rest[0]
	var value []byte
	for i := 1; i < len(p.rest); i++ {
		switch c := p.rest[i]; {
		case c == quote:
			p.advance(p.rest[i+1:])
			if quote == '\'' {
				return string(value), nil
			}
			return p.expand(escapeSequence.ReplaceAllStringFunc(string(value), unescape))
		case c == '\\' && i+1 < len(p.rest):
			if i++; p.rest[i] != quote {
				value = append(value, c)
			}
			value = append(value, p.rest[i])
		default:
			value = append(value, c)
		}
	}
	return "", errors.New("has no closing quote: add one")
}

var escapeSequence = regexp.MustCompile(`\\(?:[abfnrtv$"\\]|0\d{0,3})`)

// unescape decodes one escape sequence. Octal escapes are written \0NNN; as in Compose, an
// incomplete one loses its zero and is otherwise kept.
func unescape(sequence string) string {
	if sequence == `\$` {
		return "$$" // expand turns this into one dollar sign
	}
	sequence = strings.Replace(sequence, `\0`, `\`, 1)
	r, _, _, err := strconv.UnquoteChar(sequence, '"')
	if err != nil {
		return sequence
	}
	return string(r)
}

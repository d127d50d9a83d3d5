// This file parses HCL 1 and JSON configuration files into a tree of values.

package config

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/cluster/cluster/internal/lists"
)

// position is a line in a configuration file.
type position struct {
	File string
	Line int
}

func (p position) String() string {
	if p.Line == 0 {
		return p.File
	}
	return fmt.Sprintf("%s:%d", p.File, p.Line)
}

// valueKind is the type of a value in a configuration file.
type valueKind uint8

const (
	nullValue valueKind = iota
	stringValue
	numberValue
	boolValue
	listValue
	bodyValue
)

var valueKindNames = [...]string{"null", "a string", "a number", "true or false", "a list", "a block"}

func (k valueKind) String() string { return valueKindNames[k] }

// value is a node of the syntax tree, which is the same for HCL and JSON.
type value struct {
	pos   position
	kind  valueKind
	text  string // of a string, number or bool
	list  []value
	items []item // of a body, in order; a key may repeat
}

// item is a key with its value. Block labels are nested keys: `plugin "docker" {}` is plugin →
// docker → {}.
type item struct {
	key   string
	pos   position
	value value
}

// maxConfigDepth limits the nesting in a configuration file.
const maxConfigDepth = 32

// maxConfigSymbols limits the ASCII punctuation and newlines of a file. Each can be a token, and
// the scanner keeps all tokens in memory before nesting can be checked.
const maxConfigSymbols = 250_000

func countSymbols(text []byte) int {
	return lists.Count(text, func(c byte) bool {
		return c < unicode.MaxASCII && c != ' ' && !unicode.IsLetter(rune(c)) && !unicode.IsDigit(rune(c))
	})
}

// parseConfig parses an agent configuration file. The language is HCL 1, which includes JSON: a
// line may have several settings, keys may be quoted, blocks may repeat, and nothing is evaluated.
// Only the scanner of the HCL library is used, because its HCL 2 parser rejects existing files.
func parseConfig(name string, text []byte) (value, error) {
	if countSymbols(text) > maxConfigSymbols {
		return value{}, fmt.Errorf("%s exceeds the limit of %d punctuation marks and newlines: split it into several files", name, maxConfigSymbols)
	}
	tokens, diagnostics := hclsyntax.LexConfig(text, name, hcl.InitialPos)
	if diagnostics.HasErrors() {
		return value{}, diagnosticError(name, diagnostics)
	}
	p := &configParser{file: name, text: text}
	for _, t := range tokens {
		if t.Type != hclsyntax.TokenComment && t.Type != hclsyntax.TokenNewline {
			p.tokens = append(p.tokens, t)
		}
	}
	if p.peek().Type == hclsyntax.TokenOBrace { // JSON: the whole file is one object
		p.next()
		root, err := p.body(1, hclsyntax.TokenCBrace)
		if err == nil && p.peek().Type != hclsyntax.TokenEOF {
			return value{}, p.unexpected("the end of the file")
		}
		return root, err
	}
	return p.body(1, hclsyntax.TokenEOF)
}

func diagnosticError(name string, diagnostics hcl.Diagnostics) error {
	d := diagnostics.Errs()[0]
	if first, ok := d.(*hcl.Diagnostic); ok && first.Subject != nil {
		return fmt.Errorf("%s:%d: %s: %s", name, first.Subject.Start.Line, strings.ToLower(first.Summary), first.Detail)
	}
	return fmt.Errorf("%s: %w", name, d)
}

type configParser struct {
	file   string
	text   []byte
	tokens hclsyntax.Tokens
	i      int
}

func (p *configParser) peek() hclsyntax.Token {
	if p.i >= len(p.tokens) {
		return hclsyntax.Token{Type: hclsyntax.TokenEOF}
	}
	return p.tokens[p.i]
}

func (p *configParser) next() hclsyntax.Token {
	t := p.peek()
	p.i++
	return t
}

func (p *configParser) position() position {
	if p.i >= len(p.tokens) && len(p.tokens) > 0 {
		return position{p.file, p.tokens[len(p.tokens)-1].Range.End.Line}
	}
	return position{p.file, p.peek().Range.Start.Line}
}

func (p *configParser) unexpected(want string) error {
	t := p.peek()
	if t.Type == hclsyntax.TokenEOF {
		return fmt.Errorf("%s: unexpected end of file: expected %s", p.position(), want)
	}
	return fmt.Errorf("%s: unexpected %.40q: expected %s", p.position(), string(t.Bytes), want)
}

// body parses settings up to the token end.
func (p *configParser) body(depth int, end hclsyntax.TokenType) (value, error) {
	v := value{pos: p.position(), kind: bodyValue}
	if depth > maxConfigDepth {
		return v, fmt.Errorf("%s: blocks are nested more than %d levels deep", p.position(), maxConfigDepth)
	}
	for {
		switch p.peek().Type {
		case end:
			p.next()
			return v, nil
		case hclsyntax.TokenComma, hclsyntax.TokenSemicolon:
			p.next()
			continue
		case hclsyntax.TokenEOF:
			return v, fmt.Errorf("%s: unexpected end of file: a block has no closing brace", p.position())
		}
		i, err := p.item(depth)
		if err != nil {
			return v, err
		}
		v.items = append(v.items, i)
	}
}

// item parses `key = value`, `"key": value`, `key { … }` or `key "label" { … }`.
func (p *configParser) item(depth int) (item, error) {
	i := item{pos: p.position()}
	var err error
	if i.key, err = p.key(); err != nil {
		return i, err
	}
	switch p.peek().Type {
	case hclsyntax.TokenEqual, hclsyntax.TokenColon:
		p.next()
		i.value, err = p.value(depth)
		return i, err
	case hclsyntax.TokenOBrace:
		at := p.position()
		p.next()
		i.value, err = p.body(depth+1, hclsyntax.TokenCBrace)
		i.value.pos = at
		return i, err
	case hclsyntax.TokenOQuote, hclsyntax.TokenIdent:
		if depth > maxConfigDepth {
			return i, fmt.Errorf("%s: blocks are nested more than %d levels deep", p.position(), maxConfigDepth)
		}
		if p.peek().Type == hclsyntax.TokenIdent && p.position().Line != i.pos.Line {
			break // `key` alone on its line
		}
		label, err := p.item(depth + 1)
		i.value = value{pos: label.pos, kind: bodyValue, items: []item{label}}
		return i, err
	}
	return i, p.unexpected(fmt.Sprintf("`= VALUE` or a block after %.40q", i.key))
}

// key parses a quoted or unquoted name. An unquoted name may contain dots.
func (p *configParser) key() (string, error) {
	switch p.peek().Type {
	case hclsyntax.TokenOQuote:
		return p.quoted()
	case hclsyntax.TokenIdent:
		key := []string{string(p.next().Bytes)}
		for p.peek().Type == hclsyntax.TokenDot {
			p.next()
			if p.peek().Type != hclsyntax.TokenIdent {
				return "", p.unexpected("a name after the dot")
			}
			key = append(key, string(p.next().Bytes))
		}
		return strings.Join(key, "."), nil
	}
	return "", p.unexpected("a name")
}

func (p *configParser) value(depth int) (value, error) {
	v := value{pos: p.position()}
	var err error
	switch t := p.peek(); t.Type {
	case hclsyntax.TokenOQuote:
		v.kind = stringValue
		v.text, err = p.quoted()
	case hclsyntax.TokenOHeredoc:
		v.kind = stringValue
		v.text, err = p.heredoc()
	case hclsyntax.TokenMinus:
		p.next()
		if p.peek().Type != hclsyntax.TokenNumberLit {
			return v, p.unexpected("a number")
		}
		v.kind, v.text = numberValue, "-"+string(p.next().Bytes)
	case hclsyntax.TokenNumberLit:
		v.kind, v.text = numberValue, string(p.next().Bytes)
	case hclsyntax.TokenIdent:
		switch v.text = string(t.Bytes); v.text {
		case "true", "false":
			v.kind = boolValue
		case "null":
		default:
			return v, fmt.Errorf("%s: %.40q is not a valid value: strings must be quoted", v.pos, v.text)
		}
		p.next()
	case hclsyntax.TokenOBrack:
		p.next()
		v.kind = listValue
		v.list, err = p.list(depth + 1)
	case hclsyntax.TokenOBrace:
		p.next()
		return p.body(depth+1, hclsyntax.TokenCBrace)
	default:
		err = p.unexpected("a value")
	}
	return v, err
}

func (p *configParser) list(depth int) ([]value, error) {
	if depth > maxConfigDepth {
		return nil, fmt.Errorf("%s: lists are nested more than %d levels deep", p.position(), maxConfigDepth)
	}
	var list []value
	for {
		if p.peek().Type == hclsyntax.TokenCBrack {
			p.next()
			return list, nil
		}
		v, err := p.value(depth)
		if err != nil {
			return nil, err
		}
		list = append(list, v)
		switch p.peek().Type {
		case hclsyntax.TokenComma:
			p.next()
		case hclsyntax.TokenCBrack:
		default:
			return nil, p.unexpected("a comma or `]`")
		}
	}
}

// quoted parses a quoted string. `${…}` is kept literally.
func (p *configParser) quoted() (string, error) {
	at, start, depth := p.position(), p.next().Range.End.Byte, 0
	for {
		t := p.next()
		switch t.Type {
		case hclsyntax.TokenTemplateInterp, hclsyntax.TokenTemplateControl:
			depth++
		case hclsyntax.TokenTemplateSeqEnd:
			depth--
		case hclsyntax.TokenCQuote:
			if depth <= 0 {
				return unescape(at, string(p.text[start:t.Range.Start.Byte]))
			}
		case hclsyntax.TokenEOF:
			return "", fmt.Errorf("%s: the string has no closing quote", at)
		}
	}
}

// unescape replaces the escapes that HCL and JSON share.
func unescape(at position, raw string) (string, error) {
	var b strings.Builder
	for {
		plain, rest, found := strings.Cut(raw, `\`)
		b.WriteString(plain)
		if !found {
			return b.String(), nil
		}
		if strings.HasPrefix(rest, "/") {
			b.WriteByte('/')
			raw = rest[1:]
			continue
		}
		if r, ok := surrogatePair(rest); ok {
			b.WriteRune(r)
			raw = rest[len(`uD83D\uDE00`):]
			continue
		}
		r, _, tail, err := strconv.UnquoteChar(`\`+rest, '"')
		if err != nil {
			return "", fmt.Errorf("%s: the string contains the unknown escape sequence `\\%s`", at, rest[:min(1, len(rest))])
		}
		b.WriteRune(r)
		raw = tail
	}
}

// surrogatePair decodes the two escapes that JSON uses for a character above U+FFFF. text follows the
// first backslash.
func surrogatePair(text string) (rune, bool) {
	if len(text) < len(`uD83D\uDE00`) || text[0] != 'u' || text[5:7] != `\u` {
		return 0, false
	}
	high, _ := strconv.ParseUint(text[1:5], 16, 16) // 0, which is not a surrogate, on error
	low, _ := strconv.ParseUint(text[7:11], 16, 16)
	r := utf16.DecodeRune(rune(high), rune(low))
	return r, r != unicode.ReplacementChar
}

// heredoc parses `<<END` up to a line END. `<<-END` also removes the common indentation.
func (p *configParser) heredoc() (string, error) {
	at, open := p.position(), p.next()
	start := open.Range.End.Byte
	for {
		t := p.next()
		switch t.Type {
		case hclsyntax.TokenCHeredoc:
			text := string(p.text[start:t.Range.Start.Byte])
			if bytes.HasPrefix(open.Bytes, []byte("<<-")) {
				text = dedent(text)
			}
			return text, nil
		case hclsyntax.TokenEOF:
			return "", fmt.Errorf("%s: the heredoc is not terminated", at)
		}
	}
}

func dedent(text string) string {
	lines := strings.SplitAfter(text, "\n")
	shared := -1
	for _, l := range lines {
		if strings.TrimSpace(l) == "" {
			continue
		}
		if n := len(l) - len(strings.TrimLeft(l, " \t")); shared < 0 || n < shared {
			shared = n
		}
	}
	for i, l := range lines {
		lines[i] = l[min(max(0, shared), len(l)-len(strings.TrimLeft(l, " \t"))):]
	}
	return strings.Join(lines, "")
}

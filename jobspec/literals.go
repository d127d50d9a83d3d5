// This file keeps the parsing of long template literals linear.

package jobspec

import (
	"bytes"
	"cmp"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"

	"github.com/cluster/cluster/internal/lists"
)

// The HCL scanner splits the literal text of a template at every newline, $ and %, and the parser
// joins the pieces in quadratic time. To keep parsing linear, each run of pieces in a long template
// is joined here and overwritten with dots, which scan as one token. After parsing, the syntax tree
// gets the joined text back, along with the line numbers that the dots displaced.

// maxPieces is the most pieces that a template can have before it is masked.
const maxPieces = 256

func parseConfig(text []byte, name string) (*hcl.File, hcl.Diagnostics) {
	return parseLinear(text, name, hcl.InitialPos, maxPieces, hclsyntax.LexConfig, hclsyntax.ParseConfig)
}

func parseExpression(text []byte, name string) (hclsyntax.Expression, hcl.Diagnostics) {
	return parseLinear(text, name, hcl.InitialPos, maxPieces, hclsyntax.LexExpression, hclsyntax.ParseExpression)
}

func parseTemplate(text []byte, name string, start hcl.Pos) (hclsyntax.Expression, hcl.Diagnostics) {
	return parseLinear(text, name, start, maxPieces, hclsyntax.LexTemplate, hclsyntax.ParseTemplate)
}

// parseLinear returns what parse returns, masking the templates that have more than threshold pieces.
func parseLinear[T any](text []byte, name string, start hcl.Pos, threshold int, lex lexer,
	parse func([]byte, string, hcl.Pos) (T, hcl.Diagnostics)) (T, hcl.Diagnostics) {
	if bytes.Count(text, []byte("\n"))+bytes.Count(text, []byte("$"))+bytes.Count(text, []byte("%")) <= threshold {
		return parse(text, name, start)
	}
	m := &masker{masked: bytes.Clone(text), start: start, threshold: threshold}
	m.tokens, _ = lex(text, name, start) // parse reports invalid tokens
	m.maskTemplates()
	if len(m.runs) == 0 {
		return parse(text, name, start)
	}
	lists.Sort(m.runs, func(a, b literalRun) int { return cmp.Compare(a.start, b.start) })
	tree, diags := parse(m.masked, name, start)
	m.restore(reflect.ValueOf(&tree).Elem())
	m.restore(reflect.ValueOf(diags))
	m.restoreDetails(diags, name)
	if file, ok := any(tree).(*hcl.File); ok {
		file.Bytes = text
	}
	return tree, append(diags, m.diags...)
}

type masker struct {
	tokens    hclsyntax.Tokens // of the original text
	masked    []byte           // as long as the original text
	start     hcl.Pos
	threshold int
	runs      []literalRun
	diags     hcl.Diagnostics // invalid escapes in masked text
}

// literalRun is consecutive literal text of a template, between two byte offsets.
type literalRun struct {
	start, end int
	text       string
}

// templatePart is a piece of literal text, or a whole ${…} or %{…} sequence.
type templatePart struct {
	token   int // index of its first token
	literal bool
	text    string // of a literal, decoded
}

type openTemplate struct {
	parts    []templatePart
	indented bool // <<-
}

// maskTemplates groups the tokens into templates and masks each.
func (m *masker) maskTemplates() {
	stack := []openTemplate{{}} // the bottom is for a template without quotes
	for i, token := range m.tokens {
		top := &stack[len(stack)-1]
		switch token.Type {
		case hclsyntax.TokenOQuote, hclsyntax.TokenOHeredoc:
			stack = append(stack, openTemplate{indented: bytes.HasPrefix(token.Bytes, []byte("<<-"))})
		case hclsyntax.TokenCQuote, hclsyntax.TokenCHeredoc:
			if len(stack) > 1 {
				m.mask(*top)
				stack = stack[:len(stack)-1]
			}
		case hclsyntax.TokenStringLit, hclsyntax.TokenQuotedLit:
			top.parts = append(top.parts, templatePart{token: i, literal: true})
		case hclsyntax.TokenTemplateInterp, hclsyntax.TokenTemplateControl:
			top.parts = append(top.parts, templatePart{token: i})
		}
	}
	for _, template := range stack {
		m.mask(template)
	}
}

func (m *masker) mask(template openTemplate) {
	parts := template.parts
	if len(parts) <= m.threshold {
		return
	}
	for i, part := range parts {
		if part.literal {
			parts[i].text = m.decode(part.token)
		}
	}
	if template.indented {
		unindent(parts)
	}
	var text strings.Builder
	first := 0 // of the current run
	for i, part := range parts {
		if !part.literal {
			first = i + 1
			continue
		}
		text.WriteString(part.text)
		if i+1 < len(parts) && parts[i+1].literal && parts[i+1].token == part.token+1 {
			continue
		}
		run := literalRun{m.tokens[parts[first].token].Range.Start.Byte, m.tokens[part.token].Range.End.Byte, text.String()}
		m.runs = append(m.runs, run)
		source := m.masked[run.start-m.start.Byte : run.end-m.start.Byte]
		if m.tokens[part.token+1].Type == hclsyntax.TokenCHeredoc { // the marker needs its own line
			source = source[:len(source)-1]
		}
		for j := range source {
			source[j] = '.'
		}
		text.Reset()
		first = i + 1
	}
}

// decode returns the text of a literal token, trimmed as an adjacent ~} or ${~ asks.
func (m *masker) decode(i int) string {
	text, diags := hclsyntax.ParseStringLiteralToken(m.tokens[i])
	m.diags = append(m.diags, diags...)
	if i > 0 && m.tokens[i-1].Type == hclsyntax.TokenTemplateSeqEnd && bytes.HasPrefix(m.tokens[i-1].Bytes, []byte("~")) {
		text = strings.TrimLeftFunc(text, unicode.IsSpace)
	}
	next := m.tokens[i+1] // the last token is EOF
	if (next.Type == hclsyntax.TokenTemplateInterp || next.Type == hclsyntax.TokenTemplateControl) && bytes.HasSuffix(next.Bytes, []byte("~")) {
		text = strings.TrimRightFunc(text, unicode.IsSpace)
	}
	return text
}

// unindent removes the indentation that all non-blank lines of a <<- heredoc share.
func unindent(parts []templatePart) {
	var lineStarts []*templatePart
	shared := -1
	for i := range parts {
		if i > 0 && !strings.HasSuffix(parts[i-1].text, "\n") {
			continue
		}
		text := parts[i].text
		trimmed := strings.TrimLeftFunc(text, unicode.IsSpace)
		if trimmed == "" && strings.HasSuffix(text, "\n") {
			continue
		}
		if indent := utf8.RuneCountInString(text[:len(text)-len(trimmed)]); shared < 0 || indent < shared {
			shared = indent
		}
		lineStarts = append(lineStarts, &parts[i])
	}
	for _, part := range lineStarts {
		for range shared {
			_, size := utf8.DecodeRuneInString(part.text)
			part.text = part.text[size:]
		}
	}
}

// restore puts the original text and positions back into everything reachable from v.
func (m *masker) restore(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			m.restore(v.Elem())
		}
	case reflect.Interface:
		if !v.IsNil() && v.Elem().Kind() == reflect.Struct { // a traversal step: not addressable
			step := reflect.New(v.Elem().Type()).Elem()
			step.Set(v.Elem())
			m.restore(step)
			v.Set(step)
			return
		}
		m.restore(v.Elem())
	case reflect.Slice:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			m.restore(v.Index(i))
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			m.restore(entry.Value())
		}
	case reflect.Struct:
		m.restoreStruct(v)
	}
}

func (m *masker) restoreStruct(v reflect.Value) {
	switch node := v.Addr().Interface().(type) {
	case *cty.Value, *hclsyntax.Operation:
		return
	case *hcl.Pos:
		*node = m.position(*node)
		return
	case *hclsyntax.LiteralValueExpr:
		if text, ok := m.textIn(node.SrcRange); ok {
			node.Val = cty.StringVal(text)
		}
	case *hcl.TraverseIndex:
		if text, ok := m.textIn(node.SrcRange); ok {
			node.Key = cty.StringVal(text)
		}
	case *hclsyntax.Block:
		for i, at := range node.LabelRanges {
			if text, ok := m.textIn(at); ok {
				node.Labels[i] = text
			}
		}
	}
	for i := range v.NumField() {
		if field := v.Field(i); field.CanSet() {
			m.restore(field)
		}
	}
}

// textIn returns the text of the first masked run within a range.
func (m *masker) textIn(at hcl.Range) (string, bool) {
	i, _ := slices.BinarySearchFunc(m.runs, at.Start.Byte, func(r literalRun, offset int) int { return cmp.Compare(r.start, offset) })
	if i == len(m.runs) || m.runs[i].end > at.End.Byte {
		return "", false
	}
	return m.runs[i].text, true
}

// position returns the line and column that a position's byte offset has in the original text.
func (m *masker) position(pos hcl.Pos) hcl.Pos {
	i, found := slices.BinarySearchFunc(m.tokens, pos.Byte, func(t hclsyntax.Token, offset int) int { return cmp.Compare(t.Range.Start.Byte, offset) })
	switch {
	case pos.Line == 0 || i == 0 && !found:
		return pos
	case found:
		return m.tokens[i].Range.Start
	}
	token := m.tokens[i-1].Range
	if pos.Byte == token.End.Byte {
		return token.End
	}
	return hcl.Pos{Line: token.Start.Line, Column: token.Start.Column + pos.Byte - token.Start.Byte, Byte: pos.Byte}
}

// restoreDetails corrects the line numbers that diagnostics quote, as in "already set at FILE:7,3-8".
func (m *masker) restoreDetails(diags hcl.Diagnostics, name string) {
	if len(diags) == 0 {
		return
	}
	lineEnds, offset := []int{}, m.start.Byte
	for line := range bytes.Lines(m.masked) {
		offset += len(line)
		lineEnds = append(lineEnds, offset-1)
	}
	for _, diag := range diags {
		before, after, found := strings.Cut(diag.Detail, " at "+name+":")
		number := leadingDigits.FindString(after)
		line, _ := strconv.Atoi(number) // 0 without digits
		if line -= m.start.Line; found && line >= 0 && line < len(lineEnds) {
			line = m.position(hcl.Pos{Line: 1, Byte: lineEnds[line]}).Line
			diag.Detail = before + " at " + name + ":" + strconv.Itoa(line) + after[len(number):]
		}
	}
}

var leadingDigits = regexp.MustCompile(`^\d+`)

// This file limits the nesting depth of HCL input.

package jobspec

import (
	"bytes"
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
)

// The HCL parsers recurse without limit, and a stack overflow is fatal. So every text is first
// checked for its bracket depth, and for constructs that recurse without brackets.
const (
	maxNesting   = 100    // bracket depth
	maxOperators = 5_000  // per text: each can nest the previous one
	maxBlocks    = 10_000 // per text: after a syntax error, the parser can miss every closing brace and nest them all
	maxBrackets  = 10_000 // per text in the JSON syntax
)

// checkNesting rejects a text whose syntax tree would be too deep.
func checkNesting(f File, lex lexer) *hcl.Diagnostic {
	if passesPrescan(f.Text) {
		return nil
	}
	tokens, _ := lex(f.Text, f.Name, hcl.InitialPos) // the parser reports invalid tokens
	return checkTokens(tokens)
}

// lexer is one of the scanners of package hclsyntax.
type lexer func(text []byte, name string, start hcl.Pos) (hclsyntax.Tokens, hcl.Diagnostics)

// checkTemplate is checkNesting for an unquoted template.
func checkTemplate(f File) *hcl.Diagnostic {
	if bytes.IndexByte(f.Text, '{') < 0 {
		return nil
	}
	tokens, _ := hclsyntax.LexTemplate(f.Text, f.Name, hcl.InitialPos)
	return checkTokens(tokens)
}

// closers maps opening tokens to their closing tokens.
var closers = map[hclsyntax.TokenType]hclsyntax.TokenType{
	hclsyntax.TokenOBrace:          hclsyntax.TokenCBrace,
	hclsyntax.TokenOParen:          hclsyntax.TokenCParen,
	hclsyntax.TokenOBrack:          hclsyntax.TokenCBrack,
	hclsyntax.TokenOQuote:          hclsyntax.TokenCQuote,
	hclsyntax.TokenOHeredoc:        hclsyntax.TokenCHeredoc,
	hclsyntax.TokenTemplateInterp:  hclsyntax.TokenTemplateSeqEnd,
	hclsyntax.TokenTemplateControl: hclsyntax.TokenTemplateSeqEnd,
}

// nestingTracker tracks the nesting of a token stream.
type nestingTracker struct {
	open      []hclsyntax.TokenType // the expected closing tokens, innermost last
	operators int
	blocks    int
	previous  hclsyntax.TokenType // the previous token, ignoring newlines and comments
}

// add processes the next token. A mismatched closing bracket closes nothing, because the parser's
// error recovery is unpredictable there.
func (n *nestingTracker) add(t hclsyntax.TokenType) {
	if closer, opens := closers[t]; opens {
		n.open = append(n.open, closer)
	} else if last := len(n.open) - 1; last >= 0 && t == n.open[last] {
		n.open = n.open[:last]
	}
	switch t {
	case hclsyntax.TokenNewline, hclsyntax.TokenComment:
		return
	case hclsyntax.TokenOBrack:
		if endsOperand(n.previous) { // an index
			n.operators++
		}
	case hclsyntax.TokenOBrace:
		if endsOperand(n.previous) {
			n.blocks++
		}
	case hclsyntax.TokenTemplateControl,
		hclsyntax.TokenStar, hclsyntax.TokenSlash, hclsyntax.TokenPlus, hclsyntax.TokenMinus, hclsyntax.TokenPercent,
		hclsyntax.TokenEqualOp, hclsyntax.TokenNotEqual, hclsyntax.TokenLessThan, hclsyntax.TokenLessThanEq, hclsyntax.TokenGreaterThan,
		hclsyntax.TokenGreaterThanEq, hclsyntax.TokenAnd, hclsyntax.TokenOr, hclsyntax.TokenBang, hclsyntax.TokenQuestion:
		n.operators++
	}
	n.previous = t
}

// checkTokens rejects deep nesting, and too many operators or blocks.
func checkTokens(tokens hclsyntax.Tokens) *hcl.Diagnostic {
	var n nestingTracker
	for _, token := range tokens {
		n.add(token.Type)
		switch {
		case len(n.open) > maxNesting:
			return limitError(token.Range, "Nested too deeply", fmt.Sprintf("Brackets and blocks can be nested at most %d levels deep.", maxNesting))
		case n.operators > maxOperators:
			return limitError(token.Range, "Too many operators", fmt.Sprintf("A file can have at most %d operators.", maxOperators))
		case n.blocks > maxBlocks:
			return limitError(token.Range, "Too many blocks", fmt.Sprintf("A file can have at most %d blocks.", maxBlocks))
		}
	}
	return nil
}

// endsOperand reports whether a value can end with the token. A bracket after it is then an index,
// and a brace starts a block.
func endsOperand(t hclsyntax.TokenType) bool {
	switch t {
	case hclsyntax.TokenIdent, hclsyntax.TokenNumberLit, hclsyntax.TokenStar, hclsyntax.TokenCQuote, hclsyntax.TokenCHeredoc,
		hclsyntax.TokenCBrack, hclsyntax.TokenCParen, hclsyntax.TokenCBrace:
		return true
	}
	return false
}

func limitError(at hcl.Range, summary, detail string) *hcl.Diagnostic {
	return &hcl.Diagnostic{Severity: hcl.DiagError, Summary: summary, Detail: detail, Subject: &at}
}

// checkJSONNesting is checkNesting for the JSON syntax. It also counts brackets inside strings,
// because HCL's scanner disagrees in rare cases about where a string ends (control characters, or
// characters that combine with the quote).
func checkJSONNesting(f File) *hcl.Diagnostic {
	at, summary, detail := findTooDeep(f.Text), "Nested too deeply", fmt.Sprintf("Objects and lists can be nested at most %d levels deep.", maxNesting)
	if at < 0 {
		at, summary = findTooManyBrackets(f.Text), "Too many brackets"
		detail = fmt.Sprintf("A JSON file can have at most %d opening brackets, including those in strings.", maxBrackets)
	}
	if at < 0 {
		return nil
	}
	here := hcl.Pos{Line: 1 + bytes.Count(f.Text[:at], []byte("\n")), Column: 1, Byte: at}
	return limitError(hcl.Range{Filename: f.Name, Start: here, End: here}, summary, detail)
}

// findTooDeep returns the offset at which JSON exceeds maxNesting, or -1.
func findTooDeep(text []byte) int {
	depth, inString := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case inString && c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '{' || c == '[':
			if depth++; depth > maxNesting {
				return i
			}
		case c == '}' || c == ']':
			depth = max(depth-1, 0)
		}
	}
	return -1
}

// findTooManyBrackets returns the offset at which a text exceeds maxBrackets opening brackets, or
// -1.
func findTooManyBrackets(text []byte) int {
	opened := 0
	for i, c := range text {
		if c == '{' || c == '[' {
			if opened++; opened > maxBrackets {
				return i
			}
		}
	}
	return -1
}

var errTooDeep = fmt.Errorf("lists and objects can be nested at most %d levels deep", maxNesting)

// withInputCheck wraps a function of one string so that it only runs if check accepts the string.
func withInputCheck(f function.Function, check func(text []byte) error) function.Function {
	return function.New(&function.Spec{
		Description: f.Description(),
		Params:      f.Params(),
		Type: func(args []cty.Value) (cty.Type, error) {
			if text := args[0]; text.IsKnown() && !text.IsNull() {
				if err := check([]byte(text.AsString())); err != nil {
					return cty.NilType, err
				}
			}
			return f.ReturnTypeForValues(args)
		},
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) { return f.Call(args) },
	})
}

// checkJSONDepth rejects JSON that would make the decoder recurse too deeply.
func checkJSONDepth(text []byte) error {
	if findTooDeep(text) >= 0 {
		return errTooDeep
	}
	return nil
}

// checkYAMLDepth rejects YAML that would make the decoder slow or recurse too deeply. Each level
// needs a bracket, an indicator (- a, ? a, : a) on the same line, or more indentation on the next.
func checkYAMLDepth(text []byte) error {
	if findTooManyBrackets(text) >= 0 {
		return fmt.Errorf("a YAML string can have at most %d opening brackets", maxBrackets)
	}
	for line := range bytes.Lines(text) {
		signs := 0
		for i, c := range line {
			alone := (i == 0 || isBlank(line[i-1])) && (i+1 == len(line) || isBlank(line[i+1]))
			if alone && (c == '-' || c == '?' || c == ':') {
				signs++
			}
		}
		if signs > maxNesting {
			return errTooDeep
		}
	}
	return nil
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' }

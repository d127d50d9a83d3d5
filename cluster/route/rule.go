// This file parses and evaluates Traefik's rule language.

package route

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// expr is a parsed rule: a matcher, or several expressions joined by an operator.
type expr struct {
	op   operator
	of   []expr
	name string   // a matcher's canonical name
	args []string // a matcher's normalized arguments
	test func(*matchInput) bool
}

type operator byte

const (
	opMatch operator = iota // a matcher
	opAnd
	opOr
	opNot
)

// Limits on a rule's length and nesting.
const (
	maxRule  = 16 << 10
	maxDepth = 100
)

// ruleError is an error at a position in a rule.
type ruleError struct {
	at   int // byte offset
	text string
}

// in formats the error with its position in the rule, counting characters from 1.
func (e ruleError) in(rule string) string {
	if e.at >= len(rule) {
		return "at the end: " + e.text
	}
	return fmt.Sprintf("at character %d: %s", utf8.RuneCountInString(rule[:e.at])+1, e.text)
}

// ruleParser parses the rule of a router.
type ruleParser struct {
	protocol string
	rule     string
	at       int
	depth    int
	notes    []ruleError // warnings
}

// parse parses a rule for the protocol, and returns it with its warnings.
func parse(protocol, rule string) (expr, []ruleError, *ruleError) {
	p := &ruleParser{protocol: protocol, rule: rule}
	if len(rule) > maxRule {
		return expr{}, nil, &ruleError{maxRule, fmt.Sprintf("the rule exceeds the limit of %d characters: split it into several routers", maxRule)}
	}
	e, fault := p.parseOr()
	if fault == nil && !p.atEnd() {
		fault = p.unexpected()
	}
	return e, p.notes, fault
}

// parseOr parses operands joined by `||`.
func (p *ruleParser) parseOr() (expr, *ruleError) { return p.joined(opOr, '|', (*ruleParser).parseAnd) }

// parseAnd parses operands joined by `&&`.
func (p *ruleParser) parseAnd() (expr, *ruleError) {
	return p.joined(opAnd, '&', (*ruleParser).parseUnary)
}

func (p *ruleParser) joined(op operator, sign byte, next func(*ruleParser) (expr, *ruleError)) (expr, *ruleError) {
	first, fault := next(p)
	all := []expr{first}
	for fault == nil && !p.atEnd() && p.rule[p.at] == sign {
		at := p.at
		p.at++
		if p.at == len(p.rule) || p.rule[p.at] != sign {
			return expr{}, &ruleError{at, fmt.Sprintf("expected %c%c", sign, sign)}
		}
		p.at++
		var e expr
		e, fault = next(p)
		all = append(all, e)
	}
	if fault != nil {
		return expr{}, fault
	}
	return join(op, all), nil
}

// join combines the expressions with the operator.
func join(op operator, all []expr) expr {
	if len(all) == 1 {
		return all[0]
	}
	return expr{op: op, of: all}
}

// parseUnary parses a matcher, a parenthesized expression or a negation.
func (p *ruleParser) parseUnary() (expr, *ruleError) {
	p.depth++
	defer func() { p.depth-- }()
	if p.depth > maxDepth {
		return expr{}, &ruleError{p.at, "parentheses and negations are nested too deeply"}
	}
	if p.atEnd() {
		return expr{}, &ruleError{len(p.rule), "expected a matcher such as Host(`shop.example.org`)"}
	}
	switch at := p.at; p.rule[at] {
	case '!':
		p.at++
		e, fault := p.parseUnary()
		return expr{op: opNot, of: []expr{e}}, fault
	case '(':
		p.at++
		e, fault := p.parseOr()
		if fault != nil {
			return e, fault
		}
		if p.atEnd() {
			return e, &ruleError{len(p.rule), fmt.Sprintf("the parenthesis at character %d is not closed", utf8.RuneCountInString(p.rule[:at])+1)}
		}
		if p.rule[p.at] != ')' {
			return e, p.unexpected()
		}
		p.at++
		return e, nil
	}
	return p.matcher()
}

// matcher parses a matcher name and its arguments.
func (p *ruleParser) matcher() (expr, *ruleError) {
	start := p.at
	for p.at < len(p.rule) && (isLetter(p.rule[p.at]) || p.at > start && p.rule[p.at] >= '0' && p.rule[p.at] <= '9') {
		p.at++
	}
	name := p.rule[start:p.at]
	if name == "" {
		return expr{}, p.unexpected()
	}
	m, known := matchers[strings.ToLower(name)]
	if known = known && m.of(p.protocol); !known {
		return expr{}, &ruleError{start, unknownMatcher(p.protocol, name)}
	}
	if p.atEnd() || p.rule[p.at] != '(' {
		if !p.atEnd() && p.rule[p.at] == ':' {
			return expr{}, &ruleError{p.at, fmt.Sprintf("this is Traefik 1 syntax: use %s", m.example)}
		}
		return expr{}, &ruleError{p.at, fmt.Sprintf("missing opening parenthesis: use %s", m.example)}
	}
	p.at++
	var args []string
	var places []int
	for {
		if p.atEnd() {
			return expr{}, &ruleError{len(p.rule), "missing closing parenthesis"}
		}
		if p.rule[p.at] == ')' && (len(args) == 0 || p.rule[p.lastNonSpace()] != ',') {
			p.at++
			break
		}
		places = append(places, p.at)
		arg, fault := p.stringArg(m)
		if fault != nil {
			return expr{}, fault
		}
		args = append(args, arg)
		if !p.atEnd() && p.rule[p.at] == ',' {
			p.at++
		} else if !p.atEnd() && p.rule[p.at] != ')' {
			return expr{}, &ruleError{p.at, "expected a comma or a closing parenthesis"}
		}
	}
	if len(args) == 0 {
		return expr{}, &ruleError{p.at - 1, fmt.Sprintf("%s requires an argument, as in %s", m.name, m.example)}
	}
	return p.buildMatcher(m, args, places)
}

// lastNonSpace returns the index of the last consumed character that is not a space.
func (p *ruleParser) lastNonSpace() int {
	return len(strings.TrimRightFunc(p.rule[:p.at], unicode.IsSpace)) - 1
}

// buildMatcher builds a matcher from its arguments. A single-argument matcher with several
// arguments matches any of them.
func (p *ruleParser) buildMatcher(m matcher, args []string, places []int) (expr, *ruleError) {
	note := func(i int) func(string, ...any) {
		return func(text string, values ...any) {
			p.notes = append(p.notes, ruleError{places[i], fmt.Sprintf(text, values...)})
		}
	}
	if m.pair != nil {
		made, err := m.pair(args)
		if err != nil {
			return expr{}, &ruleError{places[0], err.Error()}
		}
		return made, nil
	}
	all := make([]expr, len(args))
	for i, arg := range args {
		made, err := m.single(arg, note(i))
		if err != nil {
			return expr{}, &ruleError{places[i], err.Error()}
		}
		all[i] = made
	}
	return join(opOr, all), nil
}

// quotes maps opening quotes to their closing ones, including the typographic quotes that editors
// and web pages substitute.
var quotes = map[rune]string{'`': "`", '"': `"`, '\'': "'", '´': "´`'", '“': "”“\"", '”': "”“\"", '„': "“”\"", '‘': "’‘'", '’': "’‘'", '«': "»"}

// stringArg parses a quoted argument.
func (p *ruleParser) stringArg(m matcher) (string, *ruleError) {
	start := p.at
	open, size := utf8.DecodeRuneInString(p.rule[start:])
	ends := quotes[open]
	if ends == "" {
		return "", &ruleError{start, fmt.Sprintf("missing quotes: use %s", m.example)}
	}
	length := strings.IndexAny(p.rule[start+size:], ends)
	if open == '"' {
		if quoted, err := strconv.QuotedPrefix(p.rule[start:]); err == nil {
			if text, err := strconv.Unquote(quoted); err == nil {
				p.at += len(quoted)
				return text, nil
			}
		}
	}
	if length < 0 {
		return "", &ruleError{start, fmt.Sprintf("the string that starts here has no closing %s", ends[:firstSize(ends)])}
	}
	text := p.rule[start+size : start+size+length]
	p.at = start + size + length
	p.at += firstSize(p.rule[p.at:])
	return text, nil
}

func firstSize(s string) int {
	_, size := utf8.DecodeRuneInString(s)
	return size
}

// atEnd skips spaces and reports whether the input is exhausted.
func (p *ruleParser) atEnd() bool {
	p.at = len(p.rule) - len(strings.TrimLeftFunc(p.rule[p.at:], unicode.IsSpace))
	return p.at == len(p.rule)
}

// unexpected returns the error for an unexpected token at the current position.
func (p *ruleParser) unexpected() *ruleError {
	if p.atEnd() {
		return &ruleError{p.at, "unexpected end of rule"}
	}
	rest := p.rule[p.at:]
	switch {
	case rest[0] == ')':
		return &ruleError{p.at, "unmatched closing parenthesis"}
	case isLetter(rest[0]):
		return &ruleError{p.at, "expected && or ||"}
	case quotes[firstRune(rest)] != "":
		return &ruleError{p.at, "expected a matcher before this string, such as Host(`shop.example.org`)"}
	}
	return &ruleError{p.at, fmt.Sprintf("unexpected %q", firstRune(rest))}
}

func firstRune(s string) rune {
	r, _ := utf8.DecodeRuneInString(s)
	return r
}

func isLetter(c byte) bool { return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' }

// matches reports whether the input matches the rule.
func (e *expr) matches(c *matchInput) bool {
	switch e.op {
	case opAnd:
		for i := range e.of {
			if !e.of[i].matches(c) {
				return false
			}
		}
		return true
	case opOr:
		for i := range e.of {
			if e.of[i].matches(c) {
				return true
			}
		}
		return false
	case opNot:
		return !e.of[0].matches(c)
	}
	return e.test(c)
}

// String returns the rule in canonical form, independent of spaces, quotes and letter case.
func (e expr) String() string {
	switch e.op {
	case opNot:
		if e.of[0].op == opMatch || e.of[0].op == opNot {
			return "!" + e.of[0].String()
		}
		return "!(" + e.of[0].String() + ")"
	case opAnd, opOr:
		parts := make([]string, len(e.of))
		for i, part := range e.of {
			parts[i] = part.String()
			if e.op == opAnd && part.op == opOr {
				parts[i] = "(" + parts[i] + ")"
			}
		}
		return strings.Join(parts, map[operator]string{opAnd: " && ", opOr: " || "}[e.op])
	}
	args := make([]string, len(e.args))
	for i, arg := range e.args {
		args[i] = quote(arg)
	}
	return e.name + "(" + strings.Join(args, ", ") + ")"
}

func quote(s string) string {
	if strings.Contains(s, "`") {
		return strconv.Quote(s)
	}
	return "`" + s + "`"
}

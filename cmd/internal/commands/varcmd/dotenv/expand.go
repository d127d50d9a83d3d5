package dotenv

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// These errors continue the phrase "the value of KEY". They omit the name of the referenced
// variable, which is often the part of a password after a dollar sign.
var (
	errUnset     = errors.New("refers to an unset variable: set it on an earlier line, or put the value in single quotes to keep a $")
	errRequired  = errors.New("requires a variable that is unset or empty: set it on an earlier line")
	errReference = errors.New("has an invalid ${…} reference: put the value in single quotes to keep a $")
	errNesting   = fmt.Errorf("nests references beyond the limit of %d levels: simplify it", maxNesting)
	errExpansion = fmt.Errorf("expands the file's references beyond the limit of %d MB: shorten the values they refer to", maxExpanded>>20)
)

// expander substitutes $NAME, ${NAME} and ${NAME<operator>word} in the values of one file.
type expander struct {
	env      map[string]string
	values   map[string]string // of earlier entries
	inserted int               // bytes
}

var (
	variableName = regexp.MustCompile(`^(?i)[_a-z][_a-z0-9]*`)
	operator     = regexp.MustCompile(`^:?[-+?]`)
)

func (e *expander) expand(text string) (string, error) {
	var out strings.Builder
	err := e.write(&out, text, 0)
	return out.String(), err
}

func (e *expander) write(out *strings.Builder, text string, depth int) error {
	if depth > maxNesting {
		return errNesting
	}
	for {
		before, after, found := strings.Cut(text, "$")
		out.WriteString(before)
		if !found {
			return nil
		}
		if !strings.HasPrefix(after, "{") && !variableName.MatchString(after) {
			out.WriteByte('$')
			text = strings.TrimPrefix(after, "$")
			continue
		}
		ref, rest, err := cutReference(after)
		if err != nil {
			return err
		}
		if err := e.writeReference(out, ref, depth); err != nil {
			return err
		}
		text = rest
	}
}

// reference is ${name<operator>word}. Operator and word can be empty.
type reference struct{ name, operator, word string }

// cutReference parses the reference at the start of text, which follows its dollar sign.
func cutReference(text string) (ref reference, rest string, err error) {
	rest, braced := strings.CutPrefix(text, "{")
	ref.name = variableName.FindString(rest)
	rest = rest[len(ref.name):]
	switch {
	case ref.name == "":
		return ref, "", errReference
	case !braced:
		return ref, rest, nil
	case strings.HasPrefix(rest, "}"):
		return ref, rest[1:], nil
	}
	ref.operator = operator.FindString(rest)
	rest = rest[len(ref.operator):]
	end := closingBrace(rest)
	if ref.operator == "" || end < 0 {
		return ref, "", errReference
	}
	ref.word = rest[:end]
	return ref, rest[end+1:], nil
}

// closingBrace returns the index of the brace that ends a word, or -1. As in Compose, the byte
// after an opening brace is not counted, and unbalanced braces end at the last one on the line.
func closingBrace(text string) int {
	open, last := 1, -1
	for i := 0; i < len(text) && text[i] != '\n'; i++ {
		switch text[i] {
		case '{':
			open++
			if i+1 < len(text) && text[i+1] != '\n' {
				if i++; text[i] == '}' {
					last = i
				}
			}
		case '}':
			last = i
			if open--; open == 0 {
				return i
			}
		}
	}
	return last
}

func (e *expander) writeReference(out *strings.Builder, ref reference, depth int) error {
	value, set := e.env[ref.name]
	if !set {
		value, set = e.values[ref.name]
	}
	op, emptyIsUnset := strings.CutPrefix(ref.operator, ":")
	if emptyIsUnset && value == "" {
		set = false
	}
	switch {
	case op == "-" && !set, op == "+" && set:
		return e.write(out, ref.word, depth+1)
	case op == "?" && !set:
		return errRequired
	case op == "" && !set:
		return errUnset
	}
	if e.inserted += len(value); e.inserted > maxExpanded {
		return errExpansion
	}
	out.WriteString(value)
	return nil
}

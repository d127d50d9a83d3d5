// Package labelselector parses and evaluates label selectors in the syntax of Kubernetes, such as
// "app=web,tier in (a,b),!canary".
package labelselector

import (
	"fmt"
	"slices"
	"strings"
)

// Selector matches the labels that meet all of its requirements. An empty one matches everything.
type Selector []Requirement

// Requirement holds if the key has one of the values or, without values, if the key exists.
type Requirement struct {
	Key    string
	Values []string
	Not    bool // inverts the result
}

// maxLength limits the text of a selector.
const maxLength = 4096

// IsKey reports whether text is a valid label key: a name with an optional DNS prefix and a slash.
func IsKey(text string) bool {
	prefix, name, hasPrefix := strings.Cut(text, "/")
	if !hasPrefix {
		return isName(text, 63)
	}
	return isName(prefix, 253) && isName(name, 63)
}

// IsValue reports whether text is a valid label value, which can be empty.
func IsValue(text string) bool { return text == "" || isName(text, 63) }

func isName(text string, limit int) bool {
	const inner = "-_."
	isInvalid := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && !strings.ContainsRune(inner, r)
	}
	return text != "" && len(text) <= limit && strings.Trim(text, inner) == text && !strings.ContainsFunc(text, isInvalid)
}

// Parse reads a selector.
func Parse(text string) (s Selector, err error) {
	if len(text) > maxLength {
		return nil, fmt.Errorf("the selector has %d bytes, and the limit is %d", len(text), maxLength)
	}
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	for _, term := range splitTerms(text) {
		r, ok := parseTerm(strings.TrimSpace(term))
		if !ok || !r.Valid() {
			return nil, fmt.Errorf("invalid selector term %.80q: expected KEY=VALUE, KEY!=VALUE, KEY in (A,B), KEY notin (A,B), KEY or !KEY", term)
		}
		s = append(s, r)
	}
	return s, nil
}

// splitTerms splits at the commas outside parentheses.
func splitTerms(text string) (terms []string) {
	start, inSet := 0, false
	for i, c := range text {
		switch {
		case c == '(' || c == ')':
			inSet = c == '('
		case c == ',' && !inSet:
			terms, start = append(terms, text[start:i]), i+1
		}
	}
	return append(terms, text[start:])
}

func parseTerm(term string) (r Requirement, ok bool) {
	if head, set, isSet := strings.Cut(term, "("); isSet {
		words := strings.Fields(head)
		set, closed := strings.CutSuffix(set, ")")
		if !closed || len(words) != 2 || words[1] != "in" && words[1] != "notin" {
			return r, false
		}
		for value := range strings.SplitSeq(set, ",") {
			r.Values = append(r.Values, strings.TrimSpace(value))
		}
		r.Key, r.Not = words[0], words[1] == "notin"
		return r, true
	}
	for _, operator := range []string{"!=", "==", "="} {
		if key, value, found := strings.Cut(term, operator); found {
			return Requirement{strings.TrimSpace(key), []string{strings.TrimSpace(value)}, operator == "!="}, true
		}
	}
	key, not := strings.CutPrefix(term, "!")
	return Requirement{Key: strings.TrimSpace(key), Not: not}, true
}

// Valid reports whether the key and the values are those of labels.
func (r Requirement) Valid() bool {
	return IsKey(r.Key) && !slices.ContainsFunc(r.Values, func(v string) bool { return !IsValue(v) })
}

// Matches reports whether the labels meet all requirements.
func (s Selector) Matches(labels map[string]string) bool {
	for _, r := range s {
		value, exists := labels[r.Key]
		if holds := exists && (len(r.Values) == 0 || slices.Contains(r.Values, value)); holds == r.Not {
			return false
		}
	}
	return true
}

// String returns a text from which Parse reads an equal selector.
func (s Selector) String() string {
	var terms []string
	for _, r := range s {
		not, notIn := "", " in ("
		if r.Not {
			not, notIn = "!", " notin ("
		}
		switch len(r.Values) {
		case 0:
			terms = append(terms, not+r.Key)
		case 1:
			terms = append(terms, r.Key+not+"="+r.Values[0])
		default:
			terms = append(terms, r.Key+notIn+strings.Join(r.Values, ",")+")")
		}
	}
	return strings.Join(terms, ",")
}

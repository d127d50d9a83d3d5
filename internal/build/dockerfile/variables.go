// This file expands variables, within limits: a short Dockerfile can double a value on every line.

package dockerfile

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/shell"
)

const (
	maxInstructions = 5000 // including ONBUILD triggers
	maxVariables    = 1000 // of one stage
	maxExpansion    = 32 << 20
)

var (
	errTooManyInstructions = fmt.Errorf("the build exceeds the limit of %d instructions", maxInstructions)
	errTooManyVariables    = fmt.Errorf("the stage exceeds the limit of %d variables", maxVariables)
	errTooLarge            = fmt.Errorf("the expanded Dockerfile exceeds the limit of %d MB", maxExpansion>>20)
)

// variables is a list of NAME=value entries. Its methods never modify an existing list.
type variables []string

func (v variables) index(name string) int {
	return slices.IndexFunc(v, func(entry string) bool {
		rest, ok := strings.CutPrefix(entry, name)
		return ok && (rest == "" || rest[0] == '=')
	})
}

func (v variables) get(name string) (string, bool) {
	i := v.index(name)
	if i < 0 {
		return "", false
	}
	return strings.TrimPrefix(v[i][len(name):], "="), true
}

func (v variables) with(name, value string) variables {
	i := v.index(name)
	if i < 0 {
		return append(slices.Clip(v), name+"="+value)
	}
	v = slices.Clone(v)
	v[i] = name + "=" + value
	return v
}

// expander expands the words of a Dockerfile.
type expander struct {
	escape   rune
	spent    int  // bytes of maxExpansion
	sawUnset bool // a word referred to a variable without a value; the caller resets it
}

// spend accounts for memory that the plan needs.
func (e *expander) spend(bytes int) error {
	if e.spent += bytes; e.spent > maxExpansion {
		return errTooLarge
	}
	return nil
}

// lookup gives the lexer the variables, until the limit is reached.
type lookup struct {
	*expander
	variables variables
}

func (l lookup) Keys() []string { return nil } // only BuildKit's linter needs them

func (l lookup) Get(name string) (string, bool) {
	value, ok := l.variables.get(name)
	l.sawUnset = l.sawUnset || !ok
	if l.spend(len(value)) != nil {
		return "", ok
	}
	return value, ok
}

var (
	anyReference = regexp.MustCompile(`\$\{?(\w+)`)
	replaceAll   = regexp.MustCompile(`\$\{(\w+)//`)
)

// checkGrowth refuses a word in which ${NAME//pattern/replacement} could exceed the limit in one
// step, as it repeats the replacement for each match.
func checkGrowth(word string, v variables) error {
	replacements := replaceAll.FindAllStringSubmatch(word, -1)
	if replacements == nil {
		return nil
	}
	size := int64(len(word))
	for _, match := range anyReference.FindAllStringSubmatch(replaceAll.ReplaceAllString(word, ""), -1) {
		value, _ := v.get(match[1])
		size += int64(len(value))
	}
	for _, match := range replacements {
		value, _ := v.get(match[1])
		if size *= int64(len(value) + 1); size > 8*maxExpansion {
			return errTooLarge
		}
	}
	return nil
}

func (e *expander) expand(lex *shell.Lex, word string, v variables) (shell.ProcessWordResult, error) {
	if err := checkGrowth(word, v); err != nil {
		return shell.ProcessWordResult{}, err
	}
	result, err := lex.ProcessWordWithMatches(word, lookup{e, v})
	if err := e.spend(len(result.Result)); err != nil {
		return result, err
	}
	return result, err
}

// word expands variables and removes quotes.
func (e *expander) word(word string, v variables) (string, error) {
	result, err := e.expand(shell.NewLex(e.escape), word, v)
	return result.Result, err
}

// words is like word, and splits the result at unquoted white space.
func (e *expander) words(word string, v variables) ([]string, error) {
	result, err := e.expand(shell.NewLex(e.escape), word, v)
	return result.Words, err
}

// heredoc expands variables and keeps quotes.
func (e *expander) heredoc(text string, v variables) (string, error) {
	lex := shell.NewLex('\\')
	lex.SkipProcessQuotes = true
	result, err := e.expand(lex, text, v)
	return result.Result, err
}

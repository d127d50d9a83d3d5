// This file matches the patterns of .dockerignore, --exclude and --parents.

package buildcontext

import (
	"fmt"
	"path"
	"path/filepath"
	"strings"

	"github.com/moby/patternmatcher"
)

// newMatcher returns nil if there are no patterns.
func newMatcher(patterns []string) (*patternmatcher.PatternMatcher, error) {
	for _, pattern := range patterns { // a matcher reports some errors only when it first tries a pattern
		one, err := patternmatcher.New([]string{strings.TrimPrefix(pattern, "!")})
		if err == nil {
			_, err = one.MatchesOrParentMatches("a")
		}
		if err != nil {
			return nil, fmt.Errorf("pattern %.200q: %w", pattern, err)
		}
	}
	if len(patterns) == 0 {
		return nil, nil
	}
	return patternmatcher.New(patterns)
}

// matches reports whether m, which may be nil, matches a relative path or one of its parents.
func matches(m *patternmatcher.PatternMatcher, name string) bool {
	if m == nil || name == "." {
		return false
	}
	matched, _ := m.MatchesOrParentMatches(name) // newMatcher has tried each pattern
	return matched
}

// hasExceptionIn reports whether a "!" pattern could match something in the directory.
func hasExceptionIn(m *patternmatcher.PatternMatcher, dir string) bool {
	for _, pattern := range m.Patterns() {
		if pattern.Exclusion() && canMatchIn(slashPath(pattern.String()), dir) {
			return true
		}
	}
	return false
}

// canMatchIn reports whether a pattern could match something in the directory.
func canMatchIn(pattern, dir string) bool {
	wanted := strings.Split(pattern, "/")
	for i, element := range strings.Split(dir, "/") {
		if i == len(wanted) || strings.Contains(wanted[i], "**") {
			return true
		}
		if ok, err := path.Match(wanted[i], element); !ok && err == nil {
			return false
		}
	}
	return true
}

func hasWildcard(pattern string) bool {
	for i := 0; i < len(pattern); i++ {
		switch pattern[i] {
		case '\\':
			i++
		case '*', '?', '[':
			return true
		}
	}
	return false
}

func slashPath(name string) string { return filepath.ToSlash(name) }

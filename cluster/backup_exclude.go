// This file matches the paths that a backup policy excludes.

package cluster

import (
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ExcludePatterns select the paths of a volume that its backups leave out. Each pattern is relative
// to the volume's root, and has the syntax of [path.Match]. The element "**" matches any number of
// directories. The methods accept a nil pointer, which excludes nothing.
type ExcludePatterns []string

// The limits of ExcludePatterns.
const (
	maxExcludePatterns = 64
	maxExcludeLength   = 256 // bytes
)

// NewExcludePatterns returns nil if there are no patterns.
func NewExcludePatterns(patterns []string) *ExcludePatterns {
	if len(patterns) == 0 {
		return nil
	}
	e := ExcludePatterns(slices.Clone(patterns))
	return &e
}

// List returns the patterns. The caller must not modify them.
func (e *ExcludePatterns) List() []string {
	if e == nil {
		return nil
	}
	return *e
}

// Matches reports whether a pattern matches the path, or a directory above it. name is a clean path
// with slashes, relative to the volume's root. The root itself, "." or "", never matches.
func (e *ExcludePatterns) Matches(name string) bool {
	if len(e.List()) == 0 || name == "" || name == "." {
		return false
	}
	elements := strings.Split(name, "/")
	return slices.ContainsFunc(*e, func(pattern string) bool {
		return matchesPrefix(splitPattern(pattern), elements)
	})
}

func splitPattern(pattern string) []string {
	return strings.Split(strings.TrimSuffix(pattern, "/"), "/")
}

// matchesPrefix reports whether the pattern matches the first elements of a path. A final "**" needs
// one element, so that "cache/**" keeps the directory itself.
func matchesPrefix(pattern, elements []string) bool {
	var afterStars, retryAt []string // where to resume if the latest "**" must match one more element
	for len(pattern) > 0 && len(elements) > 0 {
		matched, _ := path.Match(pattern[0], elements[0]) // an invalid pattern matches nothing
		switch {
		case pattern[0] == "**":
			pattern = pattern[1:]
			afterStars, retryAt = pattern, elements[1:]
		case matched:
			pattern, elements = pattern[1:], elements[1:]
		case len(retryAt) == 0:
			return false
		default:
			pattern, elements, retryAt = afterStars, retryAt, retryAt[1:]
		}
	}
	return len(pattern) == 0
}

func (e *ExcludePatterns) validate() error {
	if n := len(e.List()); n > maxExcludePatterns {
		return Errorf(CodeInvalid, "there are %d exclude patterns, the limit is %d: combine them with wildcards",
			n, maxExcludePatterns)
	}
	for _, pattern := range e.List() {
		if problem := excludeProblem(pattern); problem != "" {
			return Errorf(CodeInvalid, "the exclude pattern %.100q %s", pattern, problem)
		}
	}
	return nil
}

// excludeProblem returns what is wrong with a pattern, or "".
func excludeProblem(pattern string) string {
	elements := splitPattern(pattern)
	hasElement := func(test func(string) bool) bool { return slices.ContainsFunc(elements, test) }
	switch {
	case len(pattern) > maxExcludeLength:
		return "is longer than 256 bytes: shorten it with wildcards"
	case !utf8.ValidString(pattern) || strings.ContainsFunc(pattern, unicode.IsControl):
		return "has a control character or is not UTF-8: match that character with ?"
	case strings.TrimSpace(pattern) != pattern:
		return "starts or ends with a space: remove it, or write [ ] for the character"
	case strings.HasPrefix(pattern, "!"):
		return `starts with !, but exceptions are not supported: remove it, or write \! for the character`
	case hasElement(func(e string) bool { return e == "" || e == "." || e == ".." }):
		return `is not a plain relative path: write it from the volume's root, such as "cache" or "logs/*.gz"`
	case hasElement(func(e string) bool { _, err := path.Match(e, ""); return err != nil }):
		return `is malformed: close each [, or write \[ for the character`
	case hasElement(func(e string) bool { return e != "**" && strings.Contains(e, "**") }):
		return `has ** inside a name: use it between slashes, as in "**/*.log"`
	case strings.Trim(pattern, "*/") == "":
		return "has only wildcards, and would leave the backups without data: add a name"
	}
	return ""
}

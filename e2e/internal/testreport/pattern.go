package testreport

import (
	"regexp"
	"slices"
	"strings"
)

// Pattern is the value of `go test -run` or `-skip`: alternatives separated by "|", each with one
// regular expression per level of subtests, separated by "/".
type Pattern string

// Unmatched returns the alternatives that match none of the test names. `go test` ignores those.
// It also checks each choice of a group such as "Test(A|B)".
func (p Pattern) Unmatched(names []string) []string {
	var unmatched []string
	for _, alternative := range splitPattern(string(p), '|') {
		for _, choice := range expandGroups(alternative) {
			levels := splitPattern(choice, '/')
			matches := func(name string) bool {
				rest, ok := matchLevels(levels, name)
				return ok && len(rest) == 0
			}
			if !slices.ContainsFunc(names, matches) {
				unmatched = append(unmatched, choice)
			}
		}
	}
	return unmatched
}

// Below returns the pattern for the subtests of the named test, or "" if p treats them all alike.
func (p Pattern) Below(name string) Pattern {
	var below []string
	for _, alternative := range splitPattern(string(p), '|') {
		rest, ok := matchLevels(splitPattern(alternative, '/'), name)
		if ok && len(rest) == 0 {
			return ""
		}
		if ok {
			below = append(below, strings.Join(rest, "/"))
		}
	}
	return Pattern(strings.Join(below, "|"))
}

// matchLevels reports whether the levels match those of the name, and returns the deeper levels.
func matchLevels(levels []string, name string) (rest []string, ok bool) {
	parts := strings.Split(name, "/")
	depth := min(len(levels), len(parts))
	for i, level := range levels[:depth] {
		if ok, _ := regexp.MatchString(strings.ReplaceAll(level, " ", "_"), parts[i]); !ok {
			return nil, false // `go test` itself reports an invalid expression
		}
	}
	return levels[depth:], true
}

// splitPattern splits at each separator that is not escaped, in parentheses or in brackets.
func splitPattern(pattern string, separator byte) []string {
	var parts []string
	start, depth, inClass := 0, 0, false
	for i := 0; i < len(pattern); i++ {
		switch c := pattern[i]; {
		case c == '\\':
			i++
		case inClass || c == '[':
			inClass = c != ']'
		case c == '(':
			depth++
		case c == ')':
			depth--
		case c == separator && depth == 0:
			parts, start = append(parts, pattern[start:i]), i+1
		}
	}
	return append(parts, pattern[start:])
}

// simpleGroup matches a group of choices that is not repeated and has only words and wildcards.
var simpleGroup = regexp.MustCompile(`\(([\w .*-]*\|[\w .*|-]*)\)(?:$|[\w$/.])`)

// expandGroups returns a copy of the pattern for each choice of each simple group.
func expandGroups(pattern string) []string {
	var all []string
	for _, at := range simpleGroup.FindAllStringSubmatchIndex(pattern, -1) {
		for choice := range strings.SplitSeq(pattern[at[2]:at[3]], "|") {
			all = append(all, pattern[:at[2]]+choice+pattern[at[3]:])
		}
	}
	if all == nil {
		return []string{pattern}
	}
	return all
}

// RunPattern returns the value of the last -run flag in the arguments of `go test` or a test binary.
func RunPattern(args []string) (p Pattern) {
	for i, arg := range args {
		name, value, inline := strings.Cut(arg, "=")
		if !slices.Contains([]string{"-run", "--run", "-test.run", "--test.run"}, name) {
			continue
		}
		if !inline && i+1 < len(args) {
			value = args[i+1]
		}
		p = Pattern(value)
	}
	return p
}

// Package routeurl finds the addresses that a browser can open in an ingress rule.
package routeurl

import (
	"strings"

	"github.com/cluster/cluster/internal/text/lazy"
)

var (
	hostMatcher = lazy.Regexp("\\bHost\\(`([a-zA-Z0-9.-]+)`\\)")
	pathMatcher = lazy.Regexp("\\bPath(?:Prefix)?\\(`(/[^`]*)`\\)")
)

// Target is a host, and a path or "".
type Target struct{ Host, Path string }

// Targets returns one target for each host of each alternative of a rule. A rule with a negation has none.
func Targets(rule string) (all []Target) {
	depth, begin := 0, 0
	for i := 0; i <= len(rule) && !strings.Contains(rule, "!"); i++ {
		switch {
		case i == len(rule) || depth == 0 && strings.HasPrefix(rule[i:], "||"):
			path := ""
			if found := pathMatcher().FindStringSubmatch(rule[begin:i]); found != nil {
				path = found[1]
			}
			for _, host := range hostMatcher().FindAllStringSubmatch(rule[begin:i], -1) {
				all = append(all, Target{host[1], path})
			}
			begin = i
		case rule[i] == '(':
			depth++
		case rule[i] == ')':
			depth--
		}
	}
	return all
}

// Package lazy defers the initialization of package variables. Every process of the binary would
// otherwise pay for it, including idle agents.
package lazy

import (
	"regexp"
	"sync"
)

// Regexp compiles a regular expression on first use, and panics then if it is invalid. A pattern with
// a counted repetition can take several hundred kilobytes.
func Regexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

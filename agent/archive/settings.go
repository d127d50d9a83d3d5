// This file reads the settings of a bucket from an env file.

package archive

import (
	"fmt"
	"os"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/lazy"
)

// Settings reads a file of NAME=VALUE lines and returns a lookup function for Open. Names that are
// not in the file are passed to fallback.
func Settings(file string, fallback func(string) string) (func(string) string, error) {
	if file == "" {
		return fallback, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read bucket settings: %w", err)
	}
	return ParseSettings(text, fallback), nil
}

// assignmentPattern matches a line's first name and value, and the assignments after them. A value
// must not include those, because errors quote the access key ID.
var assignmentPattern = lazy.Regexp(`^(?:export\s+)?(\w+)\s*[=:](\s*".*?"|\s*'.*?'|.*?)` +
	`(?:\s+#.*|;?\s+((?:export\s+)?AWS_\w+=.*))?$`)

// ParseSettings is like [Settings], for the content of a file. Unlike in a Compose .env file, "$" and
// "\" are literal.
func ParseSettings(text []byte, fallback func(string) string) func(string) string {
	if decoded, err := cluster.Text(text); err == nil { // a legacy encoding usually affects only comments
		text = decoded
	}
	all := map[string]string{}
	for line := range strings.Lines(string(text)) {
		match := assignmentPattern().FindStringSubmatch
		for found := match(strings.TrimSpace(line)); found != nil; found = match(found[3]) {
			all[strings.ToUpper(found[1])] = strings.Trim(strings.TrimSpace(found[2]), `"'`)
		}
	}
	return func(name string) string {
		if value, ok := all[name]; ok {
			return value
		}
		return fallback(name)
	}
}

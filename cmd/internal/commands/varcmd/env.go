package varcmd

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/commands/varcmd/dotenv"
)

// parseEnv returns the items of an env file, and warnings about entries that were probably meant
// differently. Neither errors nor warnings show values.
func parseEnv(text string) (items map[string]string, warnings []string, err error) {
	if strings.HasSuffix(text, "\r") && !strings.Contains(text, "\n") { // classic Mac OS line endings
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	entries, err := dotenv.Parse(text, nil)
	if err != nil {
		return nil, nil, err
	}
	items, lines, warnedOfYAML := map[string]string{}, map[string]int{}, false
	for i, e := range entries {
		if isYAMLStructure(e, entries[i+1:]) {
			return nil, nil, fmt.Errorf("line %d: nested and multi-line YAML is not supported: convert the file to KEY=VALUE lines", e.Line)
		}
		if !e.Quoted && strings.HasPrefix(e.Value, "-----BEGIN ") && !strings.Contains(e.Value, "-----END ") {
			// The lines that follow would become keys, which are printed.
			return nil, nil, fmt.Errorf("line %d: %s starts a PEM block without quotes: put the whole value in double quotes", e.Line, cli.TruncateInput(e.Key))
		}
		warn := func(what string) {
			warnings = append(warnings, fmt.Sprintf("line %d: %s %s", e.Line, cli.TruncateInput(e.Key), what))
		}
		if e.Colon && !warnedOfYAML {
			warnedOfYAML = true
			warn("is written like YAML, but the file is parsed as an env file")
		}
		if earlier := lines[e.Key]; earlier > 0 {
			warn(fmt.Sprintf("overrides the value on line %d", earlier))
		}
		if !e.Quoted && strings.HasPrefix(e.Value, "# ") {
			warn(`has a value that starts with #, as in Compose: write "" before a comment for an empty value`)
		}
		if !e.Quoted && strings.Contains(e.Value, "\r") {
			warn("has a carriage return in its value: if that ends a line, save the file with LF line endings")
		}
		items[e.Key], lines[e.Key] = e.Value, e.Line
	}
	return items, warnings, nil
}

var yamlBlockScalar = regexp.MustCompile(`^[|>][-+1-9]{0,2}$`)

// isYAMLStructure reports whether an entry starts a YAML mapping or block scalar, which the env
// syntax would flatten.
func isYAMLStructure(e dotenv.Entry, following []dotenv.Entry) bool {
	if !e.Colon || e.Quoted {
		return false
	}
	nested := len(following) > 0 && following[0].Colon && following[0].Indent > e.Indent
	return nested || yamlBlockScalar.MatchString(e.Value)
}

// This file expands references to inherited environment variables.

package driver

import (
	"regexp"
	"slices"
	"strings"
)

var envReference = regexp.MustCompile(`\$\{\w+\}`)

// ExpandEnv returns the value of the task's variable name, with each ${NAME} replaced by its value
// in inherited, if present. This lets a job extend a host variable, as in PATH =
// "/opt/bin:${PATH}". Text from secrets or dispatch metadata is never expanded.
func (t Task) ExpandEnv(name string, inherited map[string]string) string {
	value := t.Env[name]
	var expanded strings.Builder
	copied := 0
	for _, at := range envReference.FindAllStringIndex(value, -1) {
		replacement, found := inherited[value[at[0]+len("${"):at[1]-len("}")]]
		if _, data := slices.BinarySearch(t.Verbatim[name], at[0]); found && !data {
			expanded.WriteString(value[copied:at[0]] + replacement)
			copied = at[1]
		}
	}
	return expanded.String() + value[copied:]
}

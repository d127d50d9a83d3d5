package driver

import (
	"regexp"
	"slices"
	"strings"
)

var envReference = regexp.MustCompile(`\$\{\w+\}`)

// ExpandEnv returns the value of the task's variable with each ${NAME} replaced that inherited has.
// This is for jobs that extend a variable of the host, as in PATH = "/opt/bin:${PATH}". Text that
// came from a secret or from dispatch metadata is never replaced.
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

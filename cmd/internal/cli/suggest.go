// This file suggests corrections for unknown commands and flags.

package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/agext/levenshtein"

	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

// Equivalents maps commands that users know from Docker, Compose, Kubernetes or Nomad, and that do
// not exist here, to the command that does the same. Keys and values omit the leading "cluster".
var Equivalents = map[string]string{
	"deploy": "up", "apply": "up",
	"job deploy": "job run FILE", "job apply": "job run FILE", "job create": "job run FILE", "job update": "job run FILE",

	"rm": "down NAME", "delete": "down NAME",
	"job delete": "job stop -purge JOB", "job rm": "job stop -purge JOB", "job remove": "job stop -purge JOB", "job purge": "job stop -purge JOB",

	"revert": "rollback NAME", "undo": "rollback NAME", "job rollback": "job revert JOB VERSION",
	"job undo": "job revert JOB VERSION", "deployment rollback": "job revert JOB VERSION",
	"deployment revert": "job revert JOB VERSION", "deployment undo": "job revert JOB VERSION",

	"ls": "ps", "describe": "why NAME", "scale": "job scale JOB COUNT",
	"build": "image build -t IMAGE .", "push": "image push IMAGE", "images": "image list", "stats": "top", "audit": "access log",

	"secret": "var", "secrets": "var", "variable": "var", "variables": "var",

	"whoami": "acl token self",
	"cordon": "node eligibility -disable NODE", "node cordon": "node eligibility -disable NODE",
	"uncordon": "node eligibility -enable NODE", "node uncordon": "node eligibility -enable NODE",
	"drain": "node drain -enable NODE",

	"allocs": "job allocs JOB", "alloc list": "job allocs JOB", "alloc ls": "job allocs JOB",
}

func unknownCommandError(parent string, commands []*Command, word string) error {
	typed := strings.TrimPrefix(parent+" "+word, "cluster ")
	if equivalent := Equivalents[typed]; equivalent != "" {
		return fmt.Errorf("unknown command %q for `%s`: use `cluster %s` instead", word, parent, equivalent)
	}
	if instead := composeAlternative(parent+" "+word, ""); instead != "" {
		return fmt.Errorf("`%s %s` is not supported: %s", parent, word, instead)
	}
	var names []string
	for _, c := range commands {
		if !c.Hidden {
			names = append(names, c.Names()...)
		}
	}
	if suggestion := ClosestMatch(word, names); suggestion != "" {
		return fmt.Errorf("unknown command %q for `%s`: did you mean `%[2]s %[3]s`? See `%[2]s -h`", TruncateInput(word), parent, suggestion)
	}
	return fmt.Errorf("unknown command %q for `%s`: see `%[2]s -h`", TruncateInput(word), parent)
}

func unknownFlagError(command string, flags []Flag, name string) error {
	if instead := composeAlternative(command, name); instead != "" && name != "" {
		return fmt.Errorf("flag -%s of `%s` is not supported, so nothing was done: %s", name, command, instead)
	}
	var names []string
	for _, f := range flags {
		names = append(names, f.Names()...)
	}
	if suggestion := ClosestMatch(name, names); suggestion != "" {
		return fmt.Errorf("unknown flag -%s for `%s`: did you mean -%s? See `%s -h`", TruncateInput(name), command, suggestion, command)
	}
	return fmt.Errorf("unknown flag -%s for `%s`: see `%s -h`", TruncateInput(name), command, command)
}

// TruncateInput shortens user input that is quoted in a message.
func TruncateInput(text string) string { return termfmt.Truncate(text, 40) }

// ClosestMatch returns the candidate that word is probably a typo of, or "" if none is close. Ties
// go to a candidate of the same length, because transpositions are more common than insertions and
// deletions, and then to the first in sorted order.
func ClosestMatch(word string, candidates []string) string {
	if len(word) > 40 {
		return ""
	}
	best, limit := "", 2*min(3, 1+len(word)/5)+1
	for _, c := range slices.Sorted(slices.Values(candidates)) {
		d := 2 * levenshtein.Distance(word, c, nil)
		if len(c) != len(word) {
			d++
		} else if d == 4 && isAnagram(word, c) { // a transposition counts as one edit
			d = 2
		}
		if d <= limit {
			best, limit = c, d-1
		}
	}
	return best
}

func isAnagram(a, b string) bool {
	one, other := []byte(a), []byte(b)
	slices.Sort(one)
	slices.Sort(other)
	return string(one) == string(other)
}

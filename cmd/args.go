// This file parses the command line and suggests corrections for unknown commands and flags.

package cmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/agext/levenshtein"
	"github.com/urfave/cli/v2"
)

// commandLine is the user's command line, reordered as the flag library requires.
type commandLine struct {
	path []*cli.Command // from the top-level command to the selected one; empty if none
	argv []string       // names, flags, "--", arguments
	help bool           // -h was given, or no runnable command was named
}

// parseCommandLine finds the command in args and moves its flags before its arguments. Flags can
// appear anywhere, with one dash or two, even before the command's name. "--" ends the flags, and
// "-" is an argument. Errors include a suggestion where possible.
func parseCommandLine(commands []*cli.Command, args []string) (commandLine, error) {
	var line commandLine
	var flags, arguments []string
	subcommands := commands // candidates for the next word; nil once the command is complete
	for i := 0; i < len(args); i++ {
		word := args[i]
		switch {
		case word == "--":
			arguments = append(arguments, args[i+1:]...)
			i = len(args)
		case len(word) > 1 && word[0] == '-':
			if isHelpFlag(word) {
				line.help = true
				continue
			}
			parsed, took, err := line.parseFlag(commands, args[i:])
			if err != nil {
				return line, err
			}
			flags, i = append(flags, parsed), i+took
		case subcommands != nil && len(line.path) == 0 && word == "help":
			line.help = true
		case subcommands != nil:
			command := findCommand(subcommands, word)
			if command == nil {
				return line, unknownCommandError(line.name(), subcommands, word)
			}
			line.path = append(line.path, command)
			subcommands = command.Subcommands
		default:
			arguments = append(arguments, word)
			if line.passesThrough(arguments) {
				arguments = append(arguments, args[i+1:]...)
				i = len(args)
			}
		}
	}
	if len(line.path) == 0 || line.path[len(line.path)-1].Action == nil {
		line.help = true
		return line, nil
	}
	for _, c := range line.path {
		line.argv = append(line.argv, c.Name)
	}
	line.argv = append(append(append(line.argv, flags...), "--"), arguments...)
	return line, line.checkFlags(flags)
}

// passesThrough reports whether the words after these arguments are another command line, whose flags
// are not ours. As in Docker Compose, that line starts right after a service's name.
func (l commandLine) passesThrough(arguments []string) bool {
	usage := l.path[len(l.path)-1].ArgsUsage
	if l.path[0].Name == composeCommandName {
		return strings.Contains(usage, trailingCommandArgs)
	}
	return strings.HasSuffix(usage, trailingCommandArgs) && len(arguments) > 1 && !strings.Contains(arguments[len(arguments)-1], "=")
}

func isHelpFlag(word string) bool {
	return slices.Contains([]string{"-h", "-help", "--h", "--help"}, word)
}

// name returns the full command name, such as "cluster job run".
func (l commandLine) name() string {
	name := "cluster"
	for _, c := range l.path {
		name += " " + c.Name
	}
	return name
}

// aliases returns the command's other names, in the same form as name.
func (l commandLine) aliases() (names []string) {
	if len(l.path) == 0 {
		return nil
	}
	last := len(l.path) - 1
	for _, other := range l.path[last].Aliases {
		names = append(names, commandLine{path: l.path[:last]}.name()+" "+other)
	}
	return names
}

// parseFlag parses the flag at the start of args into one word, "-name" or "-name=value". took is
// the number of additional words consumed.
func (l commandLine) parseFlag(commands []*cli.Command, args []string) (word string, took int, err error) {
	name, value, hasValue := strings.Cut(strings.TrimPrefix(args[0][1:], "-"), "=")
	if name == "f" && len(l.path) == 1 && l.path[0].Name == composeCommandName { // after `logs`, it is -follow
		name = "file"
	}
	known := l.allowedFlags(commands)
	f := findFlag(known, name)
	if f == nil {
		return "", 0, unknownFlagError(l.name(), known, name)
	}
	switch {
	case hasValue && takesOptionalCount(f) && !isLineCount(value):
		return "", 0, fmt.Errorf("read flag -%s of `%s`: %q is not a number of lines", name, l.name(), truncateInput(value))
	case hasValue:
		return "-" + name + "=" + value, 0, nil
	case takesOptionalCount(f):
		if len(args) > 1 && isLineCount(args[1]) {
			return "-" + name + "=" + args[1], 1, nil
		}
		return "-" + name, 0, nil
	case !takesValue(f):
		return "-" + name, 0, nil
	case len(args) == 1:
		return "", 0, fmt.Errorf("read flag -%s of `%s`: a value is required: -%s=VALUE", name, l.name(), name)
	}
	if name == "job" && len(args[1]) > 1 && args[1][0] == '-' && len(l.path) > 0 && l.path[len(l.path)-1].Name == "logs" {
		return "-" + name + "=" + jobInFirstArg, 0, nil
	}
	return "-" + name + "=" + args[1], 1, nil
}

// jobInFirstArg is the value of -job in the logs commands when another flag follows it. As in
// Nomad, the job ID is then the first argument.
const jobInFirstArg = "-"

// checkFlags rejects flags that preceded the command's name but that the command does not have.
func (l commandLine) checkFlags(flags []string) error {
	if l.help {
		return nil
	}
	known := l.path[len(l.path)-1].Flags
	for _, word := range flags {
		name, _, _ := strings.Cut(word[1:], "=")
		if findFlag(known, name) == nil {
			return unknownFlagError(l.name(), known, name)
		}
	}
	return nil
}

// allowedFlags returns the flags of the command and of the subcommands that may still be named.
func (l commandLine) allowedFlags(commands []*cli.Command) []cli.Flag {
	var all []cli.Flag
	if len(l.path) > 0 {
		last := l.path[len(l.path)-1]
		all, commands = slices.Clone(last.Flags), last.Subcommands
	}
	for _, c := range commands {
		all = append(all, c.Flags...)
		for _, sub := range c.Subcommands {
			all = append(all, sub.Flags...)
		}
	}
	return all
}

func findCommand(commands []*cli.Command, name string) *cli.Command {
	for _, c := range commands {
		if c.HasName(name) {
			return c
		}
	}
	return nil
}

func findFlag(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

func takesValue(f cli.Flag) bool {
	documented, ok := f.(cli.DocGenerationFlag)
	return ok && documented.TakesValue()
}

// lineCountValue is the value of a flag such as -tail, whose number is optional.
type lineCountValue struct {
	isSet        bool
	defaultCount int
	n            int
}

// Set parses a number, or "true", which the flag library passes for a flag without a value.
func (c *lineCountValue) Set(text string) error {
	c.isSet, c.n = true, c.defaultCount
	if text == "true" {
		return nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		return fmt.Errorf("expected a number of lines")
	}
	c.n = n
	return nil
}

// String returns the number, or "" if the flag is not set.
func (c *lineCountValue) String() string {
	if c == nil || !c.isSet {
		return ""
	}
	return strconv.Itoa(c.n)
}

// Get returns the same value as String.
func (c *lineCountValue) Get() any { return c.String() }

// IsBoolFlag tells the flag library that the value is optional.
func (c *lineCountValue) IsBoolFlag() bool { return true }

func takesOptionalCount(f cli.Flag) bool {
	generic, ok := f.(*cli.GenericFlag)
	if !ok {
		return false
	}
	_, ok = generic.Value.(*lineCountValue)
	return ok
}

// isLineCount distinguishes a line count from an ID that consists only of digits. Short IDs have
// eight characters.
func isLineCount(word string) bool {
	if len(word) >= 8 {
		return false
	}
	_, err := strconv.ParseUint(word, 10, 32)
	return err == nil
}

// equivalents maps commands that users know from Docker, Compose, Kubernetes or Nomad, and that do
// not exist here, to the command that does the same. Keys and values omit the leading "cluster".
var equivalents = map[string]string{
	"up": "job run FILE", "deploy": "job run FILE", "apply": "job run FILE",
	"job deploy": "job run FILE", "job apply": "job run FILE", "job create": "job run FILE", "job update": "job run FILE",

	"down": "job stop -purge JOB", "rm": "job stop -purge JOB", "delete": "job stop -purge JOB",
	"job delete": "job stop -purge JOB", "job rm": "job stop -purge JOB", "job remove": "job stop -purge JOB", "job purge": "job stop -purge JOB",

	"rollback": "job revert JOB VERSION", "revert": "job revert JOB VERSION", "job rollback": "job revert JOB VERSION",
	"job undo": "job revert JOB VERSION", "deployment rollback": "job revert JOB VERSION",
	"deployment revert": "job revert JOB VERSION", "deployment undo": "job revert JOB VERSION",

	"ps": "job status", "ls": "job status", "start": "job start JOB", "restart": "job restart JOB", "scale": "job scale JOB COUNT",
	"build": "image build -t IMAGE .", "push": "image push IMAGE", "images": "image list", "stats": "top", "audit": "access log",

	"secret": "var", "secrets": "var", "variable": "var", "variables": "var",

	"whoami": "acl token self",
	"cordon": "node eligibility -disable NODE", "node cordon": "node eligibility -disable NODE",
	"uncordon": "node eligibility -enable NODE", "node uncordon": "node eligibility -enable NODE",
	"drain": "node drain -enable NODE",

	"allocs": "job allocs JOB", "alloc list": "job allocs JOB", "alloc ls": "job allocs JOB",
}

func unknownCommandError(parent string, commands []*cli.Command, word string) error {
	if equivalent := equivalents[strings.TrimPrefix(parent+" "+word, "cluster ")]; equivalent != "" {
		return fmt.Errorf("unknown command %q for `%s`: use `cluster %s` instead", word, parent, equivalent)
	}
	var names []string
	for _, c := range commands {
		if !c.Hidden {
			names = append(names, c.Names()...)
		}
	}
	if suggestion := closestMatch(word, names); suggestion != "" {
		return fmt.Errorf("unknown command %q for `%s`: did you mean `%[2]s %[3]s`? See `%[2]s -h`", truncateInput(word), parent, suggestion)
	}
	return fmt.Errorf("unknown command %q for `%s`: see `%[2]s -h`", truncateInput(word), parent)
}

func unknownFlagError(command string, flags []cli.Flag, name string) error {
	var names []string
	for _, f := range flags {
		names = append(names, f.Names()...)
	}
	if suggestion := closestMatch(name, names); suggestion != "" {
		return fmt.Errorf("unknown flag -%s for `%s`: did you mean -%s? See `%s -h`", truncateInput(name), command, suggestion, command)
	}
	return fmt.Errorf("unknown flag -%s for `%s`: see `%s -h`", truncateInput(name), command, command)
}

// truncateInput shortens user input that is quoted in a message.
func truncateInput(text string) string {
	if runes := []rune(text); len(runes) > 40 {
		return string(runes[:40]) + "…"
	}
	return text
}

// closestMatch returns the candidate that word is probably a typo of, or "" if none is close. Ties
// go to a candidate of the same length, because transpositions are more common than insertions and
// deletions, and then to the first in sorted order.
func closestMatch(word string, candidates []string) string {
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

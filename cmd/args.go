package cmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/agext/levenshtein"
	"github.com/urfave/cli/v2"
)

// commandLine is what a user typed, sorted into the order that the flag library wants.
type commandLine struct {
	path []*cli.Command // from the top to the command named; empty for none
	argv []string       // names, flags, "--", arguments
	help bool           // -h was among the flags, or no command that does something was named
}

// parseCommandLine finds the command in args and moves its flags before its arguments. Flags may stand anywhere, with one dash
// or two, and before the command's name too where all commands have them; "--" ends them, "-" is an argument.
// Its errors name what was probably meant.
func parseCommandLine(commands []*cli.Command, args []string) (commandLine, error) {
	var line commandLine
	var flags, arguments []string
	subcommands := commands // what the next word may name; nil once a command is complete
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
			if last := line.path[len(line.path)-1]; strings.HasSuffix(last.ArgsUsage, trailingCommandArgs) && len(arguments) > 1 && !strings.Contains(word, "=") {
				arguments = append(arguments, args[i+1:]...)
				i = len(args)
			}
		}
	}
	if subcommands != nil {
		line.help = true
		return line, nil
	}
	for _, c := range line.path {
		line.argv = append(line.argv, c.Name)
	}
	line.argv = append(append(append(line.argv, flags...), "--"), arguments...)
	return line, line.checkFlags(flags)
}

func isHelpFlag(word string) bool {
	return slices.Contains([]string{"-h", "-help", "--h", "--help"}, word)
}

// name is the part of the command line that names the command: "cluster job run".
func (l commandLine) name() string {
	name := "cluster"
	for _, c := range l.path {
		name += " " + c.Name
	}
	return name
}

// aliases are what else the command may be called, each as name has it.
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

// parseFlag reads the flag that args begin with, and reports in took how many further words belong to it.
// The result is one word, "-name" or "-name=value".
func (l commandLine) parseFlag(commands []*cli.Command, args []string) (word string, took int, err error) {
	name, value, hasValue := strings.Cut(strings.TrimPrefix(args[0][1:], "-"), "=")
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

// jobInFirstArg is the value of -job, of the commands that print what a task wrote, where another flag stands behind it: as with Nomad's, the job's ID is
// the first argument then.
const jobInFirstArg = "-"

// checkFlags refuses flags that stood before the command's name and that the command does not have.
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

// allowedFlags lists what may stand here: the flags of the command, those of all commands before one is named.
func (l commandLine) allowedFlags(commands []*cli.Command) []cli.Flag {
	if len(l.path) > 0 {
		if last := l.path[len(l.path)-1]; len(last.Subcommands) == 0 {
			return last.Flags
		}
		commands = l.path[len(l.path)-1].Subcommands
	}
	var all []cli.Flag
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

// lineCountValue is the value of a flag such as -tail: given without a number it means a default.
type lineCountValue struct {
	isSet        bool
	defaultCount int
	n            int
}

// Set reads a number, or "true", which the flag library says for a flag without a value.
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

// String is the number, "" while the flag was not given.
func (c *lineCountValue) String() string {
	if c == nil || !c.isSet {
		return ""
	}
	return strconv.Itoa(c.n)
}

// Get is the number as String has it.
func (c *lineCountValue) Get() any { return c.String() }

// IsBoolFlag tells the flag library that the value may be left out.
func (c *lineCountValue) IsBoolFlag() bool { return true }

func takesOptionalCount(f cli.Flag) bool {
	generic, ok := f.(*cli.GenericFlag)
	if !ok {
		return false
	}
	_, ok = generic.Value.(*lineCountValue)
	return ok
}

// isLineCount tells a number of lines from an ID that happens to be made of digits: IDs are shown with eight characters.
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
	"push": "image push IMAGE", "images": "image list", "stats": "top", "audit": "access log",

	"secret": "var", "secrets": "var", "variable": "var", "variables": "var",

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

// truncateInput bounds what a message repeats of the user's input.
func truncateInput(text string) string {
	if runes := []rune(text); len(runes) > 40 {
		return string(runes[:40]) + "…"
	}
	return text
}

// closestMatch is the candidate that word was probably meant to be, "" if none is near. Ties go to one as long as the word, since letters
// change places more often than they come and go, and then to the first in order.
func closestMatch(word string, candidates []string) string {
	if len(word) > 40 {
		return ""
	}
	best, limit := "", 2*min(3, 1+len(word)/5)+1
	for _, c := range slices.Sorted(slices.Values(candidates)) {
		d := 2 * levenshtein.Distance(word, c, nil)
		if len(c) != len(word) {
			d++
		} else if d == 4 && isAnagram(word, c) { // two that changed places are one mistake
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

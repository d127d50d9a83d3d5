// This file parses the command line.

package cli

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	urfave "github.com/urfave/cli/v2"
)

// CommandLine is the user's command line, reordered as the flag library requires.
type CommandLine struct {
	Path []*Command // from the top-level command to the selected one; empty if none
	Argv []string   // names, flags, "--", arguments
	Help bool       // -h was given, or no runnable command was named
	All  bool       // the top-level help lists all commands
}

// ParseCommandLine finds the command in args and moves its flags before its arguments. Flags can
// appear anywhere, with one dash or two, even before the command's name. "--" ends the flags, and
// "-" is an argument. Errors include a suggestion where possible.
func ParseCommandLine(commands []*Command, args []string) (CommandLine, error) {
	var line CommandLine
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
				line.Help = true
				continue
			}
			if len(line.Path) == 0 && strings.TrimLeft(word, "-") == "all" && !slices.ContainsFunc(args, isCommandWord) {
				line.All = true
				continue
			}
			if grouped := line.groupedFlags(word); grouped != nil {
				flags = append(flags, grouped...)
				continue
			}
			parsed, took, err := line.parseFlag(commands, args[i:])
			if err != nil {
				return line, err
			}
			flags, i = append(flags, parsed), i+took
		case subcommands != nil && len(line.Path) == 0 && word == "help":
			line.Help = true
		case subcommands != nil:
			command := FindCommand(subcommands, word)
			if command == nil {
				return line, unknownCommandError(line.Name(), subcommands, word)
			}
			line.Path = append(line.Path, command)
			subcommands = command.Subcommands
		default:
			arguments = append(arguments, word)
			if line.passesThrough(arguments) {
				arguments = append(arguments, args[i+1:]...)
				i = len(args)
			}
		}
	}
	if len(line.Path) == 0 || line.Path[len(line.Path)-1].Action == nil {
		line.Help = true
		return line, nil
	}
	for _, c := range line.Path {
		line.Argv = append(line.Argv, c.Name)
	}
	if line.hasShortFlags() {
		flags = line.withLongNames(flags)
	}
	line.Argv = append(append(append(line.Argv, flags...), "--"), arguments...)
	return line, line.checkFlags(flags)
}

// passesThrough reports whether the words after these arguments are another command line, whose flags
// are not ours. As in Docker Compose, that line starts right after a service's name.
func (l CommandLine) passesThrough(arguments []string) bool {
	usage := l.Path[len(l.Path)-1].ArgsUsage
	if l.Path[0].Name == ComposeCommandName {
		return strings.Contains(usage, TrailingCommandArgs)
	}
	return strings.HasSuffix(usage, TrailingCommandArgs) && len(arguments) > 1 && !strings.Contains(arguments[len(arguments)-1], "=")
}

// hasShortFlags reports whether the command has the one-letter flags of Docker Compose or kubectl.
func (l CommandLine) hasShortFlags() bool {
	return l.Path[0].Name == ComposeCommandName || l.Path[0].Name == KubeCommandName
}

// withLongNames replaces the aliases in parsed flags, because the flag library refuses -e A --env B.
func (l CommandLine) withLongNames(flags []string) (renamed []string) {
	for _, word := range flags {
		name, _, _ := strings.Cut(word[1:], "=")
		if f := FindFlag(l.Path[len(l.Path)-1].Flags, name); f != nil {
			word = "-" + f.Names()[0] + word[1+len(name):]
		}
		renamed = append(renamed, word)
	}
	return renamed
}

// groupedFlags splits a word such as -aq into the boolean flags of a Compose or kube command. It returns nil
// for any other word.
func (l CommandLine) groupedFlags(word string) (flags []string) {
	if len(l.Path) != 2 || !l.hasShortFlags() || FindFlag(l.Path[1].Flags, word[1:]) != nil {
		return nil
	}
	for _, letter := range word[1:] {
		if f := FindFlag(l.Path[1].Flags, string(letter)); f == nil || TakesValue(f) {
			return nil
		}
		flags = append(flags, "-"+string(letter))
	}
	return flags
}

func isCommandWord(word string) bool { return word != "help" && !strings.HasPrefix(word, "-") }

func isHelpFlag(word string) bool {
	return slices.Contains([]string{"-h", "-help", "--h", "--help"}, word)
}

// Name returns the full command name, such as "cluster job run".
func (l CommandLine) Name() string {
	name := "cluster"
	for _, c := range l.Path {
		name += " " + c.Name
	}
	return name
}

// Aliases returns the command's other names, in the same form as name.
func (l CommandLine) Aliases() (names []string) {
	if len(l.Path) == 0 {
		return nil
	}
	last := len(l.Path) - 1
	for _, other := range l.Path[last].Aliases {
		names = append(names, CommandLine{Path: l.Path[:last]}.Name()+" "+other)
	}
	return names
}

// parseFlag parses the flag at the start of args into one word, "-name" or "-name=value". took is
// the number of additional words consumed.
func (l CommandLine) parseFlag(commands []*Command, args []string) (word string, took int, err error) {
	name, value, hasValue := strings.Cut(strings.TrimPrefix(args[0][1:], "-"), "=")
	if name == "f" && len(l.Path) == 1 && l.Path[0].Name == ComposeCommandName { // after `logs`, it is -follow
		name = "file"
	}
	known := l.AllowedFlags(commands)
	if name == "p" && l.Name() == "cluster compose run" { // no project name has a colon or a slash
		if next := slices.Concat(args[1:], []string{""})[0]; strings.ContainsAny(value, ":/") || !hasValue && strings.ContainsAny(next, ":/") {
			name = "publish"
		}
	}
	f := FindFlag(known, name)
	if len(l.Path) > 0 && l.Path[0].Name == KubeCommandName {
		if rest := args[0][2:]; f == nil && args[0][1] == 'o' && slices.Contains([]string{"yaml", "json", "wide", "name"}, rest) {
			f, name, value, hasValue = FindFlag(known, "o"), "o", rest, true
		}
		if name == "dry-run" && slices.Contains([]string{"client", "server", "none"}, value) {
			value = strconv.FormatBool(value != "none")
		}
	}
	if f == nil {
		return "", 0, unknownFlagError(l.Name(), known, name)
	}
	switch {
	case hasValue && TakesOptionalCount(f) && !isLineCount(value):
		return "", 0, fmt.Errorf("read flag -%s of `%s`: %q is not a number of lines", name, l.Name(), TruncateInput(value))
	case hasValue:
		return "-" + name + "=" + value, 0, nil
	case TakesOptionalCount(f):
		if len(args) > 1 && isLineCount(args[1]) {
			return "-" + name + "=" + args[1], 1, nil
		}
		return "-" + name, 0, nil
	case !TakesValue(f):
		return "-" + name, 0, nil
	case len(args) == 1:
		return "", 0, fmt.Errorf("read flag -%s of `%s`: a value is required: -%s=VALUE", name, l.Name(), name)
	}
	if name == "job" && len(args[1]) > 1 && args[1][0] == '-' && len(l.Path) > 0 && l.Path[len(l.Path)-1].Name == "logs" {
		return "-" + name + "=" + JobInFirstArg, 0, nil
	}
	return "-" + name + "=" + args[1], 1, nil
}

// JobInFirstArg is the value of -job in the logs commands when another flag follows it. As in
// Nomad, the job ID is then the first argument.
const JobInFirstArg = "-"

// checkFlags rejects flags that preceded the command's name but that the command does not have.
func (l CommandLine) checkFlags(flags []string) error {
	if l.Help {
		return nil
	}
	known := l.Path[len(l.Path)-1].Flags
	for _, word := range flags {
		name, _, _ := strings.Cut(word[1:], "=")
		if FindFlag(known, name) == nil {
			return unknownFlagError(l.Name(), known, name)
		}
	}
	return nil
}

// AllowedFlags returns the flags of the command and of the subcommands that may still be named.
func (l CommandLine) AllowedFlags(commands []*Command) []Flag {
	var all []Flag
	if len(l.Path) > 0 {
		last := l.Path[len(l.Path)-1]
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

// FindCommand returns the command with that name or alias, or nil.
func FindCommand(commands []*Command, name string) *Command {
	for _, c := range commands {
		if c.HasName(name) {
			return c
		}
	}
	return nil
}

// FindFlag returns the flag with that name or alias, or nil.
func FindFlag(flags []Flag, name string) Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

// TakesValue reports whether the flag has a value, unlike a boolean flag.
func TakesValue(f Flag) bool {
	documented, ok := f.(urfave.DocGenerationFlag)
	return ok && documented.TakesValue()
}

// LineCountValue is the value of a flag such as -tail, whose number is optional.
type LineCountValue struct {
	IsSet        bool
	DefaultCount int
	N            int
}

// Set parses a number, or "true", which the flag library passes for a flag without a value.
func (c *LineCountValue) Set(text string) error {
	c.IsSet, c.N = true, c.DefaultCount
	if text == "true" {
		return nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		return fmt.Errorf("expected a number of lines")
	}
	c.N = n
	return nil
}

// String returns the number, or "" if the flag is not set.
func (c *LineCountValue) String() string {
	if c == nil || !c.IsSet {
		return ""
	}
	return strconv.Itoa(c.N)
}

// Get returns the same value as String.
func (c *LineCountValue) Get() any { return c.String() }

// IsBoolFlag tells the flag library that the value is optional.
func (c *LineCountValue) IsBoolFlag() bool { return true }

// TakesOptionalCount reports whether the flag's value is a [LineCountValue].
func TakesOptionalCount(f Flag) bool {
	generic, ok := f.(*GenericFlag)
	if !ok {
		return false
	}
	_, ok = generic.Value.(*LineCountValue)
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

// ComposeCommandName names the command whose arguments are parsed by Docker Compose's rules.
const ComposeCommandName = "compose"

// KubeCommandName names the command whose flags are those of kubectl.
const KubeCommandName = "kube"

// TrailingCommandArgs ends the argument syntax of commands whose last arguments are another command
// line. Flags in that part are passed through.
const TrailingCommandArgs = "COMMAND…"

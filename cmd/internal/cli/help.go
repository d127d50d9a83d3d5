// This file prints the help of commands.

package cli

import (
	"strings"

	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

// help prints a command's description, usage, examples and flags, or the list of commands.
func (o *Output) help(app *urfave.App, groups []CommandGroup, l CommandLine) {
	commands := app.Commands
	usage, description, arguments := app.Usage, app.Description, "COMMAND [FLAGS] [ARGUMENTS]"
	var flags []Flag
	if len(l.Path) > 0 {
		c := l.Path[len(l.Path)-1]
		usage, description, commands, flags = c.Usage, c.Description, c.Subcommands, c.Flags
		if len(commands) == 0 {
			arguments = strings.TrimSpace("[FLAGS] " + c.ArgsUsage)
		} else if c.Action != nil {
			arguments = "[COMMAND] [FLAGS]"
		}
	}
	o.Line("%s\n\nUsage: %s %s", strings.ToUpper(usage[:1])+usage[1:]+".", l.Name(), arguments)
	for _, other := range l.Aliases() {
		o.Line("Also:  %s", other)
	}
	if description != "" {
		o.Line("\n%s", description)
	}
	if len(l.Path) == 0 {
		width := keyWidth(commandList(commands))
		for _, group := range groups {
			o.Columns(group.Title, commandList(group.Pick(commands)), width)
		}
	} else {
		o.Columns("Commands", commandList(commands), 0)
	}
	if len(commands) > 0 {
		o.Line("\nRun `%s COMMAND -h` for more information on a command.", l.Name())
	}
	o.Columns("Flags", FlagList(flags, ""), 0)
	o.Columns("General flags", FlagList(flags, generalFlagsCategory), 0)
}

// commandList returns the names and summaries of the visible commands.
func commandList(commands []*Command) []Pair {
	var list []Pair
	for _, c := range commands {
		if !c.Hidden {
			list = append(list, Pair{strings.Join(c.Names(), ", "), c.Usage})
		}
	}
	return list
}

// FlagList returns the syntax and descriptions of the visible flags of a category.
func FlagList(flags []Flag, category string) []Pair {
	var list []Pair
	for _, f := range flags {
		documented, ok := f.(urfave.DocGenerationFlag)
		if categorised, has := f.(urfave.CategorizableFlag); !ok || !has || categorised.GetCategory() != category {
			continue
		}
		if visible, ok := f.(urfave.VisibleFlag); ok && !visible.IsVisible() {
			continue
		}
		list = append(list, DescribeFlag(documented))
	}
	return list
}

// DescribeFlag returns a flag's syntax and description. The first word in backquotes of its usage
// names the value.
func DescribeFlag(f urfave.DocGenerationFlag) Pair {
	names, usage := "-"+strings.Join(f.Names(), ", -"), f.GetUsage()
	if before, rest, found := strings.Cut(usage, "`"); found {
		value, after, _ := strings.Cut(rest, "`")
		names, usage = names+" "+value, before+value+after
	}
	return Pair{names, usage}
}

// Columns prints a heading and an indented list, or nothing if the list is empty. The first column
// is at least minWidth wide.
func (o *Output) Columns(title string, list []Pair, minWidth int) {
	if len(list) == 0 {
		return
	}
	o.Heading(title)
	width := max(minWidth, keyWidth(list))
	for _, p := range list {
		o.Line("  %s  %s", termfmt.Pad(p.Key, width), p.Value)
	}
}

func keyWidth(list []Pair) int {
	width := 0
	for _, p := range list {
		width = max(width, len(p.Key))
	}
	return width
}

// CommandGroup is a list of commands under one heading of the help.
type CommandGroup struct {
	Title string
	Names []string
}

// Pick returns the group's commands from the top level of the tree, in the group's order.
func (g CommandGroup) Pick(commands []*Command) []*Command {
	var picked []*Command
	for _, name := range g.Names {
		picked = append(picked, FindCommand(commands, name))
	}
	return picked
}

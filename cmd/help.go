// This file prints the help of commands.

package cmd

import (
	"strings"

	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/urfave/cli/v2"
)

// help prints a command's description, usage, examples and flags, or the list of commands.
func (o *output) help(app *cli.App, l commandLine) {
	commands := app.Commands
	usage, description, arguments := app.Usage, app.Description, "COMMAND [FLAGS] [ARGUMENTS]"
	var flags []cli.Flag
	if len(l.path) > 0 {
		c := l.path[len(l.path)-1]
		usage, description, commands, flags = c.Usage, c.Description, c.Subcommands, c.Flags
		if len(commands) == 0 {
			arguments = strings.TrimSpace("[FLAGS] " + c.ArgsUsage)
		} else if c.Action != nil {
			arguments = "[COMMAND] [FLAGS]"
		}
	}
	o.Line("%s\n\nUsage: %s %s", strings.ToUpper(usage[:1])+usage[1:]+".", l.name(), arguments)
	for _, other := range l.aliases() {
		o.Line("Also:  %s", other)
	}
	if description != "" {
		o.Line("\n%s", description)
	}
	if len(l.path) == 0 {
		width := keyWidth(commandList(commands))
		for _, group := range commandGroups {
			o.columns(group.title, commandList(group.pick(commands)), width)
		}
	} else {
		o.columns("Commands", commandList(commands), 0)
	}
	if len(commands) > 0 {
		o.Line("\nRun `%s COMMAND -h` for more information on a command.", l.name())
	}
	o.columns("Flags", flagList(flags, ""), 0)
	o.columns("General flags", flagList(flags, generalFlagsCategory), 0)
}

// commandList returns the names and summaries of the visible commands.
func commandList(commands []*cli.Command) []pair {
	var list []pair
	for _, c := range commands {
		if !c.Hidden {
			list = append(list, pair{strings.Join(c.Names(), ", "), c.Usage})
		}
	}
	return list
}

// flagList returns the syntax and descriptions of the visible flags of a category.
func flagList(flags []cli.Flag, category string) []pair {
	var list []pair
	for _, f := range flags {
		documented, ok := f.(cli.DocGenerationFlag)
		if categorised, has := f.(cli.CategorizableFlag); !ok || !has || categorised.GetCategory() != category {
			continue
		}
		if visible, ok := f.(cli.VisibleFlag); ok && !visible.IsVisible() {
			continue
		}
		list = append(list, describeFlag(documented))
	}
	return list
}

// describeFlag returns a flag's syntax and description. The first word in backquotes of its usage
// names the value.
func describeFlag(f cli.DocGenerationFlag) pair {
	names, usage := "-"+strings.Join(f.Names(), ", -"), f.GetUsage()
	if before, rest, found := strings.Cut(usage, "`"); found {
		value, after, _ := strings.Cut(rest, "`")
		names, usage = names+" "+value, before+value+after
	}
	return pair{names, usage}
}

// columns prints a heading and an indented list, or nothing if the list is empty. The first column
// is at least minWidth wide.
func (o *output) columns(title string, list []pair, minWidth int) {
	if len(list) == 0 {
		return
	}
	o.Heading(title)
	width := max(minWidth, keyWidth(list))
	for _, p := range list {
		o.Line("  %s  %s", termfmt.Pad(p.key, width), p.value)
	}
}

func keyWidth(list []pair) int {
	width := 0
	for _, p := range list {
		width = max(width, len(p.key))
	}
	return width
}

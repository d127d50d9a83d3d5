// This file defines the flags that Docker Compose accepts with every command, and that select no project.

package composecmd

import (
	"fmt"
	"slices"
	"strings"

	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/buildflags"
)

// globalFlags returns flags that the help omits, because most have no effect. The Compose guide lists them.
func globalFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "ansi", Hidden: true, Action: func(c *urfave.Context, when string) error {
			if when == "never" {
				return c.Set("no-color", "true")
			}
			return checkChoice("ansi", when, "auto", "always", "never")
		}},
		buildflags.ProgressFlag(),
		&cli.BoolFlag{Name: "all-resources", Hidden: true},
		&cli.BoolFlag{Name: "compatibility", Hidden: true},
		&cli.BoolFlag{Name: "verbose", Hidden: true},
		&cli.IntFlag{Name: "parallel", Hidden: true},
	}
}

// ignoredProjectFlags returns the shared flags for a command that reads no project, so that a shell
// alias with -f or -p works for it too. The command uses the names in taken itself.
func ignoredProjectFlags(taken ...string) (flags []cli.Flag) {
	for _, f := range composeFlags() {
		names := without(f.Names(), taken)
		if slices.ContainsFunc(globalFlags(), func(g cli.Flag) bool { return g.Names()[0] == names[0] }) {
			flags = append(flags, f)
		} else {
			flags = append(flags, &cli.StringSliceFlag{Name: names[0], Aliases: names[1:], Hidden: true})
		}
	}
	return flags
}

// checkChoice accepts one of the choices, or an empty value.
func checkChoice(flag, value string, choices ...string) error {
	if value == "" || slices.Contains(choices, value) {
		return nil
	}
	last := len(choices) - 1
	return fmt.Errorf("read flag --%s %q: expected %s or %s", flag, cli.TruncateInput(value), strings.Join(choices[:last], ", "), choices[last])
}

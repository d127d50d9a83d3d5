// This file defines how a command is declared, and the context in which it runs.

package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// The types of urfave/cli that commands are declared with.
type (
	Command         = urfave.Command
	Flag            = urfave.Flag
	BoolFlag        = urfave.BoolFlag
	DurationFlag    = urfave.DurationFlag
	GenericFlag     = urfave.GenericFlag
	IntFlag         = urfave.IntFlag
	StringFlag      = urfave.StringFlag
	StringSliceFlag = urfave.StringSliceFlag
	UintFlag        = urfave.UintFlag
	Uint64Flag      = urfave.Uint64Flag
)

// Spec defines a runnable command.
type Spec struct {
	Name             string
	Aliases          []string // names that users know from other tools
	Short            string   // one-line summary
	Long             string   // optional description
	Args             string   // argument syntax for the help, such as "[ID]"
	MinArgs, MaxArgs int      // a negative maxArgs means no limit
	Example          string   // lines that start with "cluster" are commands
	Flags            []Flag
	NoAgent          bool // contacts no agent, so it has no connection flags
	LocalAgent       bool // targets the local agent and ignores the saved login
	Hidden           bool
	Run              func(*Context) error
	// RunWithClient replaces Run for a command that starts by connecting. It gets [Context.Client].
	RunWithClient func(*Context, *api.Client) error
}

// Context is the context of one command invocation.
type Context struct {
	*urfave.Context
	App        *App
	Out        *Output
	localAgent bool // see Spec
}

// NewContext returns the context of a command without flags or arguments.
func (app *App) NewContext(ctx context.Context) *Context {
	parsed := urfave.NewContext(nil, flag.NewFlagSet("", flag.ContinueOnError), nil)
	parsed.Context = ctx
	return &Context{Context: parsed, App: app, Out: app.NewOutput(true)}
}

// Ctx returns a context that is canceled when the user interrupts the command.
func (c *Context) Ctx() context.Context { return c.Context.Context }

// SetCtx replaces the context that Ctx returns.
func (c *Context) SetCtx(ctx context.Context) { c.Context.Context = ctx }

// WithCtx returns a copy of c whose Ctx is ctx.
func (c *Context) WithCtx(ctx context.Context) *Context {
	clone := *c
	clone.Context = new(*c.Context)
	clone.SetCtx(ctx)
	return &clone
}

// commonAliases are the short names that users know from shells and Docker.
var commonAliases = map[string]string{"list": "ls", "delete": "rm", "remove": "rm", "purge": "rm"}

// ListAliases returns the aliases of a status subcommand that lists all objects when given no
// argument. Top-level shortcuts have none.
func ListAliases(name string) []string {
	if name != "status" {
		return nil
	}
	return []string{"list", "ls"}
}

// NewCommand converts a Spec to the library's command type.
func (app *App) NewCommand(v Spec) *Command {
	flags := append([]Flag{}, v.Flags...)
	if !v.NoAgent {
		flags = append(flags, ConnectionFlags()...)
	}
	flags = append(flags, NoColorFlag())
	description := v.Long
	if v.Example != "" {
		if description != "" {
			description += "\n\n"
		}
		description += "Example:\n\n" + termfmt.Indent(v.Example, "  ")
	}
	return &Command{
		Name: v.Name, Aliases: append(strings.Fields(commonAliases[v.Name]), v.Aliases...), Usage: v.Short, ArgsUsage: v.Args, Description: description, Flags: flags,
		Hidden: v.Hidden, HideHelp: true, HideHelpCommand: true,
		OnUsageError: func(c *urfave.Context, err error, _ bool) error {
			return fmt.Errorf("read command line: %w: see `%s -h`", err, CommandName(c))
		},
		Action: func(c *urfave.Context) error {
			if err := v.checkArgs(c); err != nil {
				return err
			}
			ctx, stop := c.Context, func() {}
			if v.Name != "agent" {
				ctx, stop = signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
			}
			defer stop()
			c.Context = ctx
			run := &Context{Context: c, App: app, Out: app.NewOutput(c.Bool("no-color")), localAgent: v.LocalAgent}
			err := run.ExplainError(v.run(run))
			if _, decided := errors.AsType[*ExitStatus](err); err != nil && !decided && ctx.Err() != nil {
				return &ExitStatus{Status: exitcode.Interrupted} // the interrupt caused the error
			}
			return err
		},
	}
}

func (s Spec) run(c *Context) error {
	if s.RunWithClient == nil {
		return s.Run(c)
	}
	client, err := c.Client()
	if err != nil {
		return err
	}
	return s.RunWithClient(c, client)
}

func (s Spec) checkArgs(c *urfave.Context) error {
	n := c.NArg()
	if n >= s.MinArgs && (s.MaxArgs < 0 || n <= s.MaxArgs) {
		return nil
	}
	want := strings.TrimSpace(CommandName(c) + " " + s.Args)
	if n < s.MinArgs {
		return fmt.Errorf("missing argument for `%s`: usage is `%s`", CommandName(c), want)
	}
	return fmt.Errorf("too many arguments for `%s`, starting at %q: usage is `%s`", CommandName(c), TruncateInput(c.Args().Get(s.MaxArgs)), want)
}

// CommandName returns the full name of the running command, such as "cluster job run".
func CommandName(c *urfave.Context) string {
	var names []string
	for _, parent := range c.Lineage() {
		if parent.Command != nil && parent.Command.Name != "" {
			names = append([]string{parent.Command.Name}, names...)
		}
	}
	if len(names) > 0 && names[0] == "cluster" {
		names = names[1:]
	}
	return "cluster " + strings.Join(names, " ")
}

// ParentCommand returns a command that only groups subcommands.
func ParentCommand(name, short string, subcommands ...*Command) *Command {
	return &Command{Name: name, Usage: short, Subcommands: subcommands, HideHelp: true, HideHelpCommand: true}
}

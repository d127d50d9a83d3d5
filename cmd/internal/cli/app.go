// Package cli is the framework of all commands: how a command is declared, its arguments and flags,
// its connection to an agent, prompts and output. It knows no command group.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/driver"
)

// App is the CLI with its I/O, environment and clock injected, so that tests can run many
// in parallel.
type App struct {
	Version string
	Drivers []driver.Plugin // the binary's custom task drivers
	// Tree builds the top-level commands for a command line. Flags keep their parsed values, so each
	// run needs new commands.
	Tree   func(app *App, args []string) []*Command
	Groups []CommandGroup // the headings of `cluster help -all`
	// Overview is the first help screen. If it is "", that lists all commands.
	Overview string

	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	Getenv func(string) string
	Now    func() time.Time
	// Terminal returns the size of stdout, and false if it is not a terminal. A live view calls it
	// for every frame.
	Terminal func() (size TerminalSize, ok bool)
}

// TerminalSize is measured in characters.
type TerminalSize struct{ Width, Height int }

// Run runs the command in args, which excludes the program name, and returns the exit status.
func (app *App) Run(ctx context.Context, args []string) int {
	out := app.NewOutput(false)
	if len(args) == 1 && slices.Contains([]string{"-v", "-version", "--version"}, args[0]) {
		args = []string{"version"}
	}
	root := app.Root(args)
	line, err := ParseCommandLine(root.Commands, args)
	if err != nil {
		out.PrintError(err)
		return line.errorStatus()
	}
	if line.Help && len(line.Path) == 0 && !line.All && app.Overview != "" {
		out.Text(app.Overview)
		return exitcode.OK
	}
	if line.Help {
		out.help(root, app.Groups, line)
		return exitcode.OK
	}
	if len(line.Path) > 0 {
		root.Commands = line.Path[:1] // the library would prepare all of them
	}
	err = root.RunContext(ctx, append([]string{"cluster"}, line.Argv...))
	if err == nil {
		return exitcode.OK
	}
	status := line.errorStatus()
	if e, ok := errors.AsType[*ExitStatus](err); ok {
		status = e.Status
		if e.Cause == nil {
			return status
		}
	}
	out.PrintError(err)
	return status
}

// ExitStatus is an error that selects a command's exit status. If Cause is nil, nothing is printed.
type ExitStatus struct {
	Status int
	Cause  error
}

func (e *ExitStatus) Error() string {
	if e.Cause == nil {
		return fmt.Sprintf("exit status %d", e.Status)
	}
	return e.Cause.Error()
}

// Unwrap returns Cause.
func (e *ExitStatus) Unwrap() error { return e.Cause }

// errorStatus returns the command's exit status for errors. For `job plan`, status 1 has another
// meaning.
func (l CommandLine) errorStatus() int {
	if n := len(l.Path); n > 0 && l.Path[n-1].Name == "plan" {
		return exitcode.PlanError
	}
	return exitcode.Error
}

// Root returns the command tree, with the library's own help, version and exit handling disabled.
func (app *App) Root(args []string) *urfave.App {
	return &urfave.App{
		Name:                      "cluster",
		Usage:                     "run applications on your own hosts",
		Description:               "To try it locally, start the agent in one terminal and run the other commands in a second:\n\n  cluster agent -dev\n  cluster job init\n  cluster up",
		Commands:                  app.Tree(app, args),
		Reader:                    app.Stdin,
		Writer:                    app.Stdout,
		ErrWriter:                 app.Stderr,
		HideHelp:                  true,
		HideVersion:               true,
		DisableSliceFlagSeparator: true,
		ExitErrHandler:            func(*urfave.Context, error) {},
	}
}

// Commands returns the top-level commands.
func (app *App) Commands() []*Command { return app.Tree(app, nil) }

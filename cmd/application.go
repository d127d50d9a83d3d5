// This file defines how commands are declared and run: the application, the command context and the
// shared flags.

package cmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/urfave/cli/v2"
)

// application is the CLI with its I/O, environment and clock injected, so that tests can run many
// in parallel.
type application struct {
	build  Build
	stdin  io.Reader
	stdout io.Writer
	stderr io.Writer
	getenv func(string) string
	now    func() time.Time
	// terminal returns the size of stdout, and false if it is not a terminal. A live view calls it
	// for every frame.
	terminal func() (size terminalSize, ok bool)
	// runAgent runs an agent until it exits. It handles the process's signals.
	runAgent func(context.Context, agent.Start) error
}

// terminalSize is measured in characters.
type terminalSize struct{ width, height int }

// Run runs the command in args, which excludes the program name, and returns the exit status.
func (app *application) Run(ctx context.Context, args []string) int {
	out := app.newOutput(false)
	if len(args) == 1 && slices.Contains([]string{"-v", "-version", "--version"}, args[0]) {
		args = []string{"version"}
	}
	root := app.cliApp(args)
	line, err := parseCommandLine(root.Commands, args)
	if err != nil {
		out.PrintError(err)
		return line.errorStatus()
	}
	if line.help {
		out.help(root, line)
		return exitcode.OK
	}
	err = root.RunContext(ctx, append([]string{"cluster"}, line.argv...))
	if err == nil {
		return exitcode.OK
	}
	status := line.errorStatus()
	if e, ok := errors.AsType[*agent.ExitStatus](err); ok {
		status = e.Status
		if e.Cause == nil {
			return status
		}
	}
	out.PrintError(err)
	return status
}

// errorStatus returns the command's exit status for errors. For `job plan`, status 1 has another
// meaning.
func (l commandLine) errorStatus() int {
	if n := len(l.path); n > 0 && l.path[n-1].Name == "plan" {
		return exitcode.PlanError
	}
	return exitcode.Error
}

// cliApp returns the command tree, with the library's own help, version and exit handling disabled.
func (app *application) cliApp(args []string) *cli.App {
	return &cli.App{
		Name:                      "cluster",
		Usage:                     "deploy and manage jobs on a cluster",
		Description:               "To try it locally, start the agent in one terminal and run the other commands in a second:\n\n  cluster agent -dev\n  cluster job init\n  cluster job run example.nomad.hcl",
		Commands:                  app.commands(args),
		Reader:                    app.stdin,
		Writer:                    app.stdout,
		ErrWriter:                 app.stderr,
		HideHelp:                  true,
		HideVersion:               true,
		DisableSliceFlagSeparator: true,
		ExitErrHandler:            func(*cli.Context, error) {},
	}
}

// commandSpec defines a runnable command.
type commandSpec struct {
	name             string
	aliases          []string // names that users know from other tools
	short            string   // one-line summary
	long             string   // optional description
	args             string   // argument syntax for the help, such as "[ID]"
	minArgs, maxArgs int      // a negative maxArgs means no limit
	example          string   // lines that start with "cluster" are commands
	flags            []cli.Flag
	noAgent          bool // contacts no agent, so it has no connection flags
	localAgent       bool // targets the local agent and ignores the saved login
	hidden           bool
	run              func(*cmdContext) error
}

// cmdContext is the context of one command invocation.
type cmdContext struct {
	*cli.Context
	app        *application
	out        *output
	localAgent bool // see commandSpec
}

// ctx returns a context that is canceled when the user interrupts the command.
func (c *cmdContext) ctx() context.Context { return c.Context.Context }

// commonAliases are the short names that users know from shells and Docker.
var commonAliases = map[string]string{"list": "ls", "delete": "rm", "remove": "rm", "purge": "rm"}

// listAliases returns the aliases of a status subcommand that lists all objects when given no
// argument. Top-level shortcuts have none.
func listAliases(name string) []string {
	if name != "status" {
		return nil
	}
	return []string{"list", "ls"}
}

// newCommand converts a commandSpec to the library's command type.
func (app *application) newCommand(v commandSpec) *cli.Command {
	flags := append([]cli.Flag{}, v.flags...)
	if !v.noAgent {
		flags = append(flags, connectionFlags()...)
	}
	flags = append(flags, noColorFlag())
	description := v.long
	if v.example != "" {
		if description != "" {
			description += "\n\n"
		}
		description += "Example:\n\n" + termfmt.Indent(v.example, "  ")
	}
	return &cli.Command{
		Name: v.name, Aliases: append(strings.Fields(commonAliases[v.name]), v.aliases...), Usage: v.short, ArgsUsage: v.args, Description: description, Flags: flags,
		Hidden: v.hidden, HideHelp: true, HideHelpCommand: true,
		OnUsageError: func(c *cli.Context, err error, _ bool) error {
			return fmt.Errorf("read command line: %w: see `%s -h`", err, commandName(c))
		},
		Action: func(c *cli.Context) error {
			if err := v.checkArgs(c); err != nil {
				return err
			}
			ctx, stop := c.Context, func() {}
			if v.name != "agent" {
				ctx, stop = signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
			}
			defer stop()
			c.Context = ctx
			run := &cmdContext{Context: c, app: app, out: app.newOutput(c.Bool("no-color")), localAgent: v.localAgent}
			err := run.explainError(v.run(run))
			if _, decided := errors.AsType[*agent.ExitStatus](err); err != nil && !decided && ctx.Err() != nil {
				return &agent.ExitStatus{Status: exitcode.Interrupted} // the interrupt caused the error
			}
			return err
		},
	}
}

func (v commandSpec) checkArgs(c *cli.Context) error {
	n := c.NArg()
	if n >= v.minArgs && (v.maxArgs < 0 || n <= v.maxArgs) {
		return nil
	}
	want := strings.TrimSpace(commandName(c) + " " + v.args)
	if n < v.minArgs {
		return fmt.Errorf("missing argument for `%s`: usage is `%s`", commandName(c), want)
	}
	return fmt.Errorf("too many arguments for `%s`, starting at %q: usage is `%s`", commandName(c), truncateInput(c.Args().Get(v.maxArgs)), want)
}

// commandName returns the full name of the running command, such as "cluster job run".
func commandName(c *cli.Context) string {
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

// parentCommand returns a command that only groups subcommands.
func parentCommand(name, short string, subcommands ...*cli.Command) *cli.Command {
	return &cli.Command{Name: name, Usage: short, Subcommands: subcommands, HideHelp: true, HideHelpCommand: true}
}

// connectionFlags returns the flags that select and authenticate to an agent. All commands share
// them.
func connectionFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "address", Usage: "agent address: a `URL` or unix://PATH (CLUSTER_ADDR)", Category: generalFlagsCategory},
		&cli.StringFlag{Name: "namespace", Usage: "target `NAMESPACE`; * lists all namespaces (CLUSTER_NAMESPACE)", Category: generalFlagsCategory},
		&cli.StringFlag{Name: "region", Usage: "target `REGION`; only global is supported (CLUSTER_REGION)", Category: generalFlagsCategory},
		&cli.StringFlag{Name: "token", Usage: "ACL token `SECRET` (CLUSTER_TOKEN)", Category: generalFlagsCategory},
		&cli.StringFlag{Name: "ca-cert", Usage: "CA certificate `FILE` to verify the agent with (CLUSTER_CACERT)", Category: generalFlagsCategory},
		// These hidden flags exist for compatibility with Nomad. docs/reference/cli.md lists them.
		&cli.StringFlag{Name: "ca-path", Usage: "`DIR` of CA certificates to verify the agent with (CLUSTER_CAPATH)", Category: generalFlagsCategory, Hidden: true},
		&cli.StringFlag{Name: "client-cert", Usage: "client certificate `FILE` for mutual TLS (CLUSTER_CLIENT_CERT)", Category: generalFlagsCategory, Hidden: true},
		&cli.StringFlag{Name: "client-key", Usage: "private key `FILE` of the client certificate (CLUSTER_CLIENT_KEY)", Category: generalFlagsCategory, Hidden: true},
		&cli.StringFlag{Name: "tls-server-name", Usage: "server `NAME` to expect in the agent's certificate (CLUSTER_TLS_SERVER_NAME)", Category: generalFlagsCategory, Hidden: true},
		&cli.BoolFlag{Name: "tls-skip-verify", Aliases: []string{"insecure"}, Usage: "do not verify the agent's certificate (CLUSTER_SKIP_VERIFY)", Category: generalFlagsCategory, Hidden: true},
	}
}

const generalFlagsCategory = "General"

func noColorFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-color", Usage: "disable colored output (NO_COLOR)", Category: generalFlagsCategory}
}

func jsonFlag() cli.Flag { return &cli.BoolFlag{Name: "json", Usage: "print the output as JSON"} }

func verboseFlag() cli.Flag { return &cli.BoolFlag{Name: "verbose", Usage: "print full IDs"} }

// setting returns a flag's value, or else the CLUSTER_ or NOMAD_ environment variable with the
// suffix, or else fallback.
func (c *cmdContext) setting(flag, suffix, fallback string) string {
	if v := c.String(flag); v != "" {
		return v
	}
	for _, prefix := range []string{"CLUSTER_", "NOMAD_"} {
		if v := c.app.getenv(prefix + suffix); v != "" {
			return v
		}
	}
	return fallback
}

// unreachableError reports that the connection to an agent failed.
type unreachableError struct {
	address string
	cause   error
}

func (e *unreachableError) Error() string {
	why := ""
	if !errors.Is(e.cause, syscall.ECONNREFUSED) && !errors.Is(e.cause, syscall.ENOENT) {
		why = fmt.Sprintf(" (%v)", e.cause)
	}
	return fmt.Sprintf("cannot reach an agent at %s%s: start one with `cluster agent -dev`, or set CLUSTER_ADDR", e.address, why)
}

func (e *unreachableError) Unwrap() error { return e.cause }

// errCertificateRequired is the TLS alert of a server that requires a client certificate (RFC
// 8446).
const errCertificateRequired = tls.AlertError(116)

// explainError adds a remedy to connection and TLS errors, and names the source of an invalid
// token.
func (c *cmdContext) explainError(err error) error {
	if cluster.CodeOf(err) == cluster.CodeForbidden && c.isTokenUnknown() {
		return fmt.Errorf("%w. %s", err, c.tokenSourceHint())
	}
	if failed, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("connect to agent at %s: %w: %s", c.address(), failed, c.certificateHint())
	}
	failed, ok := errors.AsType[*net.OpError](err)
	switch {
	case ok && failed.Op == "dial":
		return &unreachableError{address: c.address(), cause: failed}
	case ok && failed.Err.Error() == errCertificateRequired.Error():
		return fmt.Errorf("%w: this cluster requires a client certificate: specify it with -client-cert and -client-key", errCertificateRequired)
	}
	return err
}

// Package cmd implements the cluster command-line interface (CLI), including the command that runs
// an agent.
//
// It is an importable package so that other modules can build a complete binary with their own task
// drivers.
package cmd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"runtime/debug"
	"time"
	_ "time/tzdata"

	"golang.org/x/term"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	_ "github.com/cluster/cluster/cmd/internal/startupgc"
	"github.com/cluster/cluster/driver"
)

// Build describes a binary that embeds the CLI.
type Build struct {
	Version string // the binary's version; "" means the version of this module
	// Drivers are additional task drivers, available on nodes whose agent runs this binary.
	Drivers []driver.Plugin
}

// Main runs the command in os.Args and exits the process.
func Main(b Build) {
	if about, ok := debug.ReadBuildInfo(); ok && b.Version == "" {
		b.Version = versionIn(about)
	}
	b.Version = cmp.Or(b.Version, devVersion)
	if err := driver.CheckPlugins(b.Drivers); err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(exitcode.Error)
	}
	app := &cli.App{
		Version: b.Version, Drivers: b.Drivers,
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Getenv:   os.Getenv,
		Now:      time.Now,
		Terminal: terminalSizeFunc(os.Stdout),
		Groups:   commandGroups,
		Overview: overview,
		Tree:     func(app *cli.App, args []string) []*cli.Command { return commandTree(app, args, agent.Run) },
	}
	start := time.Now()
	status := app.Run(context.Background(), os.Args[1:])
	if status != exitcode.OK && status != agent.CheckStatus && len(os.Args) > 1 && os.Args[1] == "agent" {
		agent.DelayRestart(time.Since(start))
	}
	os.Exit(status)
}

// terminalSizeFunc returns a function that reports f's current size, and whether f is a terminal.
func terminalSizeFunc(f *os.File) func() (cli.TerminalSize, bool) {
	return func() (cli.TerminalSize, bool) {
		width, height, err := term.GetSize(int(f.Fd()))
		return cli.TerminalSize{Width: width, Height: height}, err == nil && width > 0 && height > 0
	}
}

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

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/driver"
	"golang.org/x/term"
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
	p := &application{
		build: b,
		stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr,
		getenv:   os.Getenv,
		now:      time.Now,
		terminal: terminalSizeFunc(os.Stdout),
		runAgent: agent.Run,
	}
	start := time.Now()
	status := p.Run(context.Background(), os.Args[1:])
	if status != exitcode.OK && status != agent.CheckStatus && len(os.Args) > 1 && os.Args[1] == "agent" {
		agent.DelayRestart(time.Since(start))
	}
	os.Exit(status)
}

// terminalSizeFunc returns a function that reports f's current size, and whether f is a terminal.
func terminalSizeFunc(f *os.File) func() (terminalSize, bool) {
	return func() (terminalSize, bool) {
		width, height, err := term.GetSize(int(f.Fd()))
		return terminalSize{width, height}, err == nil && width > 0 && height > 0
	}
}

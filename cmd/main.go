// Package cmd is the command line that people and scripts talk to a cluster with, and start its agents with.
//
// It is a package, and no program, so that others can build theirs with it: one with drivers of their own has everything else too.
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

// Build is what a program is built with.
type Build struct {
	Version string // of the program; "" is that of this module
	// Drivers run tasks beside docker and raw_exec, on nodes whose agents are this program.
	Drivers []driver.Plugin
}

// Main does what the command line of this process says, and ends the process.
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
		agent.RestFailed(time.Since(start))
	}
	os.Exit(status)
}

// terminalSizeFunc asks whether f is a terminal and how large.
func terminalSizeFunc(f *os.File) func() (terminalSize, bool) {
	return func() (terminalSize, bool) {
		width, height, err := term.GetSize(int(f.Fd()))
		return terminalSize{width, height}, err == nil && width > 0 && height > 0
	}
}

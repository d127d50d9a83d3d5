// Package clitest runs commands against an in-memory cluster, for the tests of the CLI.
package clitest

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
)

// Session runs one user's commands against a fake cluster.
type Session struct {
	Fake    *Cluster
	Env     map[string]string
	Stdin   string
	Size    cli.TerminalSize // zero means no terminal
	Context context.Context

	// These are passed on to each [cli.App].
	Version  string
	Tree     func(app *cli.App, args []string) []*cli.Command
	Groups   []cli.CommandGroup
	Overview string
}

// NewSession starts a fake cluster, and returns a session that has the given top-level commands.
func NewSession(t testing.TB, commands ...func(*cli.App) *cli.Command) *Session {
	fake := newCluster(t)
	tree := func(app *cli.App, _ []string) (list []*cli.Command) {
		for _, command := range commands {
			list = append(list, command(app))
		}
		return list
	}
	return &Session{Fake: fake, Env: map[string]string{"CLUSTER_ADDR": fake.Server.URL}, Context: context.Background(), Tree: tree}
}

// Run runs one command and returns its combined output and exit status.
func (s *Session) Run(args ...string) (string, int) {
	var out bytes.Buffer
	status := s.App(&out, &out).Run(s.Context, args)
	return strings.ReplaceAll(out.String(), s.Fake.Server.URL, "http://agent.test"), status
}

// App returns a CLI with the session's current input, environment and terminal.
func (s *Session) App(stdout, stderr io.Writer) *cli.App {
	return &cli.App{
		Version: s.Version, Tree: s.Tree, Groups: s.Groups, Overview: s.Overview,
		Stdin: strings.NewReader(s.Stdin), Stdout: stdout, Stderr: stderr,
		Getenv:   func(name string) string { return s.Env[name] },
		Now:      func() time.Time { return Now },
		Terminal: func() (cli.TerminalSize, bool) { return s.Size, s.Size != cli.TerminalSize{} },
	}
}

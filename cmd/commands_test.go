package cmd

import (
	"io"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
)

func TestDaemonsBuildNoClientCommands(t *testing.T) {
	app := newSession(t).App(io.Discard, io.Discard)
	for line, want := range map[string]bool{
		"agent -dev":          false,
		"tunnel wg0 dir":      false,
		"ingress-process dir": false,
		"gateway":             false,
		"":                    true,
		"agent-info":          true,
		"job status agent":    true,
	} {
		commands := app.Root(strings.Fields(line)).Commands
		if got := cli.FindCommand(commands, "job") != nil; got != want {
			t.Errorf("`cluster %s` builds the job commands: %t, want %t", line, got, want)
		}
	}
}

package jobcmd

import (
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

func newSession(t *testing.T) *clitest.Session {
	s := clitest.NewSession(t)
	s.Tree = func(app *cli.App, _ []string) []*cli.Command {
		return append(Shortcuts(app, Compose{}), Command(app, Compose{}, &cli.Command{Name: "promote"}))
	}
	return s
}

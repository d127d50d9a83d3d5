package nodecmd

import (
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

func newSession(t *testing.T) *clitest.Session {
	return clitest.NewSession(t, func(app *cli.App) *cli.Command {
		return Command(app, &cli.Command{Name: "add"}, &cli.Command{Name: "repair"})
	})
}

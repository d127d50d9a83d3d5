package setupcmd

import (
	"testing"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
)

func newSession(t *testing.T) *clitest.Session {
	return clitest.NewSession(t, Init, func(app *cli.App) *cli.Command { return cli.ParentCommand("node", "", NodeAdd(app)) })
}

package jobcmd

import (
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
)

func jobInit(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "init", Short: "create an example job file", Args: "[FILE]", MaxArgs: 1, NoAgent: true,
		Long: "Writes a commented, runnable job to FILE (default: " + specfile.ExampleFile + "). The job needs a node\n" +
			"with the raw_exec driver, such as `cluster agent -dev`. With -docker, it runs on any node that\n" +
			"runs containers. An existing file is never overwritten.",
		Example: "cluster job init\ncluster job init -docker web.nomad.hcl\ncluster job init -short web.nomad.hcl",
		Flags:   specfile.ExampleJobFlags(),
		Run:     specfile.WriteExampleJob,
	})
}

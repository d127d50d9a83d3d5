// This file implements `cluster compose pull`.

package composecmd

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project"
)

func composePull(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "pull", Short: "look up the newest images of the services' tags", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "A service keeps the image digest of its last `up`, also when it moves to another node. This\n" +
			"command records the current digests, and the next `up` replaces the services whose image has\n" +
			"changed. Nodes download the layers then.",
		Example: "cluster compose pull && cluster compose up",
		Flags:   composeFlags(&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only errors"}),
		Run:     pullProject,
	})
}

func pullProject(c *cli.Context) error {
	p, err := openProject(c, composeOptions(c, c.Args().Slice()...))
	if err != nil {
		return err
	}
	var sources []project.ImageSource
	for _, s := range p.namedServices() {
		if source := p.source.ImageSource(s); source.CanPull {
			sources = append(sources, source)
		}
	}
	pulled, err := p.engine.Pull(c.Ctx(), sources)
	for _, image := range pulled {
		outcome := "is up to date"
		if image.Changed {
			outcome = "has a new image, which the next `cluster compose up` deploys"
		}
		if !c.Bool("quiet") {
			c.Out.Line("%s: %s %s", image.Service, image.Name, outcome)
		}
	}
	return err
}

// namedServices returns the services that the arguments name, or else all enabled ones.
func (p *composeProject) namedServices() (all []types.ServiceConfig) {
	for _, name := range p.source.ServiceNames() {
		if p.NArg() == 0 || slices.Contains(p.Args().Slice(), name) {
			all = append(all, p.source.Services[name])
		}
	}
	return all
}

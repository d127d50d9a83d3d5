// This file implements `cluster compose pull`.

package composecmd

import (
	"errors"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
)

func composePull(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "pull", Short: "look up the newest images of the services' tags", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "A service keeps the image digest of its last `up`, also when it moves to another node. This\n" +
			"command records the current digests, and the next `up` replaces the services whose image has\n" +
			"changed. Nodes download the layers then.",
		Example: "cluster compose pull && cluster compose up",
		Flags: composeFlags(&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only errors"},
			&cli.BoolFlag{Name: "include-deps", Usage: "include the services that the named ones depend on"},
			&cli.BoolFlag{Name: "ignore-buildable", Usage: "skip services that have the key build"},
			&cli.BoolFlag{Name: "ignore-pull-failures", Usage: "only warn of images that cannot be looked up"},
			&cli.StringFlag{Name: "policy", Usage: "with `POLICY` missing, skip images that the project already has (default: always)"}),
		Run: pullProject,
	})
}

func pullProject(c *cli.Context) error {
	if err := checkChoice("policy", c.String("policy"), "always", "missing"); err != nil {
		return err
	}
	p, err := openProject(c, composeOptions(c, c.Args().Slice()...))
	if err != nil {
		return err
	}
	services, err := p.namedServices(c.Bool("include-deps"))
	if err != nil {
		return err
	}
	var sources []project.ImageSource
	for _, s := range services {
		source := p.source.ImageSource(s)
		_, known := p.engine.Record().Images[source.Name]
		if source.CanPull && !(source.CanBuild && c.Bool("ignore-buildable")) && !(known && c.String("policy") == "missing") {
			sources = append(sources, source)
		}
	}
	pulled, err := p.engine.Pull(c.Ctx(), sources)
	for _, image := range pulled {
		outcome := "is up to date"
		if image.Changed {
			outcome = "has a new image, which the next `cluster up` deploys"
		}
		if !c.Bool("quiet") {
			c.Out.Line("%s: %s %s", image.Service, image.Name, outcome)
		}
	}
	if failed, ok := errors.AsType[*deploy.PullError](err); ok && c.Bool("ignore-pull-failures") {
		c.Out.Warn("%v", failed)
		return nil
	}
	return err
}

// namedServices returns the services that the arguments name, or else all enabled ones.
func (p *composeProject) namedServices(withDependencies bool) (all []types.ServiceConfig, err error) {
	option := types.IgnoreDependencies
	if withDependencies {
		option = types.IncludeDependencies
	}
	selected, err := p.source.WithSelectedServices(p.Args().Slice(), option)
	if err != nil {
		return nil, err
	}
	for _, name := range selected.ServiceNames() {
		all = append(all, p.source.Services[name])
	}
	return all, nil
}

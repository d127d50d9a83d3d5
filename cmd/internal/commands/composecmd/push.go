// This file implements `cluster compose push`.

package composecmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/server/api"
)

func composePush(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "push", Short: "push the services' built images to their registries", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Pushes the last build of each service that has the keys build and image, through this host and with\n" +
			"your `docker login`. The cluster itself needs no registry for built images.",
		Example: "cluster compose push\ncluster compose push --include-deps web",
		Flags: composeFlags(&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only errors"},
			&cli.BoolFlag{Name: "include-deps", Usage: "include the services that the named ones depend on"},
			&cli.BoolFlag{Name: "ignore-push-failures", Usage: "only warn of images that cannot be pushed"}),
		Run: func(c *cli.Context) error {
			p, err := openProject(c, composeOptions(c, c.Args().Slice()...))
			if err != nil {
				return err
			}
			services, err := p.namedServices(c.Bool("include-deps"))
			if err != nil {
				return err
			}
			return p.pushBuilds(services)
		},
	})
}

// pushBuilds pushes the recorded build of each service under its image name and its tags.
func (p *composeProject) pushBuilds(services []types.ServiceConfig) error {
	stored, _, err := p.client.ImageList(p.Ctx(), p.query())
	if err != nil {
		return err
	}
	for _, s := range services {
		if s.Build == nil || s.Image == "" {
			p.printUnlessQuiet("%s: skipped, because it needs both build and image", s.Name)
			continue
		}
		switch err := p.pushBuild(s, stored); {
		case err != nil && p.Bool("ignore-push-failures") && p.Ctx().Err() == nil:
			p.Out.Warn("cannot push the image of service %q: %v", s.Name, err)
		case err != nil: // not wrapped, or an unreachable registry would be reported as an unreachable agent
			return fmt.Errorf("push the image of service %q: %v", s.Name, err)
		}
	}
	return nil
}

func (p *composeProject) pushBuild(s types.ServiceConfig, stored []api.ImageListStub) error {
	reference := p.engine.Record().Images[s.Image].Reference
	i := slices.IndexFunc(stored, func(image api.ImageListStub) bool { return image.Name == cluster.QualifyImageName(reference) })
	if reference == "" || i < 0 {
		return errors.New("the cluster has no build of it: run `cluster compose build` first")
	}
	for _, name := range append([]string{s.Image}, s.Build.Tags...) {
		digest, err := transfer.PushToRegistry(p.Context, p.client, &stored[i], cluster.QualifyImageName(name))
		if err != nil {
			return err
		}
		p.printUnlessQuiet("%s: pushed %s@%s", s.Name, name, digest)
	}
	return nil
}

func (p *composeProject) printUnlessQuiet(format string, args ...any) {
	if !p.Bool("quiet") {
		p.Out.Line(format, args...)
	}
}

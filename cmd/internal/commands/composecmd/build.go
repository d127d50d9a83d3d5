// This file implements `cluster compose build`.

package composecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	urfave "github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/buildflags"
	"github.com/cluster/cluster/internal/project"
)

func composeBuild(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "build", Short: "build the services' images in the cluster", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "Builds on a node, as `cluster image build` does. If no node can run a build, the local Docker or\n" +
			"Podman runs it. The next `up` deploys the new images.",
		Example: "cluster compose build --no-cache web && cluster compose up",
		Flags: composeFlags(append(buildflags.JobFlags(), &cli.BoolFlag{Name: "no-cache", Usage: "do not use the build cache"},
			&cli.BoolFlag{Name: "pull", Usage: "pull newer versions of the base images"},
			&cli.StringSliceFlag{Name: "build-arg", KeepSpace: true, Usage: "set the build argument `NAME[=VALUE]` (repeatable)"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "do not print the progress of builds on nodes"},
			&cli.BoolFlag{Name: "with-dependencies", Usage: "also build the services that the named ones depend on"},
			&cli.StringSliceFlag{Name: "ssh", KeepSpace: true, Usage: "give builds the SSH agent or key `ID[=PATH]`, such as default; needs the local Docker or Podman (repeatable)"},
			&cli.BoolFlag{Name: "push", Usage: "then push the images to their registries, as the command push does"},
			attestationFlag("provenance"), attestationFlag("sbom"), composeBuilderFlag())...),
		Run: buildProject,
	})
}

// attestationFlag returns a flag that can only turn off what builds never add.
func attestationFlag(name string) cli.Flag {
	return &cli.StringFlag{Name: name, Hidden: true, Action: func(_ *urfave.Context, value string) error {
		if value == "false" {
			return nil
		}
		return fmt.Errorf("read flag --%s: builds add no attestations, so only false is accepted: build with `docker compose build --push` instead", name)
	}}
}

func composeBuilderFlag() cli.Flag {
	return &cli.StringFlag{Name: "builder", Usage: "build images with `BUILDER`: cluster, or local for Docker or Podman (CLUSTER_BUILDER)"}
}

func buildProject(c *cli.Context) error {
	p, err := openProject(c, composeOptions(c, c.Args().Slice()...))
	if err != nil {
		return err
	}
	args := types.NewMappingWithEquals(c.StringSlice("build-arg")).Resolve(p.source.Environment.Resolve).RemoveEmpty()
	services, err := p.namedServices(c.Bool("with-dependencies"))
	if err != nil {
		return err
	}
	services = slices.DeleteFunc(services, func(s types.ServiceConfig) bool { return s.Build == nil })
	for _, s := range services { // before the first build, which may need another service's image
		s.Build.NoCache, s.Build.Pull = s.Build.NoCache || c.Bool("no-cache"), s.Build.Pull || c.Bool("pull")
		s.Build.Args = types.MappingWithEquals{}.OverrideBy(s.Build.Args).OverrideBy(args)
		for _, text := range c.StringSlice("ssh") {
			id, file, _ := strings.Cut(text, "=")
			s.Build.SSH = append(s.Build.SSH, types.SSHKey{ID: id, Path: file})
		}
	}
	builder := p.uploader().NewBuilder(p.source, p.WarnOnce)
	if builder.Job, err = buildflags.JobRequest(c); err != nil {
		return err
	}
	p.warnOfBuildKeys(services)
	for _, s := range services {
		if err := p.engine.Build(c.Ctx(), builder, s.Name); err != nil {
			return err
		}
	}
	if len(services) == 0 {
		c.Out.Line("Nothing to build: no selected service has the key build")
	}
	if c.Bool("push") {
		return p.pushBuilds(services)
	}
	return nil
}

// warnOfBuildKeys prints the warnings about the services' build sections that `up` would print.
func (p *composeProject) warnOfBuildKeys(services []types.ServiceConfig) {
	for _, problem := range p.translator().Translate(p.engine.Record()).Problems {
		if problem.Code == project.ProblemBuild && slices.ContainsFunc(services, func(s types.ServiceConfig) bool { return s.Name == problem.Service }) {
			p.WarnOnce(problem.String())
		}
	}
}

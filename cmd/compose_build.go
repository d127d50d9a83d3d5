// This file builds the images of Compose services, and implements `cluster compose build`.

package cmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/imagebuild"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func (app *application) composeBuild() *cli.Command {
	return app.newCommand(commandSpec{
		name: "build", short: "build the services' images in the cluster", args: "[SERVICE…]", maxArgs: -1,
		long: "Builds on a node, as `cluster image build` does. If no node can run a build, the local Docker or\n" +
			"Podman runs it. The next `up` deploys the new images.",
		example: "cluster compose build --no-cache web && cluster compose up",
		flags: composeFlags(&cli.BoolFlag{Name: "no-cache", Usage: "do not use the build cache"},
			&cli.BoolFlag{Name: "pull", Usage: "pull newer versions of the base images"},
			&cli.StringSliceFlag{Name: "build-arg", KeepSpace: true, Usage: "set the build argument `NAME[=VALUE]` (repeatable)"},
			composeBuilderFlag()),
		run: buildProject,
	})
}

func composeBuilderFlag() cli.Flag {
	return &cli.StringFlag{Name: "builder", Usage: "build images with `BUILDER`: cluster, or local for Docker or Podman (CLUSTER_BUILDER)"}
}

func buildProject(c *cmdContext) error {
	p, err := c.openProject(c.composeOptions(c.Args().Slice()...))
	if err != nil {
		return err
	}
	node, err := p.imageNode(nil)
	if err != nil {
		return err
	}
	args := types.NewMappingWithEquals(c.StringSlice("build-arg")).Resolve(p.source.Environment.Resolve).RemoveEmpty()
	services := slices.DeleteFunc(p.namedServices(), func(s types.ServiceConfig) bool { return s.Build == nil })
	for _, s := range services { // before the first build, which may need another service's image
		s.Build.NoCache, s.Build.Pull = s.Build.NoCache || c.Bool("no-cache"), s.Build.Pull || c.Bool("pull")
		s.Build.Args = types.MappingWithEquals{}.OverrideBy(s.Build.Args).OverrideBy(args)
	}
	builder := p.newServiceBuilder(node)
	for _, s := range services {
		if err := builder.build(s); err != nil {
			return err
		}
		if err := p.saveRecord(); err != nil {
			return err
		}
	}
	if len(services) == 0 {
		c.out.Line("Nothing to build: no selected service has the key build")
	}
	return nil
}

// serviceBuilder builds the images of services, each at most once.
type serviceBuilder struct {
	*composeProject
	node     cluster.ID      // resolves images, and has the default architecture
	finished map[string]bool // by service; false while its build is in progress
}

func (p *composeProject) newServiceBuilder(node cluster.ID) *serviceBuilder {
	return &serviceBuilder{p, node, map[string]bool{}}
}

// locatedBuildError is an error that already names a service's build section.
type locatedBuildError struct{ error }

// build builds a service's image, stores it under a tag that names its content, and records it.
func (b *serviceBuilder) build(s types.ServiceConfig) error {
	if finished, started := b.finished[s.Name]; finished {
		return nil
	} else if started {
		return fmt.Errorf("the builds of this service and of %q need each other's images: remove one dependency", s.Name)
	}
	b.finished[s.Name] = false
	reference, err := b.buildAnywhere(s)
	var image compose.Image
	if err == nil {
		image, err = b.resolveImage(b.node, reference)
	}
	if _, located := errors.AsType[locatedBuildError](err); err != nil && !located {
		err = locatedBuildError{errors.New(b.describe(compose.Problem{Key: []string{"services", s.Name, "build"}, Text: err.Error()}))}
	}
	if err != nil {
		return err
	}
	image.Content = "" // the tag names it
	b.record.Images[compose.ImageName(b.name, s)], b.finished[s.Name] = image, true
	b.notePushed(reference)
	return nil
}

// buildAnywhere builds on a node if possible, and else locally. It returns the image's name.
func (b *serviceBuilder) buildAnywhere(s types.ServiceConfig) (reference string, err error) {
	platform := s.Platform
	if n, _, err := b.client.Node(b.ctx(), b.node, api.Query{}); err == nil && n.Attributes["cpu.arch"] != "" {
		platform = cmp.Or(platform, "linux/"+n.Attributes["cpu.arch"])
	}
	choice := b.setting("builder", "BUILDER", "")
	switch feature := imagebuild.Unsupported(s.Build); {
	case choice == "local":
		return b.buildLocally(s, platform)
	case choice != "" && choice != "cluster":
		return "", fmt.Errorf("unknown builder %q: use cluster or local", truncateInput(choice))
	case feature != "":
		err = fmt.Errorf("nodes cannot run a build that uses %s", feature)
	default:
		if reference, err = b.buildOnNode(s, platform); !api.CannotBuild(err) {
			return reference, err
		}
	}
	if choice == "cluster" {
		return "", err
	}
	if _, missing := b.findLocalBuilder(); missing != nil {
		return "", fmt.Errorf("%v; a local build is not possible either: %v", err, missing)
	}
	b.out.Warn("service %q is built on this host: %v", s.Name, err)
	return b.buildLocally(s, platform)
}

func (b *serviceBuilder) buildOnNode(s types.ServiceConfig, platform string) (reference string, err error) {
	spec, err := imagebuild.FromCompose(b.source.Project, s.Build, platform)
	if err != nil {
		return "", err
	}
	if err := b.addServiceImages(spec, s); err != nil {
		return "", err
	}
	name := compose.ImageName(b.name, s)
	b.out.Line("Building %s for service %q", name, s.Name)
	nameFor := func(id string) string { return composeplan.BuiltImageName(b.name, name, []byte(id)) }
	_, err = b.newBuildRunner(b.client, b.namespace).Run(b.ctx(), spec, cluster.QualifyImageName(nameFor("")), func(built *cluster.PushedImage) []string {
		reference = nameFor(built.ID)
		return []string{cluster.QualifyImageName(reference)}
	})
	return reference, err
}

// addServiceImages builds the other services whose images a build uses, as an additional context or
// by name, and makes those names refer to the results.
func (b *serviceBuilder) addServiceImages(spec *imagebuild.Spec, s types.ServiceConfig) error {
	all, needed := b.source.AllServices(), map[string]string{} // services by context name
	if plan, err := spec.Check(); err == nil {                 // otherwise the build reports the error
		for _, other := range slices.Sorted(maps.Keys(all)) {
			name := compose.ImageName(b.name, all[other])
			if all[other].Build != nil && name != compose.ImageName(b.name, s) && slices.Contains(plan.Images, cluster.QualifyImageName(name)) {
				needed[strings.TrimSuffix((&cluster.PushedImage{Name: cluster.QualifyImageName(name)}).ShortName(), ":latest")] = other
			}
		}
	}
	for name, source := range s.Build.AdditionalContexts {
		if delete(needed, name); strings.HasPrefix(source, imagebuild.ServiceContextPrefix) {
			needed[name] = strings.TrimPrefix(source, imagebuild.ServiceContextPrefix)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(needed)) {
		other := all[needed[name]]
		if other.Build == nil {
			return fmt.Errorf("the additional context %q names the service %q, which has no build section", name, needed[name])
		}
		if err := b.build(other); err != nil {
			return err
		}
		if err := spec.AddContext(name, "docker-image://"+b.record.Images[compose.ImageName(b.name, other)].Reference); err != nil {
			return err
		}
	}
	return nil
}

// This file builds the images of Compose services, and implements `cluster compose build`.

package composecmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/buildflags"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/imagebuild"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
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
			buildflags.ProgressFlag(), composeBuilderFlag())...),
		Run: buildProject,
	})
}

func composeBuilderFlag() cli.Flag {
	return &cli.StringFlag{Name: "builder", Usage: "build images with `BUILDER`: cluster, or local for Docker or Podman (CLUSTER_BUILDER)"}
}

func buildProject(c *cli.Context) error {
	p, err := openProject(c, composeOptions(c, c.Args().Slice()...))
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
	if builder.job, err = buildflags.JobRequest(c); err != nil {
		return err
	}
	p.warnOfBuildKeys(services)
	for _, s := range services {
		if err := builder.build(s); err != nil {
			return err
		}
		// Another command may have changed the record during the build.
		if err := p.readRecord(); err != nil {
			return err
		}
		builder.recordAll()
		if err := p.removeUnusedImages(keptImageTags); err != nil { // each build has its own tag
			c.Out.Warn("cannot remove the project's unused images: %v", err)
		}
		if err := p.saveRecord(); err != nil {
			return err
		}
	}
	if len(services) == 0 {
		c.Out.Line("Nothing to build: no selected service has the key build")
	}
	return nil
}

// warnOfBuildKeys prints the warnings about the services' build sections that `up` would print.
func (p *composeProject) warnOfBuildKeys(services []types.ServiceConfig) {
	for _, problem := range compose.Translate(p.input()).Problems {
		if key := problem.Key; len(key) > 2 && key[2] == "build" && slices.ContainsFunc(services, func(s types.ServiceConfig) bool { return s.Name == key[1] }) {
			p.warnOnce(p.describe(problem))
		}
	}
}

// serviceBuilder builds the images of services, each at most once.
type serviceBuilder struct {
	*composeProject
	node  cluster.ID                // resolves images, and has the default architecture
	job   api.ImageBuildRequest     // the limits and the node pool
	built map[string]*compose.Image // by compose.ImageName; nil while the build is in progress
}

func (p *composeProject) newServiceBuilder(node cluster.ID) *serviceBuilder {
	return &serviceBuilder{composeProject: p, node: node, built: map[string]*compose.Image{}}
}

// locatedBuildError is an error that already names a service's build section.
type locatedBuildError struct{ error }

// build builds a service's image, stores it under a tag that names its content, and records it.
func (b *serviceBuilder) build(s types.ServiceConfig) error {
	name := compose.ImageName(b.name, s)
	if image, started := b.built[name]; image != nil {
		return nil
	} else if started {
		return fmt.Errorf("the builds of this service and of %q need each other's images: remove one dependency", s.Name)
	}
	b.built[name] = nil
	for _, other := range b.source.ServiceNames() {
		if o := b.source.Services[other]; o.Build != nil && compose.ImageName(b.name, o) == name && !reflect.DeepEqual(o.Build, s.Build) {
			b.warnOnce(fmt.Sprintf("services %q and %q build %s differently, and both run the build of %[1]q: give each its own image", s.Name, other, name))
		}
	}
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
	b.built[name] = &image
	b.recordAll()
	return nil
}

// recordAll adds the built images to the project's record.
func (b *serviceBuilder) recordAll() {
	for _, name := range slices.Sorted(maps.Keys(b.built)) {
		if image := b.built[name]; image != nil {
			b.record.Images[name] = *image
			b.notePushed(image.Reference)
		}
	}
}

// buildAnywhere builds on a node if possible, and else locally. It returns the image's name.
func (b *serviceBuilder) buildAnywhere(s types.ServiceConfig) (reference string, err error) {
	platform := s.Platform
	if n, _, err := b.client.Node(b.Ctx(), b.node, api.Query{}); err == nil && n.Attributes["cpu.arch"] != "" {
		platform = cmp.Or(platform, "linux/"+n.Attributes["cpu.arch"])
	}
	choice := b.Setting("builder", "BUILDER", "")
	switch feature := imagebuild.Unsupported(s.Build); {
	case choice == "local":
		return b.buildLocally(s, platform)
	case choice != "" && choice != "cluster":
		return "", fmt.Errorf("unknown builder %q: use cluster or local", cli.TruncateInput(choice))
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
	b.Out.Warn("service %q is built on this host: %v", s.Name, err)
	return b.buildLocally(s, platform)
}

func (b *serviceBuilder) buildOnNode(s types.ServiceConfig, platform string) (reference string, err error) {
	spec, err := imagebuild.FromCompose(b.source.Project, s.Build, platform, b.job)
	if err != nil {
		return "", err
	}
	used := imagebuild.UsedServices(b.source.Project, s)
	for _, context := range slices.Sorted(maps.Keys(used)) {
		other := used[context]
		if other.Build == nil {
			return "", fmt.Errorf("the additional context %q names a service that has no build section", context)
		}
		if err := b.build(other); err != nil {
			return "", err
		}
		if err := spec.AddContext(context, "docker-image://"+b.built[compose.ImageName(b.name, other)].Reference); err != nil {
			return "", err
		}
	}
	name, _, _ := strings.Cut(compose.ImageName(b.name, s), "@")
	b.Out.Line("Building %s for service %q", name, s.Name)
	_, err = buildflags.NewRunner(b.Context, b.client, b.namespace).Run(b.Ctx(), spec, cluster.QualifyImageName(name), func(built *cluster.PushedImage) []string {
		reference = composeplan.BuiltImageName(b.name, name, []byte(built.ID))
		return []string{cluster.QualifyImageName(reference)}
	})
	return reference, err
}

// This file implements `cluster compose build`: it builds images with a local Docker or Podman, and
// pushes them to the cluster.

package cmd

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func (app *application) composeBuild() *cli.Command {
	return app.newCommand(commandSpec{
		name: "build", short: "build the services' images, and push them to the cluster", args: "[SERVICE…]", maxArgs: -1,
		long:    "Builds with the local Docker, or else Podman, for the nodes' architecture. The next `up` deploys\nthe new images.",
		example: "cluster compose build --no-cache web && cluster compose up",
		flags: composeFlags(&cli.BoolFlag{Name: "no-cache", Usage: "do not use the build cache"},
			&cli.BoolFlag{Name: "pull", Usage: "pull newer versions of the base images"}),
		run: func(c *cmdContext) error {
			p, err := c.openProject(c.composeOptions(c.Args().Slice()...))
			if err != nil {
				return err
			}
			node, err := p.imageNode(nil)
			if err != nil {
				return err
			}
			built := 0
			for _, s := range p.namedServices() {
				if s.Build == nil {
					continue
				}
				s.Build.NoCache, s.Build.Pull = s.Build.NoCache || c.Bool("no-cache"), s.Build.Pull || c.Bool("pull")
				if err := p.buildImage(s, node); err != nil {
					return err
				}
				if err := p.saveRecord(); err != nil {
					return err
				}
				built++
			}
			if built == 0 {
				c.out.Line("Nothing to build: no selected service has the key build")
			}
			return nil
		},
	})
}

// findBuilder returns the first of docker and podman that can run a build.
func (p *composeProject) findBuilder() (string, error) {
	problem := "neither Docker nor Podman is installed: install one, or build elsewhere and use `cluster image push`"
	for _, name := range []string{"docker", "podman"} {
		if _, err := exec.LookPath(name); err != nil {
			continue
		}
		if exec.CommandContext(p.ctx(), name, "version").Run() == nil {
			return name, nil
		}
		problem = fmt.Sprintf("`%s version` fails: start its engine, or check your access to it", name)
	}
	return "", fmt.Errorf("%s", problem)
}

// buildImage builds a service's image for the node's architecture, pushes it under a tag that names
// its content, and records it.
func (p *composeProject) buildImage(s types.ServiceConfig, node cluster.ID) error {
	fail := func(err error) error {
		return fmt.Errorf("%s", p.describe(compose.Problem{Key: []string{"services", s.Name, "build"}, Text: err.Error()}))
	}
	builder, err := p.findBuilder()
	if err != nil {
		return fail(err)
	}
	name, platform := compose.ImageName(p.name, s), s.Platform
	if n, _, err := p.client.Node(p.ctx(), node, api.Query{}); err == nil && n.Attributes["cpu.arch"] != "" {
		platform = cmp.Or(platform, "linux/"+n.Attributes["cpu.arch"])
	}
	p.out.Line("Building %s for service %q with %s", name, s.Name, builder)
	args, env := composeplan.BuildArguments(p.source.Project, s, platform)
	build := exec.CommandContext(p.ctx(), builder, args...)
	build.Dir, build.Env, build.Stdout, build.Stderr = p.source.WorkingDir, append(os.Environ(), env...), p.app.stderr, p.app.stderr
	if s.Build.DockerfileInline != "" {
		build.Stdin = strings.NewReader(s.Build.DockerfileInline)
	}
	if err := build.Run(); err != nil {
		return fail(fmt.Errorf("%s build failed (%v): see its output above", builder, err))
	}
	content, err := exec.CommandContext(p.ctx(), builder, "image", "inspect", "--format", "{{json .RootFS}} {{json .Config}}", name).Output()
	if err != nil {
		return fail(fmt.Errorf("inspect the built image with %s: %v", builder, err))
	}
	reference := composeplan.BuiltImageName(p.name, name, content)
	err = withTempFile(func(file *os.File) error {
		save := exec.CommandContext(p.ctx(), builder, "save", name)
		save.Stdout, save.Stderr = file, p.app.stderr
		if err := save.Run(); err != nil {
			return fmt.Errorf("export the built image with %s: %v", builder, err)
		}
		return p.pushImageArchive(p.client, p.namespace, reference, file.Name())
	})
	if err != nil {
		return fail(err)
	}
	image, err := p.resolveImage(node, reference)
	if err != nil {
		return fail(err)
	}
	image.Content = "" // the tag names it
	p.record.Images[name] = image
	p.notePushed(reference)
	return nil
}

// This file builds the image of a Compose service with a local Docker or Podman.

package composecmd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cmd/internal/composeplan"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/jobspec/compose"
)

// findLocalBuilder returns the first of docker and podman that can run a build.
func (p *composeProject) findLocalBuilder() (string, error) {
	problem := "neither Docker nor Podman is installed: install one, or build elsewhere and use `cluster image push`"
	for _, name := range []string{"docker", "podman"} {
		if _, err := exec.LookPath(name); err != nil {
			continue
		}
		if exec.CommandContext(p.Ctx(), name, "version").Run() == nil {
			return name, nil
		}
		problem = fmt.Sprintf("`%s version` fails: start its engine, or check your access to it", name)
	}
	return "", errors.New(problem)
}

// buildLocally builds a service's image on this host, pushes it, and returns its name in the cluster.
func (p *composeProject) buildLocally(s types.ServiceConfig, platform string) (string, error) {
	builder, err := p.findLocalBuilder()
	if err != nil {
		return "", err
	}
	name := compose.ImageName(p.name, s)
	p.Out.Line("Building %s for service %q with %s", name, s.Name, builder)
	args, env := composeplan.BuildArguments(p.source.Project, s, platform)
	build := exec.CommandContext(p.Ctx(), builder, args...)
	build.Dir, build.Env, build.Stdout, build.Stderr = p.source.WorkingDir, append(os.Environ(), env...), p.App.Stderr, p.App.Stderr
	if s.Build.DockerfileInline != "" {
		build.Stdin = strings.NewReader(s.Build.DockerfileInline)
	}
	if err := build.Run(); err != nil {
		return "", fmt.Errorf("%s build failed (%v): see its output above", builder, err)
	}
	content, err := exec.CommandContext(p.Ctx(), builder, "image", "inspect", "--format", "{{json .RootFS}} {{json .Config}}", name).Output()
	if err != nil {
		return "", fmt.Errorf("inspect the built image with %s: %v", builder, err)
	}
	reference := composeplan.BuiltImageName(p.name, name, content)
	return reference, withTempFile(func(file *os.File) error {
		save := exec.CommandContext(p.Ctx(), builder, "save", name)
		save.Stdout, save.Stderr = file, p.App.Stderr
		if err := save.Run(); err != nil {
			return fmt.Errorf("export the built image with %s: %v", builder, err)
		}
		return transfer.PushImageArchive(p.Context, p.client, p.namespace, reference, file.Name())
	})
}

// This file builds the images of Compose services: on a node, or with a local Docker or Podman.

package imagebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// ComposeBuilder implements deploy.Builder. It builds each image at most once, and must not be used
// after an error.
type ComposeBuilder struct {
	Project   *composefile.Project
	Client    *api.Client
	Choice    string                // "cluster", "local", or "" for the first of those that is possible
	Job       api.ImageBuildRequest // the limits and the node pool
	Pull      bool                  // builds on nodes look for newer base images, whatever the files say
	NewRunner func() *Runner
	// Push pushes the image archive that write produces.
	Push   func(ctx context.Context, name string, write func(io.Writer) error) error
	Stderr io.Writer // gets the output of a local build
	Printf func(format string, args ...any)
	Warn   func(text string)
	// Current has the references of the images that other builds use as they are, by compose.ImageName.
	Current map[string]string

	node    cluster.ID        // has the default architecture
	started map[string]bool   // by compose.ImageName
	built   map[string]string // references, likewise
}

// Build implements deploy.Builder. The result includes the images of earlier calls.
func (b *ComposeBuilder) Build(ctx context.Context, service string, node cluster.ID) (map[string]string, error) {
	if b.node = node; b.built == nil {
		b.started, b.built = map[string]bool{}, map[string]string{}
	}
	err := b.build(ctx, b.Project.Services[service])
	return maps.Clone(b.built), err
}

// BuildError is a failed build, located at its service's build section.
type BuildError struct {
	Problem project.Problem
	// Transient means that a node, the servers or a registry were unavailable.
	Transient bool
	// MissingImage means that a registry does not have a base image, at least not yet.
	MissingImage bool
	// LoginRejected means that the registry of a base image has rejected the namespace's login.
	LoginRejected bool
}

func (e *BuildError) Error() string { return e.Problem.String() }

// transientError is a failure of a build that is not caused by its files.
type transientError struct{ error }

func (e transientError) Unwrap() error { return e.error }

// build builds a service's image, and stores it under a tag that names its content.
func (b *ComposeBuilder) build(ctx context.Context, s types.ServiceConfig) error {
	name := compose.ImageName(b.Project.Name, s)
	if b.built[name] != "" {
		return nil
	} else if b.started[name] {
		return fmt.Errorf("the builds of this service and of %q need each other's images: remove one dependency", s.Name)
	}
	b.started[name] = true
	for _, other := range b.Project.ServiceNames() {
		if o := b.Project.Services[other]; o.Build != nil && compose.ImageName(b.Project.Name, o) == name && !reflect.DeepEqual(o.Build, s.Build) {
			b.Warn(fmt.Sprintf("services %q and %q build %s differently, and both run the build of %[1]q: give each its own image", s.Name, other, name))
		}
	}
	reference, err := b.buildAnywhere(ctx, s)
	if _, located := errors.AsType[*BuildError](err); err != nil && !located {
		problem := b.Project.Explain(project.Problem{Code: project.ProblemBuild, Service: s.Name, Text: err.Error()})
		failure, failed := errors.AsType[*buildsession.Failure](err)
		err = &BuildError{Problem: problem, MissingImage: failed && failure.MissingImage, LoginRejected: failed && failure.LoginRejected,
			Transient: cluster.CodeOf(err) == cluster.CodeUnavailable || errors.As(err, new(transientError))}
	}
	if err != nil {
		return err
	}
	b.built[name] = reference
	return nil
}

// buildAnywhere builds on a node if possible, and else locally. It returns the image's name.
func (b *ComposeBuilder) buildAnywhere(ctx context.Context, s types.ServiceConfig) (reference string, err error) {
	platform := s.Platform
	if n, _, err := b.Client.Node(ctx, b.node, api.Query{}); err == nil && n.Attributes["cpu.arch"] != "" {
		platform = cmp.Or(platform, "linux/"+n.Attributes["cpu.arch"])
	}
	switch feature := Unsupported(s.Build); {
	case b.Choice == "local":
		return b.buildLocally(ctx, s, platform)
	case b.Choice != "" && b.Choice != "cluster":
		return "", fmt.Errorf("unknown builder %.40q: use cluster or local", b.Choice)
	case feature != "":
		err = fmt.Errorf("nodes cannot run a build that uses %s", feature)
	default:
		if reference, err = b.buildOnNode(ctx, s, platform); !api.CannotBuild(err) {
			return reference, err
		}
	}
	if b.Choice == "cluster" {
		return "", err
	}
	if _, missing := findLocalBuilder(ctx); missing != nil {
		return "", fmt.Errorf("%v; a local build is not possible either: %v", err, missing)
	}
	b.Warn(fmt.Sprintf("service %q is built on this host: %v", s.Name, err))
	return b.buildLocally(ctx, s, platform)
}

func (b *ComposeBuilder) buildOnNode(ctx context.Context, s types.ServiceConfig, platform string) (reference string, err error) {
	spec, err := FromCompose(b.Project.Project, s.Build, platform, b.Job)
	if err != nil {
		return "", err
	}
	spec.Pull = spec.Pull || b.Pull
	used := UsedServices(b.Project.Project, s)
	for _, context := range slices.Sorted(maps.Keys(used)) {
		other := used[context]
		if other.Build == nil {
			return "", fmt.Errorf("the additional context %q names a service that has no build section", context)
		}
		base := compose.ImageName(b.Project.Name, other)
		if b.Current[base] == "" {
			if err := b.build(ctx, other); err != nil {
				return "", err
			}
		}
		if err := spec.AddContext(context, "docker-image://"+cmp.Or(b.Current[base], b.built[base])); err != nil {
			return "", err
		}
	}
	name, _, _ := strings.Cut(compose.ImageName(b.Project.Name, s), "@")
	b.Printf("Building %s for service %q", name, s.Name)
	runner := b.NewRunner()
	_, err = runner.Run(ctx, spec, cluster.QualifyImageName(name), func(built *cluster.PushedImage) []string {
		reference = BuiltImageName(b.Project.Name, name, []byte(built.ID))
		return []string{cluster.QualifyImageName(reference)}
	})
	if failure, failed := errors.AsType[*buildsession.Failure](err); failed && len(failure.Output) == 0 && b.lacksRegistry(ctx, runner.Namespace, spec) {
		err = transientError{err}
	}
	return reference, err
}

// lacksRegistry reports whether the registry of one of a build's images is unavailable.
func (b *ComposeBuilder) lacksRegistry(ctx context.Context, namespace string, spec *Spec) bool {
	plan, err := spec.Check()
	return err == nil && slices.ContainsFunc(plan.Images, func(name string) bool {
		_, err := b.Client.ResolveImage(ctx, b.node, namespace, name)
		return cluster.CodeOf(err) == cluster.CodeUnavailable
	})
}

// findLocalBuilder returns the first of docker and podman that can run a build.
func findLocalBuilder(ctx context.Context) (string, error) {
	problem := "neither Docker nor Podman is installed: install one, or build elsewhere and use `cluster image push`"
	for _, name := range []string{"docker", "podman"} {
		if _, err := exec.LookPath(name); err != nil {
			continue
		}
		if exec.CommandContext(ctx, name, "version").Run() == nil {
			return name, nil
		}
		problem = fmt.Sprintf("`%s version` fails: start its engine, or check your access to it", name)
	}
	return "", errors.New(problem)
}

// buildLocally builds a service's image on this host, pushes it, and returns its name in the cluster.
func (b *ComposeBuilder) buildLocally(ctx context.Context, s types.ServiceConfig, platform string) (string, error) {
	builder, err := findLocalBuilder(ctx)
	if err != nil {
		return "", err
	}
	name := compose.ImageName(b.Project.Name, s)
	b.Printf("Building %s for service %q with %s", name, s.Name, builder)
	args, env := BuildArguments(b.Project.Project, s, platform)
	build := exec.CommandContext(ctx, builder, args...)
	build.Dir, build.Env, build.Stdout, build.Stderr = b.Project.WorkingDir, append(os.Environ(), env...), b.Stderr, b.Stderr
	if s.Build.DockerfileInline != "" {
		build.Stdin = strings.NewReader(s.Build.DockerfileInline)
	}
	if err := build.Run(); err != nil {
		return "", fmt.Errorf("%s build failed (%v): see its output above", builder, err)
	}
	content, err := exec.CommandContext(ctx, builder, "image", "inspect", "--format", "{{json .RootFS}} {{json .Config}}", name).Output()
	if err != nil {
		return "", fmt.Errorf("inspect the built image with %s: %v", builder, err)
	}
	reference := BuiltImageName(b.Project.Name, name, content)
	return reference, b.Push(ctx, reference, func(file io.Writer) error {
		save := exec.CommandContext(ctx, builder, "save", name)
		save.Stdout, save.Stderr = file, b.Stderr
		if err := save.Run(); err != nil {
			return fmt.Errorf("export the built image with %s: %v", builder, err)
		}
		return nil
	})
}

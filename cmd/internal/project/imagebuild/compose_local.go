// This file translates a service's build section into the arguments of `docker build`.

package imagebuild

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/jobspec/compose"
)

// BuildArguments returns the arguments of docker or podman that build a service's image, in the
// project's directory. The values of build arguments are in env, so that other users of the host
// cannot see them. An inline Dockerfile is read from standard input. platform may be "".
func BuildArguments(project *types.Project, s types.ServiceConfig, platform string) (args, env []string) {
	b := s.Build
	args = []string{"build"}
	add := func(flag string, values ...string) {
		for _, value := range values {
			if value != "" {
				args = append(args, flag, value)
			}
		}
	}
	add("--tag", compose.ImageName(project.Name, s))
	switch {
	case b.DockerfileInline != "":
		add("--file", "-")
	case b.Dockerfile == "Dockerfile":
	case filepath.IsAbs(b.Dockerfile) || !filepath.IsAbs(b.Context): // the context is a URL
		add("--file", b.Dockerfile)
	default:
		add("--file", filepath.Join(b.Context, b.Dockerfile))
	}
	add("--platform", platform)
	add("--target", b.Target)
	add("--network", b.Network)
	add("--cache-from", b.CacheFrom...)
	add("--add-host", slices.Sorted(slices.Values(b.ExtraHosts.AsList(":")))...)
	for _, name := range slices.Sorted(maps.Keys(b.Args)) {
		switch value := b.Args[name]; {
		case value == nil:
		case affectsBuilder(name):
			add("--build-arg", name+"="+*value)
		default:
			add("--build-arg", name)
			env = append(env, name+"="+*value)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(b.Labels)) {
		add("--label", name+"="+b.Labels[name])
	}
	for _, name := range slices.Sorted(maps.Keys(b.AdditionalContexts)) {
		add("--build-context", name+"="+b.AdditionalContexts[name])
	}
	for _, key := range b.SSH {
		add("--ssh", strings.TrimSuffix(key.ID+"="+key.Path, "="))
	}
	for _, use := range b.Secrets {
		id, secret := "id="+cmp.Or(use.Target, use.Source), project.Secrets[use.Source]
		if secret.Environment != "" {
			add("--secret", id+",env="+secret.Environment)
			env = append(env, secret.Environment+"="+project.Environment[secret.Environment])
		} else {
			add("--secret", id+",src="+secret.File)
		}
	}
	if b.ShmSize > 0 {
		add("--shm-size", fmt.Sprint(int64(b.ShmSize)))
	}
	if b.NoCache {
		args = append(args, "--no-cache")
	}
	if b.Pull {
		args = append(args, "--pull")
	}
	return append(args, "--", b.Context), env
}

// affectsBuilder reports whether an environment variable would change how the build program itself runs.
func affectsBuilder(name string) bool {
	return slices.Contains([]string{"PATH", "HOME", "USER", "TMPDIR"}, name) || slices.ContainsFunc(
		[]string{"DOCKER_", "BUILDX_", "BUILDKIT_", "CONTAINER", "XDG_", "LD_"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// BuiltImageName returns the name under which a built image is pushed. Its tag depends on the project,
// so that projects do not remove each other's images, and on content, which describes the image.
func BuiltImageName(project, name string, content []byte) string {
	name, _, _ = strings.Cut(name, "@")
	if i := strings.LastIndexByte(name, ':'); i > strings.LastIndexByte(name, '/') {
		name = name[:i]
	}
	sum := sha256.Sum256(append([]byte(project+"\n"), content...))
	return fmt.Sprintf("%s:build-%x", name, sum[:6])
}

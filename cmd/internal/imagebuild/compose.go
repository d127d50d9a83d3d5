// This file translates the build section of a Compose service.

package imagebuild

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// ServiceContextPrefix starts an additional context that is the image of another service.
const ServiceContextPrefix = "service:"

// Unsupported returns what a build section uses that nodes cannot build, or "".
func Unsupported(b *types.BuildConfig) string {
	isRemote := func(source string) bool {
		return !filepath.IsAbs(source) && !strings.HasPrefix(source, "docker-image://") && !strings.HasPrefix(source, ServiceContextPrefix)
	}
	switch {
	case len(b.SSH) > 0:
		return "ssh"
	case isRemote(b.Context) || slices.ContainsFunc(slices.Collect(maps.Values(b.AdditionalContexts)), isRemote):
		return "a context that is a URL"
	}
	return ""
}

// FromCompose returns the build of a section for which Unsupported is "". The caller adds the
// contexts that are other services. cache_from is ignored, because nodes use their own cache.
func FromCompose(project *types.Project, b *types.BuildConfig, platform string) (*Spec, error) {
	s := &Spec{}
	s.Target, s.Labels, s.NoCache, s.Pull, s.ShmSize = b.Target, b.Labels, b.NoCache, b.Pull, int64(b.ShmSize)
	for name, value := range b.Args {
		if value != nil {
			set(&s.BuildArgs, name, *value)
		}
	}
	errs := []error{s.SetContext(b.Context), s.SetPlatform(platform), s.SetNetwork(b.Network)}
	for _, host := range slices.Sorted(slices.Values(b.ExtraHosts.AsList("="))) {
		errs = append(errs, s.AddHost(host))
	}
	for _, name := range slices.Sorted(maps.Keys(b.AdditionalContexts)) {
		if source := b.AdditionalContexts[name]; !strings.HasPrefix(source, ServiceContextPrefix) {
			errs = append(errs, s.AddContext(name, source))
		}
	}
	for _, use := range b.Secrets {
		if id, secret := cmp.Or(use.Target, use.Source), project.Secrets[use.Source]; secret.Environment != "" {
			errs = append(errs, s.AddSecret("id="+id+",env="+secret.Environment, project.Environment.Resolve))
		} else {
			errs = append(errs, s.AddSecretFile(id, secret.File))
		}
	}
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	switch {
	case b.DockerfileInline != "":
		return s, s.ReadDockerfile("dockerfile_inline", strings.NewReader(b.DockerfileInline))
	case b.Dockerfile == "Dockerfile": // also if the key is missing
		return s, s.LoadDockerfile("")
	case filepath.IsAbs(b.Dockerfile):
		return s, s.LoadDockerfile(b.Dockerfile)
	}
	return s, s.LoadDockerfile(filepath.Join(b.Context, b.Dockerfile))
}

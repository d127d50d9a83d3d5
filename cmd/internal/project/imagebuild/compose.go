// This file translates the build section of a Compose service.

package imagebuild

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

// serviceContextPrefix starts an additional context that is the image of another service.
const serviceContextPrefix = "service:"

// Unsupported returns what a build section uses that nodes cannot build, or "".
func Unsupported(b *types.BuildConfig) string {
	isRemote := func(source string) bool {
		return !filepath.IsAbs(source) && !strings.HasPrefix(source, "docker-image://") && !strings.HasPrefix(source, serviceContextPrefix)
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
// contexts of UsedServices. cache_from is ignored, because nodes use their own cache.
func FromCompose(project *types.Project, b *types.BuildConfig, platform string, job api.ImageBuildRequest) (*Spec, error) {
	s := &Spec{Job: job}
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
		if source := b.AdditionalContexts[name]; !strings.HasPrefix(source, serviceContextPrefix) {
			errs = append(errs, s.AddContext(name, source))
		}
	}
	for _, use := range b.Secrets {
		if id, secret := cmp.Or(use.Target, use.Source), project.Secrets[use.Source]; secret.Environment != "" {
			errs = append(errs, s.AddSecret("id="+id+",env="+secret.Environment, project.Environment.Resolve))
		} else {
			if secret.File != "" && !filepath.IsAbs(secret.File) {
				secret.File = filepath.Join(project.WorkingDir, secret.File)
			}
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

// UsedServices returns the other services whose images a service's build uses, by the name of the
// context that stands for each. A build names such an image in its Dockerfile, or the service in an
// additional context.
func UsedServices(project *types.Project, s types.ServiceConfig) map[string]types.ServiceConfig {
	all, used := project.AllServices(), map[string]types.ServiceConfig{}
	section := *s.Build
	section.Secrets = nil // they need not exist yet
	var images []string
	if spec, err := FromCompose(project, &section, s.Platform, api.ImageBuildRequest{}); err == nil { // the build reports errors
		if plan, err := spec.Check(); err == nil {
			images = plan.Images
		}
	}
	for _, other := range slices.Backward(slices.Sorted(maps.Keys(all))) { // the first builder of an image wins
		name := compose.ImageName(project.Name, all[other])
		image := cluster.PushedImage{Name: cluster.QualifyImageName(name)}
		if all[other].Build != nil && name != compose.ImageName(project.Name, s) && slices.Contains(images, image.Name) {
			used[strings.TrimSuffix(image.ShortName(), ":latest")] = all[other]
		}
	}
	for name, source := range section.AdditionalContexts {
		if other, isService := strings.CutPrefix(source, serviceContextPrefix); isService {
			used[name] = all[other]
		}
	}
	return used
}

// This file mounts stored files as secrets, configs and bind mounts.

package composefile

import (
	"cmp"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"
)

// useStoredFiles gives the enabled services the stored files that they mount. Those reach a task through
// its job's variable, like secrets from the environment.
func (p *Project) useStoredFiles() {
	redirect := func(section, name string, source types.FileObjectConfig, required bool) types.FileObjectConfig {
		if key := p.stored.find(source.File); key != "" && source.File != "" {
			source.File, source.Environment, p.Environment[key] = "", key, p.stored.items[key]
		} else if required && p.stored.isMissing(source.File) {
			p.addMissing(source.File, section, name, "file")
		}
		return source
	}
	p.storedMounts = map[string]string{}
	for _, name := range p.ServiceNames() {
		s := p.Services[name]
		s.Volumes = p.stored.expandDirectories(s.Volumes)
		p.Services[name] = s
		for i, use := range slices.Concat(s.Secrets, cmp.Or(s.Build, new(types.BuildConfig)).Secrets) {
			if secret, defined := p.Secrets[use.Source]; defined {
				required := i < len(s.Secrets) || s.Image == "" // an image with a name may be pulled, not built
				p.Secrets[use.Source] = types.SecretConfig(redirect("secrets", use.Source, types.FileObjectConfig(secret), required))
			}
		}
		for _, use := range s.Configs {
			if config, defined := p.Configs[use.Source]; defined {
				p.Configs[use.Source] = types.ConfigObjConfig(redirect("configs", use.Source, types.FileObjectConfig(config), true))
			}
		}
		for source, at := range ServiceFiles(p.Project, s) {
			if key := p.stored.find(source); key != "" && at[0] == "volumes" {
				p.storedMounts[source] = p.stored.items[key]
			}
		}
		for _, v := range s.Volumes { // read-only mounts of a missing path have a warning of their own
			if p.stored.items != nil && isRelativeBind(v) && !v.ReadOnly && p.stored.isMissing(v.Source) && p.stored.find(v.Source) == "" && isFileName(v.Source) && isFileName(v.Target) {
				p.MissingMounts = append(p.MissingMounts, MissingFile{p.stored.path(v.Source), []string{"services", name, "volumes"}})
			}
		}
	}
	p.checkStoredKeys()
}

func isRelativeBind(v types.ServiceVolumeConfig) bool {
	return v.Type == types.VolumeTypeBind && !filepath.IsAbs(v.Source) && !strings.HasPrefix(v.Source, "~")
}

// isFileName reports whether a path has an ending that directories rarely have.
func isFileName(name string) bool {
	base := filepath.Base(name)
	extension := filepath.Ext(base)
	return base == dotenv.DotEnv || strings.HasSuffix(base, "file") && base != strings.ToLower(base) || // such as Caddyfile
		extension != base && strings.Trim(extension, ".d0123456789") != ""
}

// expandDirectories replaces each read-only mount of a missing directory with mounts of the files stored in it.
func (s *storedItems) expandDirectories(mounts []types.ServiceVolumeConfig) (all []types.ServiceVolumeConfig) {
	for _, v := range mounts {
		before := len(all)
		for _, file := range slices.Sorted(maps.Keys(s.keys)) {
			inner, inside := strings.CutPrefix(file, s.path(v.Source)+"/")
			if inside && isRelativeBind(v) && v.ReadOnly && s.items[s.keys[file]] != "" && s.isMissing(v.Source) {
				one := v
				one.Source, one.Target = path.Join(v.Source, inner), path.Join(v.Target, inner)
				all = append(all, one)
			}
		}
		if len(all) == before {
			all = append(all, v)
		}
	}
	return all
}

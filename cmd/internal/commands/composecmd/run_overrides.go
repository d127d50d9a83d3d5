// This file applies the flags of `cluster compose run` to its service.

package composecmd

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cmd/internal/cli"
)

// oneOffService returns the service with the overrides of the command line.
func (p *composeProject) oneOffService(name string) (s types.ServiceConfig, err error) {
	s = p.source.Services[name]
	s.Tty, s.StdinOpen = false, p.Bool("detach") && p.Bool("interactive") // so that a shell keeps running
	if p.IsSet("entrypoint") {
		s.Entrypoint, s.Command = types.ShellCommand{}, nil
		if err := s.Entrypoint.DecodeMapstructure(p.String("entrypoint")); err != nil {
			return s, fmt.Errorf("read flag --entrypoint: %w", err)
		}
	}
	if p.NArg() > 1 {
		s.Command = p.Args().Tail()
	}
	if p.IsSet("user") {
		s.User = p.String("user")
	}
	if p.IsSet("workdir") {
		s.WorkingDir = p.String("workdir")
	}
	added, dropped := p.StringSlice("cap-add"), p.StringSlice("cap-drop")
	s.CapAdd, s.CapDrop = slices.Concat(without(s.CapAdd, dropped), added), slices.Concat(without(s.CapDrop, added), dropped)
	for _, override := range []func(*types.ServiceConfig) error{p.overrideEnvironment, p.overrideLabels, p.overridePorts, p.overrideVolumes} {
		if err := override(&s); err != nil {
			return s, err
		}
	}
	return s, nil
}

func without(list, removed []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(item string) bool { return slices.Contains(removed, item) })
}

func (p *composeProject) overrideEnvironment(s *types.ServiceConfig) error {
	fromFiles, err := dotenv.GetEnvFromFile(p.source.Environment, p.StringSlice("env-from-file"))
	if err != nil {
		return fmt.Errorf("read flag --env-from-file: %w", err)
	}
	s.Environment = types.MappingWithEquals{}.OverrideBy(s.Environment).OverrideBy(types.Mapping(fromFiles).ToMappingWithEquals()).
		OverrideBy(types.NewMappingWithEquals(p.expandEnvFlags(p.StringSlice("env"))))
	return nil
}

func (p *composeProject) overrideLabels(s *types.ServiceConfig) error {
	s.Labels = maps.Clone(s.Labels)
	for _, text := range p.StringSlice("label") {
		key, value, found := strings.Cut(text, "=")
		if !found || key == "" {
			return fmt.Errorf("read flag --label %q: expected KEY=VALUE", cli.TruncateInput(text))
		}
		s.Labels = s.Labels.Add(key, value)
	}
	return nil
}

func (p *composeProject) overridePorts(s *types.ServiceConfig) error {
	if !p.IsSet("publish") {
		return nil
	}
	if p.Bool("service-ports") {
		return fmt.Errorf("--publish and --service-ports contradict each other: omit one")
	}
	s.Ports = nil
	for _, text := range p.StringSlice("publish") {
		ports, err := types.ParsePortConfig(text)
		if err != nil {
			return fmt.Errorf("read flag --publish %q: %w", cli.TruncateInput(text), err)
		}
		s.Ports = append(s.Ports, ports...)
	}
	return nil
}

// overrideVolumes adds the mounts of --volume, which replace those with the same target.
func (p *composeProject) overrideVolumes(s *types.ServiceConfig) error {
	for _, text := range p.StringSlice("volume") {
		v, err := format.ParseVolume(text)
		if err == nil && v.Type == types.VolumeTypeBind {
			v.Source, err = p.oneOffBindSource(v)
		}
		if err != nil {
			return fmt.Errorf("read flag --volume %q: %w", cli.TruncateInput(text), err)
		}
		if _, declared := p.source.Volumes[v.Source]; v.Type == types.VolumeTypeVolume && v.Source != "" && !declared {
			if p.source.Volumes == nil {
				p.source.Volumes = types.Volumes{}
			}
			p.source.Volumes[v.Source] = types.VolumeConfig{Name: v.Source, External: true} // so that `down -v` keeps it
		}
		others := slices.DeleteFunc(slices.Clone(s.Volumes), func(old types.ServiceVolumeConfig) bool { return path.Clean(old.Target) == path.Clean(v.Target) })
		s.Volumes = append(others, v)
	}
	return nil
}

// oneOffBindSource returns the source of a bind mount in the form that the translator requires. A
// path that a service writes to is the same storage as the service's, and a read-only path in or
// beside the project is shipped. All others are host paths, because output that went into a copy
// would never reach the user.
func (p *composeProject) oneOffBindSource(v types.ServiceVolumeConfig) (string, error) {
	if strings.HasPrefix(v.Source, "~") {
		return v.Source, nil
	}
	absolute, err := filepath.Abs(v.Source)
	if err != nil {
		return "", err
	}
	relative, err := filepath.Rel(p.source.WorkingDir, absolute)
	_, missing := os.Stat(absolute)
	shipped := v.ReadOnly && missing == nil && (strings.HasPrefix(v.Source, ".") || filepath.IsLocal(relative))
	if err == nil && (shipped || isServiceData(p.source.Project, filepath.ToSlash(relative))) {
		return filepath.ToSlash(relative), nil
	}
	if path.IsAbs(v.Source) {
		return v.Source, nil
	}
	return absolute, nil
}

// isServiceData reports whether a relative path is in a writable bind mount of an enabled service.
func isServiceData(p *types.Project, relative string) bool {
	for _, s := range p.Services {
		for _, v := range s.Volumes {
			inner, err := filepath.Rel(cmp.Or(v.Source, "/"), relative)
			if v.Type == types.VolumeTypeBind && !v.ReadOnly && err == nil && filepath.IsLocal(inner) {
				return true
			}
		}
	}
	return false
}

// This file loads a Compose project from a run's source.

package projectrun

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/server/api"
)

func (r *run) openCompose(ctx context.Context, files *sourceFiles) (deployment, error) {
	o := composefile.Options{Name: r.spec.Project, Dir: filepath.Join(r.root, files.dir), Profiles: r.spec.Settings.Profiles, Stdin: strings.NewReader("")}
	if !files.implied {
		for _, name := range files.names {
			o.Files = append(o.Files, filepath.Join(r.root, name))
		}
		o.Dir = filepath.Dir(o.Files[0])
	}
	o.Environ, o.Stored = []string{"PWD=" + o.Dir}, r.values
	loaded, blockers, err := r.loadCompose(ctx, o, files)
	if err != nil {
		return nil, err
	}
	warn := func(text string) { r.reporter.addProblem(parseProblem(text, false)) }
	for _, text := range loaded.Warnings {
		warn(text)
	}
	for i, mount := range loaded.MissingMounts {
		name, remedy := r.describeMissing(loaded, loaded.MissingMounts[i:i+1], files)
		r.reporter.addProblem(project.Problem{Position: loaded.Locate(mount.Key),
			Text: fmt.Sprintf("the project's source lacks %s, so a directory is mounted in its place: commit the file, or %s", name, remedy)})
	}
	for _, profile := range o.Profiles {
		if profile != "*" && !slices.Contains(loaded.AllServices().GetProfiles(), profile) {
			warn(fmt.Sprintf("no service has the profile %q, so it activates nothing: correct the project's profiles", profile))
		}
	}
	local := &projectdir.Files{Dir: loaded.WorkingDir, Checkout: true}
	source := &composeSource{Translator: &composefile.Translator{Project: loaded, Files: local, Namespace: r.spec.Namespace}, inputs: map[string]string{}}
	if problems := source.inspect(ctx, files); len(problems) > 0 {
		return nil, &project.InvalidError{Project: r.spec.Project, Problems: append(blockers, withoutSkipped(problems, loaded.Skipped)...)}
	}
	uploader := projectcli.Uploader{Context: r.command, Client: r.client, Namespace: r.spec.Namespace}
	builder := uploader.NewBuilder(loaded, warn)
	builder.Choice, builder.Pull = "cluster", r.spec.Pull
	return &services{run: r, builder: builder, blockers: blockers, skipped: loaded.Skipped,
		in: deploy.Input{Source: source, Files: local, Uploader: uploader, Builder: builder, CheckTasks: projectcli.TaskChecker(r.command)}}, nil
}

// loadCompose loads a project. blockers are its problems that would hide others: unset variables, an
// inactive profile and missing files. It works around them, so that a plan finds what else must change.
func (r *run) loadCompose(ctx context.Context, o composefile.Options, files *sourceFiles) (_ *composefile.Project, blockers []project.Problem, _ error) {
	for hasEmptyFiles, profiles := false, o.Profiles; ; {
		loaded, err := composefile.Load(ctx, o)
		switch unset := errors.As(err, new(*composefile.UnsetError)); {
		case unset && !o.SkipUnset:
			blockers, o.SkipUnset = append(blockers, problemsOf(err)...), true
		case err != nil && len(blockers) == 0:
			return nil, nil, err
		case err != nil:
			if !o.SkipUnset { // otherwise it can result from the skipped values
				blockers = append(blockers, problemsOf(err)...)
			}
			return nil, nil, &project.InvalidError{Project: r.spec.Project, Problems: blockers}
		case len(loaded.Services) == 0 && len(loaded.DisabledServices) > 0 && len(o.Profiles) == len(profiles):
			all := slices.Sorted(slices.Values(loaded.AllServices().GetProfiles()))
			blockers = append(blockers, project.Problem{Fatal: true, Text: fmt.Sprintf("the files define no enabled service, so nothing was changed or pruned: "+
				"activate one of the profiles %s, as with %s", strings.Join(all, ", "), r.commandLine("project update", r.spec.Project, "-profile", cluster.ShellWord(all[0])))})
			o.Profiles = append(slices.Clone(profiles), all[0])
		case len(loaded.Missing) > 0 && !hasEmptyFiles:
			blockers, o.Stored, hasEmptyFiles = append(blockers, r.missingFiles(loaded, files)), maps.Clone(o.Stored), true
			for _, file := range loaded.Missing {
				o.Stored[file.Path] = ""
			}
		default:
			return loaded, blockers, nil
		}
	}
}

// withoutSkipped removes the problems that the lack of skipped values can have caused; see
// composefile.Project.Skipped.
func withoutSkipped(problems []project.Problem, skipped []string) []project.Problem {
	return slices.DeleteFunc(problems, func(p project.Problem) bool {
		return p.OptIn == "" && p.Code != project.ProblemNoDockerEngine &&
			slices.ContainsFunc(skipped, func(key string) bool { return strings.HasPrefix(p.Key+".", key+".") })
	})
}

// missingFiles returns one problem for all files that are neither in the source nor stored.
func (r *run) missingFiles(p *composefile.Project, files *sourceFiles) project.Problem {
	names, remedy := r.describeMissing(p, p.Missing, files)
	return project.Problem{Position: p.Locate(p.Missing[0].Key), Fatal: true, Text: fmt.Sprintf("the project's source lacks %s: %s", names, remedy)}
}

// describeMissing lists files, and says how to store them.
func (r *run) describeMissing(p *composefile.Project, missing []composefile.MissingFile, files *sourceFiles) (list, remedy string) {
	var names []string
	args := []string{"-merge", "-raw", api.ProjectVariablePath(r.spec.Project)}
	for _, file := range missing {
		name := file.Path
		if relative, err := filepath.Rel(p.WorkingDir, name); err == nil && strings.HasPrefix(name, files.root+"/") {
			name = project.DisplayPath(relative)
		}
		names, args = append(names, name), append(args, cluster.ShellWord(name)+"=@"+cluster.ShellWord(name))
	}
	return strings.Join(names, ", "), "on a host that has the files, run this in the Compose file's directory to store them: " + r.commandLine("var put", args...)
}

// composeSource is a Compose project whose images are built when their inputs change.
type composeSource struct {
	*composefile.Translator
	inputs map[string]string // by service; see project.ImageSource
}

// Translate implements project.Source.
func (s *composeSource) Translate(record project.Record) *project.Bundle {
	b := s.Translator.Translate(record)
	for service, image := range b.Images {
		image.Inputs = s.inputs[image.Service]
		image.CanBuild = image.Inputs != ""
		b.Images[service] = image
	}
	for _, name := range s.ServiceNames() {
		for _, v := range s.Services[name].Volumes {
			if v.Type == types.VolumeTypeBind && strings.HasPrefix(v.Source, "~") && record.Home == "" {
				b.Problems = append(b.Problems, s.problem(name, v.Source+" is in a user's home directory, which a project from a repository or the web UI "+
					"does not have: use a relative path, a named volume, or an absolute path of the node", "volumes", v.Target))
			}
		}
	}
	return b
}

func (s *composeSource) problem(service, text string, key ...string) project.Problem {
	return project.Problem{Service: service, Text: text, Fatal: true,
		Position: s.Locate(append([]string{"services", service}, key...)), Key: "services." + service + "." + key[0]}
}

// inspect refuses files outside of the source, notes the others as used, and identifies the inputs of
// the builds.
func (s *composeSource) inspect(ctx context.Context, files *sourceFiles) (problems []project.Problem) {
	for _, name := range s.ServiceNames() {
		paths := localPaths(s.Project, s.Services[name])
		for _, path := range slices.Sorted(maps.Keys(paths)) {
			if files.used = append(files.used, s.Files.Path(path)); strings.HasPrefix(path, "~") || !files.contains(s.Files.Path(path)) {
				problems = append(problems, s.problem(name, path+" is outside of the project's source, and files of the node cannot be read: "+
					"add the file to the source, or store its content in the project's values", paths[path]...))
			}
		}
	}
	if len(problems) > 0 {
		return problems
	}
	for _, name := range s.ServiceNames() {
		service := s.Services[name]
		if service.Build == nil {
			continue
		}
		digest, err := imagebuild.Inputs(ctx, s.Project.Project, service)
		prebuilt := service.Image != "" && (imagebuild.Unsupported(service.Build) != "" || s.Files.Kind(service.Build.Context) == project.Missing)
		if s.inputs[name] = digest; err != nil && !prebuilt {
			problem := s.problem(name, err.Error(), "build")
			problem.Unreadable = project.UnreadablePath(err)
			problems = append(problems, problem)
		}
	}
	return problems
}

// localPaths returns the paths that are read for a service, with the key that names each.
func localPaths(p *composefile.Project, s types.ServiceConfig) map[string][]string {
	paths := composefile.ServiceFiles(p.Project, s)
	for _, file := range s.LabelFiles {
		paths[file] = []string{"label_file"}
	}
	for _, file := range p.EnvFiles(s.Name) {
		if _, err := os.Stat(file.Path); err == nil || bool(file.Required) {
			paths[file.Path] = []string{"env_file"}
		}
	}
	if b := s.Build; b != nil {
		for _, path := range append(slices.Collect(maps.Values(b.AdditionalContexts)), b.Context, b.Dockerfile) {
			if filepath.IsAbs(path) {
				paths[path] = []string{"build"}
			}
		}
	}
	return paths
}

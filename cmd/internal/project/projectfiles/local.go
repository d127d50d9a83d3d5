// This file finds a project's files on the user's machine.

package projectfiles

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/jobfiles"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/server/api"
)

// Local is a project's files on this machine.
type Local struct {
	Format api.ProjectFormat
	Dir    string // absolute
	// Files are as the user would type them. Manifests can also be directories. None means those that
	// Docker Compose selects in ComposeDir, where "" is the working directory.
	Files      []string
	ComposeDir string
	// Chart and Kustomization mean that the only element of Files is such a directory.
	Chart, Kustomization bool
}

func (l *Local) isWholeDirectory() bool { return l.Chart || l.Kustomization || len(l.Files) == 0 }

// ErrNone means that a directory has no files of any format.
var ErrNone = errors.New("no Compose file, Kubernetes manifest or job file")

func read(name string) []byte {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		return nil
	}
	text, _ := projectdir.ReadFile(name) // the format's loader reports errors
	return text
}

// Find returns the project that files and directories make up. With none, it returns that of the
// working directory, or else the Compose project of a parent. The error may be ErrNone.
func Find(paths []string, getenv func(string) string) (*Local, error) {
	if len(paths) == 0 {
		return findHere(getenv)
	}
	var all *Local
	for _, path := range paths {
		one, err := findAt(path)
		switch {
		case err != nil:
			return nil, err
		case all == nil:
			all = one
		case one.Format != all.Format:
			return nil, fmt.Errorf("%s and %s have different formats, so they cannot be one project: deploy them separately, each with its own -p NAME", paths[0], path)
		case all.isWholeDirectory() || one.isWholeDirectory():
			return nil, errors.New("the directory of a Compose project, a chart or a kustomization cannot be combined with other paths: name only it, or only files")
		default:
			all.Files = append(all.Files, one.Files...)
		}
	}
	return all, nil
}

func findHere(getenv func(string) string) (*Local, error) {
	here, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	if getenv("COMPOSE_FILE") != "" || hasUsualComposeFile(here) {
		return &Local{Format: api.FormatCompose, Dir: here}, nil
	}
	found, err := findInDirectory(".")
	for dir := here; errors.Is(err, ErrNone) && dir != filepath.Dir(dir); {
		if dir = filepath.Dir(dir); hasUsualComposeFile(dir) {
			return &Local{Format: api.FormatCompose, Dir: dir}, nil
		}
	}
	return found, err
}

func hasUsualComposeFile(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return IsUsualComposeFile(e.Name()) })
}

func findAt(path string) (*Local, error) {
	info, err := os.Stat(path)
	switch {
	case path == "-" || err == nil && !info.IsDir() && !info.Mode().IsRegular():
		return nil, errors.New("the format of a stream cannot be detected: use `cluster compose -f - up`, `cluster kube apply -f -` or `cluster job run -`")
	case err != nil:
		return nil, err
	case info.IsDir():
		return findInDirectory(path)
	case IsChart(path) || IsKustomization(path):
		return inDirectory(filepath.Dir(path), Local{Format: api.FormatKubernetes, Files: []string{filepath.Dir(path)}, Chart: IsChart(path), Kustomization: !IsChart(path)})
	}
	format := FormatOf(path, read)
	if jobfiles.IsVariableFile(path) {
		format = api.FormatJobs
	} else if format == "" && strings.Contains(filepath.Base(path), "compose") { // an override needs no services
		format = api.FormatCompose
	}
	if format == "" {
		return nil, fmt.Errorf("cannot tell the format of %s from its name and content: use `cluster compose -f FILE up`, `cluster kube apply -f FILE` or `cluster job run FILE`", path)
	}
	return inDirectory(filepath.Dir(path), Local{Format: format, Files: []string{path}})
}

func inDirectory(dir string, l Local) (_ *Local, err error) {
	l.Dir, err = filepath.Abs(dir)
	return &l, err
}

// findInDirectory prefers compose.yaml, which often has other programs' YAML files beside it.
func findInDirectory(dir string) (*Local, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	found, variables := ByFormat(dir, entries, read)
	compose, manifests, jobs := found[api.FormatCompose], found[api.FormatKubernetes], found[api.FormatJobs]
	switch {
	case slices.ContainsFunc(compose, IsUsualComposeFile):
		return inDirectory(dir, Local{Format: api.FormatCompose, ComposeDir: dir})
	case len(manifests) > 0 && len(jobs) > 0:
		return nil, fmt.Errorf("%s has both manifests and job files, such as %s and %s: name the files", describe(dir), manifests[0], jobs[0])
	case len(manifests) > 0:
		chart := slices.ContainsFunc(manifests, IsChart)
		return inDirectory(dir, Local{Format: api.FormatKubernetes, Files: []string{dir}, Chart: chart, Kustomization: !chart && slices.ContainsFunc(manifests, IsKustomization)})
	case len(jobs) > 0:
		return inDirectory(dir, Local{Format: api.FormatJobs, Files: append(jobs, variables...)})
	case len(compose) > 1:
		return nil, fmt.Errorf("%s has several Compose files, and no compose.yaml: name the right ones (found %s)", describe(dir), strings.Join(compose, ", "))
	case len(compose) == 1:
		return inDirectory(dir, Local{Format: api.FormatCompose, Files: compose})
	}
	return nil, fmt.Errorf("%s has %w", describe(dir), ErrNone)
}

func describe(dir string) string {
	if dir == "." {
		return "this directory"
	}
	return "directory " + dir
}

// Identify returns the name that the project gets without -p, and the directory that its deployments
// record. If a Compose file cannot be read, both are those of Dir.
func (l *Local) Identify(ctx context.Context) (name, dir string) {
	if l.Format != api.FormatCompose {
		return NameOfDirectory(l.Dir), l.Dir
	}
	if model, err := l.composeModel(ctx); err == nil {
		return model.Name, model.WorkingDir
	}
	return CleanName(filepath.Base(l.Dir)), l.Dir
}

// ExternalVolumes returns the volumes that Compose files declare as external.
func (l *Local) ExternalVolumes(ctx context.Context) (names []string, _ error) {
	if l.Format != api.FormatCompose {
		return nil, nil
	}
	model, err := l.composeModel(ctx)
	if err != nil {
		return nil, err
	}
	for _, v := range model.Volumes {
		if v.External {
			names = append(names, v.Name)
		}
	}
	return names, nil
}

func (l *Local) composeModel(ctx context.Context) (*types.Project, error) {
	o := composefile.Options{Files: l.Files, Dir: l.ComposeDir, Environ: os.Environ(), Stdin: strings.NewReader("")}
	model, _, err := composefile.LoadModel(ctx, o, composefile.SkippedSteps{Consistency: true, EnvFiles: true})
	return model, err
}

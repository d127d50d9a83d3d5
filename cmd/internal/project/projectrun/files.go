// This file finds a project's files in its source, and tells their format.

package projectrun

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/server/api"
)

// sourceFiles are the files that define a project.
type sourceFiles struct {
	root   string // of the source
	dir    string // of the project, relative to root
	format api.ProjectFormat
	names  []string // relative to root; manifests can also be directories
	// implied means that names are the usual files of dir, which the format's own loader selects from.
	implied bool
	used    []string // the absolute paths that the loaded files refer to
}

// findFiles selects the files that the settings name, or else the usual ones.
func findFiles(root string, settings api.ProjectSettings) (*sourceFiles, error) {
	s := &sourceFiles{root: root, dir: ".", format: settings.Format}
	if settings.Git != nil {
		s.dir = filepath.Clean(settings.Git.Path)
	}
	if err := s.checkExists(s.dir, "the project's path"); err != nil {
		return nil, err
	}
	if !slices.Contains([]api.ProjectFormat{"", api.FormatCompose, api.FormatKubernetes, api.FormatJobs}, s.format) {
		return nil, fmt.Errorf("this node does not know the format %.40q: upgrade it", s.format)
	}
	for _, name := range settings.Files {
		name = filepath.Join(s.dir, name)
		if err := s.checkExists(name, "the project's list of files"); err != nil {
			return nil, err
		}
		s.names, s.format = append(s.names, name), cmp.Or(s.format, s.formatOf(name))
	}
	switch {
	case len(s.names) == 0:
		return s, s.detect()
	case s.format == "":
		return nil, fmt.Errorf("cannot tell the format of %s: set the project's format to compose, kubernetes or jobs", s.names[0])
	}
	return s, nil
}

// contains reports whether a path, relative to root or absolute, is in the source once its links are followed.
func (s *sourceFiles) contains(name string) bool {
	files := projectdir.Files{Dir: s.root}
	return strings.HasPrefix(files.RealPath(name)+"/", files.RealPath(".")+"/")
}

func (s *sourceFiles) checkExists(name, setting string) error {
	if !s.contains(name) {
		return fmt.Errorf("%s leads out of the project's source: correct the symbolic link, or %s", name, setting)
	}
	if _, err := os.Stat(filepath.Join(s.root, name)); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s does not exist in the project's source, so nothing was changed or pruned: add it, or correct %s", name, setting)
	}
	return nil
}

// read returns the start of a file, or nothing if it is not a regular file of the source.
func (s *sourceFiles) read(name string) []byte {
	path := filepath.Join(s.root, name)
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || !s.contains(name) {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, projectdir.MaxFileSize)) // the loader reports errors
	return text
}

// findLFSPointers returns the files that stand for one in Git LFS, sorted and relative to root. It
// searches the project's directory, its files, and the paths that those use.
func (s *sourceFiles) findLFSPointers() []string {
	const maxPointerSize = 1024
	found, searched := map[string]bool{}, map[string]bool{}
	local := projectdir.Files{Dir: s.root}
	for _, path := range slices.Concat([]string{s.dir}, s.names, s.used) {
		start, err := filepath.Rel(local.RealPath("."), local.RealPath(path))
		if err != nil || !s.contains(path) {
			continue
		}
		_ = fs.WalkDir(os.DirFS(s.root), start, func(name string, entry fs.DirEntry, err error) error { // the loaders report errors
			if err == nil && entry.IsDir() && searched[name] {
				return fs.SkipDir
			}
			if searched[name] = true; err != nil || !entry.Type().IsRegular() {
				return nil
			}
			if info, err := entry.Info(); err == nil && info.Size() <= maxPointerSize && bytes.HasPrefix(s.read(name), []byte("version https://git-lfs.")) {
				found[name] = true
			}
			return nil
		})
	}
	return slices.Sorted(maps.Keys(found))
}

// warnOfLFSPointers must follow the loading of the files.
func (r *run) warnOfLFSPointers(files *sourceFiles) {
	const maxWarnings = 10
	names := files.findLFSPointers()
	for i, name := range names[:min(len(names), maxWarnings)] {
		text := "files in Git LFS are not fetched, so a service or a build that uses one gets only its pointer: commit it without LFS, or put it into an image"
		if more := len(names) - maxWarnings; i == maxWarnings-1 && more > 0 {
			text += fmt.Sprintf(" (%d more files are pointers too)", more)
		}
		r.reporter.addProblem(project.Problem{Position: name, Text: text})
	}
}

// text returns the content of the files, in which nothing is a secret.
func (s *sourceFiles) text() string {
	var all strings.Builder
	for _, name := range s.names {
		all.Write(s.read(name))
	}
	return all.String()
}

// formatOf returns the format that a file's name and content suggest, or "".
func (s *sourceFiles) formatOf(name string) api.ProjectFormat {
	if info, err := os.Stat(filepath.Join(s.root, name)); err == nil && info.IsDir() {
		return api.FormatKubernetes
	}
	return projectfiles.FormatOf(name, s.read)
}

// detect selects the usual files of the project's directory.
func (s *sourceFiles) detect() error {
	entries, err := os.ReadDir(filepath.Join(s.root, s.dir))
	if err != nil {
		return fmt.Errorf("%s is not a directory: set the project's path to the directory, and name the file in its list of files", s.dir)
	}
	found, variables := projectfiles.ByFormat(s.dir, entries, s.read)
	hasUsual := slices.ContainsFunc(found[api.FormatCompose], projectfiles.IsUsualComposeFile)
	if s.format == "" {
		if !hasUsual && len(found[api.FormatKubernetes])+len(found[api.FormatJobs]) > 0 {
			delete(found, api.FormatCompose) // other programs also have the key services
		}
		if s.format, err = s.onlyFormat(found); err != nil {
			return err
		}
	}
	switch s.names = found[s.format]; {
	case len(s.names) == 0:
		return s.errEmpty()
	case s.format == api.FormatJobs:
		s.names = append(s.names, variables...)
	case s.format == api.FormatKubernetes || hasUsual:
		s.implied = true
	case len(s.names) > 1:
		return fmt.Errorf("%s has several Compose files, and no compose.yaml: name the right ones in the project's list of files (found %s)",
			s.describeDir(), strings.Join(s.names, ", "))
	}
	return nil
}

func (s *sourceFiles) onlyFormat(found map[api.ProjectFormat][]string) (only api.ProjectFormat, _ error) {
	var examples []string
	for _, format := range []api.ProjectFormat{api.FormatCompose, api.FormatKubernetes, api.FormatJobs} {
		if len(found[format]) > 0 {
			only, examples = format, append(examples, fmt.Sprintf("%s (%s)", found[format][0], format))
		}
	}
	switch len(examples) {
	case 0:
		return "", s.errEmpty()
	case 1:
		return only, nil
	}
	return "", fmt.Errorf("%s has files of several formats, %s: set the project's format, or its list of files", s.describeDir(), strings.Join(examples, " and "))
}

func (s *sourceFiles) errEmpty() error {
	wanted := map[api.ProjectFormat]string{"": "Compose file, Kubernetes manifest or job file", api.FormatCompose: "Compose file",
		api.FormatKubernetes: "Kubernetes manifest", api.FormatJobs: "job file"}[s.format]
	return fmt.Errorf("%s has no %s, so nothing was changed or pruned: add one, or set the project's path or its list of files", s.describeDir(), wanted)
}

func (s *sourceFiles) describeDir() string {
	if s.dir == "." {
		return "the top directory"
	}
	return "directory " + s.dir
}

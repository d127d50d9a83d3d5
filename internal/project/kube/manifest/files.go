// This file reads manifests from files and directories.

package manifest

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// AddStream reads a stream, such as standard input.
func (r *Reader) AddStream(name string, in io.Reader) error {
	content, err := io.ReadAll(io.LimitReader(in, MaxBytes+1))
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	return r.Add(name, content)
}

// AddPath reads a file, or the YAML and JSON files of a directory. With recursive, that includes
// its subdirectories, except for hidden ones and symbolic links.
func (r *Reader) AddPath(path string, recursive bool) error {
	file, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("read manifests: %w", err)
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.IsDir() {
		return r.addDirectory(path, recursive)
	}
	switch {
	case filepath.Base(path) == chartFile:
		return errChart(filepath.Dir(path))
	case strings.HasSuffix(path, ".tgz"):
		return errChart(path)
	}
	return r.AddStream(path, file)
}

const chartFile = "Chart.yaml"

func errChart(path string) error {
	return cluster.Errorf(cluster.CodeInvalid, "%s is a Helm chart: apply it with `%s`", path, helmCommand(path))
}

func isManifestFile(entry os.DirEntry) bool {
	return !entry.IsDir() && !strings.HasPrefix(entry.Name(), ".") &&
		slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(entry.Name())))
}

func (r *Reader) addDirectory(dir string, recursive bool) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("read manifests: %w", err)
	}
	var paths []string
	for _, entry := range entries {
		switch name, path := entry.Name(), filepath.Join(dir, entry.Name()); {
		case name == chartFile:
			return errChart(dir)
		case slices.Contains([]string{"kustomization.yaml", "kustomization.yml", "Kustomization"}, name):
			if !onlyListsFiles(path, entries) {
				return cluster.Errorf(cluster.CodeInvalid, "%s has a kustomization: apply it with `%s`", dir, kustomizeCommand(dir))
			}
		case isManifestFile(entry), entry.IsDir() && recursive && !strings.HasPrefix(name, "."):
			paths = append(paths, path)
		case entry.IsDir() && !strings.HasPrefix(name, "."):
			if inner, _ := os.ReadDir(path); slices.ContainsFunc(inner, isManifestFile) {
				r.warn("the manifests in %s are not read: add -R for subdirectories", path)
			}
		}
	}
	for _, path := range paths {
		if err := r.AddPath(path, recursive); err != nil {
			return err
		}
	}
	return nil
}

// onlyListsFiles reports whether a kustomization does nothing but list the other manifests of its
// directory, so that rendering it would change nothing.
func onlyListsFiles(path string, entries []os.DirEntry) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	content, _ := io.ReadAll(io.LimitReader(file, 1<<20)) // a part of the list does not match
	documents, err := parser{new(Reader), path}.yamlDocuments(content)
	if err != nil || len(documents) != 1 {
		return false
	}
	listed, present := []string{filepath.Base(path)}, []string(nil)
	for _, item := range documents[0].All("resources") {
		listed = append(listed, filepath.Clean(item.Text))
	}
	for _, entry := range entries {
		if isManifestFile(entry) || entry.Name() == listed[0] {
			present = append(present, entry.Name())
		}
	}
	slices.Sort(listed)
	documents[0].Delete("apiVersion", "kind", "resources")
	return documents[0].IsEmpty() && slices.Equal(listed, present)
}

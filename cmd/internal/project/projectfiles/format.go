// Package projectfiles finds the files that define a project, and tells their format and the
// project's default name.
package projectfiles

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/jobfiles"
	"github.com/cluster/cluster/internal/text/lazy"
	"github.com/cluster/cluster/server/api"
)

var (
	apiVersionKey = lazy.Regexp(`(?m)^apiVersion:|"apiVersion"\s*:`)
	kindKey       = lazy.Regexp(`(?m)^kind:|"kind"\s*:`)
	composeKey    = lazy.Regexp(`(?m)^(services|include):`)
	jobBlock      = lazy.Regexp(`(?m)^\s*job\s+"`)
)

// IsUsualComposeFile reports whether Docker Compose reads a file without -f.
func IsUsualComposeFile(name string) bool {
	return slices.Contains([]string{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"}, filepath.Base(name))
}

// IsChart reports whether a file makes its directory a Helm chart.
func IsChart(name string) bool { return filepath.Base(name) == "Chart.yaml" }

// IsKustomization reports whether a file makes its directory a kustomization.
func IsKustomization(name string) bool {
	return slices.Contains([]string{"kustomization.yaml", "kustomization.yml", "Kustomization"}, filepath.Base(name))
}

// FormatOf returns the format that a file's name and content suggest, or "". read returns a file's
// content, or nothing.
func FormatOf(name string, read func(name string) []byte) api.ProjectFormat {
	switch extension := strings.ToLower(filepath.Ext(name)); {
	case jobfiles.IsVariableFile(name):
	case extension == ".nomad", strings.HasSuffix(name, ".nomad.hcl"), extension == ".hcl" && jobBlock().Match(decode(read(name))):
		return api.FormatJobs
	case IsChart(name), IsKustomization(name):
		return api.FormatKubernetes
	case slices.Contains([]string{".yaml", ".yml", ".json"}, extension):
		text := decode(read(name))
		if apiVersionKey().Match(text) && kindKey().Match(text) && !composeKey().Match(text) {
			return api.FormatKubernetes
		}
		if composeKey().Match(text) || IsUsualComposeFile(name) {
			return api.FormatCompose
		}
	}
	return ""
}

// decode removes a byte order mark, and converts UTF-16. The format's loader reports bad encodings.
func decode(file []byte) []byte {
	if text, err := cluster.DecodeText(file); err == nil {
		return text
	}
	return file
}

// ByFormat sorts the files of a directory by their format, apart from the variable files of jobs.
func ByFormat(dir string, entries []fs.DirEntry, read func(name string) []byte) (found map[api.ProjectFormat][]string, variables []string) {
	found = map[api.ProjectFormat][]string{}
	for _, entry := range entries {
		switch name := filepath.Join(dir, entry.Name()); {
		case entry.IsDir() || strings.HasPrefix(entry.Name(), "."):
		case jobfiles.IsVariableFile(name):
			variables = append(variables, name)
		default:
			if format := FormatOf(name, read); format != "" {
				found[format] = append(found[format], name)
			}
		}
	}
	return found, variables
}

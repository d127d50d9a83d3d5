// This file derives the default name of a project of manifests or job files.

package projectfiles

import (
	"cmp"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/internal/text/lazy"
)

const maxNameLength = 53 // Helm's limit for a release

var (
	validName      = lazy.Regexp(`^[a-z0-9][-_a-z0-9]{0,52}$`)
	notInName      = lazy.Regexp(`[^-_a-z0-9]+`)
	genericDirname = lazy.Regexp(`^(k8s|k3s|kube|kubernetes|manifests?|deploy|deployments?|base|yaml)$`)
)

// IsName reports whether a project of any format can have the name.
func IsName(name string) bool { return validName().MatchString(name) }

// CleanName makes a valid name of any text.
func CleanName(text string) string {
	name := strings.Trim(notInName().ReplaceAllString(strings.ToLower(text), "-"), "-_")
	return cmp.Or(name[:min(len(name), maxNameLength)], "default")
}

// NameOfDirectory returns the name of the closest directory that is not generic, as k8s is. dir is absolute.
func NameOfDirectory(dir string) string {
	for genericDirname().MatchString(filepath.Base(dir)) {
		dir = filepath.Dir(dir)
	}
	return CleanName(filepath.Base(dir))
}

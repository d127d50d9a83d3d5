package fstree

import "strings"

// IsWithin reports whether name is dir or lies below it. Both are clean paths with slashes, and
// symbolic links are not resolved.
func IsWithin(name, dir string) bool {
	return strings.HasPrefix(name+"/", strings.TrimSuffix(dir, "/")+"/")
}

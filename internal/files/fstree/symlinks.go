// This file resolves symbolic links.

package fstree

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// EvalSymlinks resolves symbolic links in a path whose last components may not exist.
func EvalSymlinks(name string) (string, error) {
	real, err := filepath.EvalSymlinks(name)
	if !errors.Is(err, os.ErrNotExist) {
		return real, err
	}
	if _, err := os.Lstat(name); err == nil {
		return "", fmt.Errorf("%s is a dangling symbolic link", name)
	}
	parent := filepath.Dir(name)
	if parent == name {
		return name, nil
	}
	if real, err = EvalSymlinks(parent); err != nil {
		return "", err
	}
	return filepath.Join(real, filepath.Base(name)), nil
}

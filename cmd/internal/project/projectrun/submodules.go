// This file explains the errors that a missing submodule causes. The node leaves an unreadable directory
// in its place, so only the steps that read the submodule fail.

package projectrun

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// submoduleError means that the project uses submodules that were not fetched.
type submoduleError struct {
	used  []api.MissingSubmodule
	cause project.Problem // only its position and key are shown; its text would mislead
}

func (e *submoduleError) Error() string {
	var reasons []string
	for _, m := range e.used {
		reasons = append(reasons, m.Error)
	}
	return project.Problem{Position: e.cause.Position, Key: e.cause.Key, Text: "the project uses a submodule that cannot be fetched: " +
		strings.Join(reasons, "; ") + ". Give the project access to it, or stop using it"}.String()
}

// isOutage reports whether a later fetch can succeed without a change.
func (e *submoduleError) isOutage() bool {
	return !slices.ContainsFunc(e.used, func(m api.MissingSubmodule) bool { return !m.Temporary })
}

// checkCopiedPaths reads the paths that a plan copies into volumes, which otherwise happens only after
// the volumes have been created.
func (s *services) checkCopiedPaths() error {
	for _, v := range s.planned.Volumes {
		if len(s.spec.MissingSubmodules) == 0 || v.Path == "" {
			continue
		}
		if _, err := s.in.Files.Stamp(v.Path); errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("read %s: %w", s.in.Files.Path(v.Path), err)
		}
	}
	return nil
}

// blameSubmodules returns a *submoduleError if missing submodules have caused err, and otherwise err.
func blameSubmodules(spec api.ProjectRunSpec, err error) error {
	if err == nil || len(spec.MissingSubmodules) == 0 {
		return err
	}
	unreadable := slices.DeleteFunc(slices.Clone(problemsOf(err)), func(p project.Problem) bool { return p.Unreadable == "" })
	used := slices.DeleteFunc(slices.Clone(spec.MissingSubmodules), func(m api.MissingSubmodule) bool {
		return !strings.HasPrefix(spec.Settings.Git.Path+"/", m.Path+"/") &&
			!slices.ContainsFunc(unreadable, func(p project.Problem) bool { return strings.Contains("/"+p.Unreadable+"/", "/"+m.Path+"/") })
	})
	if len(used) == 0 && len(unreadable) == 0 {
		return err
	}
	if len(used) == 0 { // all other files are readable, but the path can be relative, or lead through a link
		used = spec.MissingSubmodules
	}
	return &submoduleError{used, append(unreadable, problemsOf(err)...)[0]}
}

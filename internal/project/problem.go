// This file defines the problems of a project.

package project

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Problem is something that a project asks for and does not get.
type Problem struct {
	Code    ProblemCode  `json:",omitempty"`
	Service string       `json:",omitempty"` // "" if it concerns the project
	Path    cluster.Path `json:",omitempty"` // in the service's job
	Text    string
	Fatal   bool `json:",omitempty"` // the service must not run like this
	// OptIn is the opt-in that a project's run lacks for this, or "".
	OptIn string `json:",omitempty"`
	// Unreadable is the UnreadablePath of the problem's cause.
	Unreadable string `json:"-"`

	// The Source sets these.
	Position string `json:",omitempty"` // FILE:LINE
	Key      string `json:",omitempty"` // such as services.web.ports
}

// UnreadablePath returns the path that an error has found no permission to read, or "".
func UnreadablePath(err error) string {
	if failed, is := errors.AsType[*fs.PathError](err); is && errors.Is(failed, fs.ErrPermission) {
		return failed.Path
	}
	return ""
}

// ProblemCode identifies the problems that a Source may locate or word in its own way. Others have none.
type ProblemCode string

// The codes of problems.
const (
	ProblemImage           ProblemCode = "image"          // the image cannot be looked up
	ProblemLoginRejected   ProblemCode = "login-rejected" // the image's registry has rejected the namespace's login
	ProblemBuild           ProblemCode = "build"          // the image cannot be built as written
	ProblemPortInUse       ProblemCode = "port-in-use"
	ProblemNoDockerEngine  ProblemCode = "no-docker-engine" // see Job.DockerSocket
	ProblemIngressTag      ProblemCode = "ingress-tag"      // of a tag that starts with "ingress."
	ProblemUnlimitedMemory ProblemCode = "unlimited-memory" // a quota requires a memory limit
	ProblemVolumeMissing   ProblemCode = "volume-missing"   // of a volume that the project does not create
	ProblemUnrunnable      ProblemCode = "unrunnable"       // no node has or allows an option

	// These say why no node can run a service.
	ProblemMemory       ProblemCode = "memory"
	ProblemCPU          ProblemCode = "cpu"
	ProblemNodeName     ProblemCode = "node-name"
	ProblemNodePool     ProblemCode = "node-pool"
	ProblemArchitecture ProblemCode = "architecture"
	ProblemConstraint   ProblemCode = "constraint" // any other
)

// String formats the problem as "FILE:LINE: KEY: TEXT", without the parts that it lacks.
func (p Problem) String() string {
	parts := []string{p.Position, p.Key, p.Text}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
}

// Fatal returns a fatal problem of the job as a whole.
func (j *Job) Fatal(format string, args ...any) Problem {
	return Problem{Service: j.Services[0], Text: fmt.Sprintf(format, args...), Fatal: true}
}

// InvalidError lists the fatal problems of a project.
type InvalidError struct {
	Project  string
	Problems []Problem
}

func (e *InvalidError) Error() string {
	noun := "problems"
	if len(e.Problems) == 1 {
		noun = "problem"
	}
	lines := []string{fmt.Sprintf("project %q has %d %s, so nothing was changed:", e.Project, len(e.Problems), noun)}
	for _, p := range e.Problems {
		for line := range strings.SplitSeq(p.String(), "\n") {
			lines = append(lines, strings.TrimRight("  "+line, " "))
		}
	}
	return strings.Join(lines, "\n")
}

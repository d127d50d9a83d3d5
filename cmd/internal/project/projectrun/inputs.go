// This file identifies what a sync reads, whatever the commit and the state of the cluster.

package projectrun

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
)

// inputs is what a source says by itself.
type inputs struct {
	digest  string // "" if it is unknown
	invalid bool   // no change of the cluster makes it deployable
}

// serviceInputs covers included, mounted and built files through their effect on the jobs. text has the files
// that define the project, because some of their settings need a record to reach the jobs.
func serviceInputs(in deploy.Input, text string) (found inputs) {
	b, sum := in.Source.Translate(project.Record{}.Clone()), sha256.New()
	found.invalid = slices.ContainsFunc(b.Problems, func(p project.Problem) bool { return p.Fatal })
	stamps := map[string]string{}
	for _, v := range b.Volumes {
		if v.Path != "" && in.Files.Kind(v.Path) != project.Missing {
			var err error
			if stamps[v.Path], err = in.Files.Stamp(v.Path); err != nil { // the plan reports it
				return found
			}
		}
	}
	if json.NewEncoder(sum).Encode([]any{text, b.Jobs, b.Volumes, b.Images, stamps}) == nil {
		found.digest = fmt.Sprintf("%x", sum.Sum(nil))
	}
	return found
}

func manifestInputs(r kubedeploy.Request) inputs {
	sum := sha256.New()
	for _, namespace := range slices.Sorted(maps.Keys(r.Objects)) {
		for _, o := range r.Objects[namespace] {
			sum.Write(o.Root.JSON())
		}
	}
	return inputs{digest: fmt.Sprintf("%x", sum.Sum(nil))}
}

// noteInputs reports whether the run must leave them as they are; see api.ProjectRunSpec.HeldInputs.
func (r *run) noteInputs(d deployment, files *sourceFiles) (held bool) {
	switch d := d.(type) {
	case *services:
		r.inputs = serviceInputs(d.in, files.text())
	case *manifests:
		r.inputs = manifestInputs(d.objects)
	}
	r.reporter.update(func(report *api.ProjectRunReportRequest) { report.Inputs = r.inputs.digest })
	return r.inputs.digest != "" && slices.Contains(r.spec.HeldInputs, r.inputs.digest)
}

// causeOf returns what a rejection can await, or "". Files that could not be read await nothing.
func (r *run) causeOf(err error) api.RejectionCause {
	build, isBuild := asBuildError(err)
	hasProblem := func(code project.ProblemCode) bool {
		return slices.ContainsFunc(problemsOf(err), func(p project.Problem) bool { return p.Code == code })
	}
	switch {
	case r.spec.Kind == api.RunSync && errors.As(err, new(*submoduleError)): // the project may get access to it
		return api.CauseCluster
	case r.spec.Kind != api.RunSync || r.inputs.invalid || isBuild && !build.MissingImage && !build.LoginRejected || errors.Is(err, deploy.ErrNoServices):
		return ""
	case isBuild && build.LoginRejected, hasProblem(project.ProblemLoginRejected): // waiting for CI does not help
		return api.CauseCluster
	case isBuild, hasProblem(project.ProblemImage):
		return api.CauseImage
	case r.inputs.digest != "" || cluster.CodeOf(err) == cluster.CodeForbidden:
		return api.CauseCluster
	}
	return ""
}
